// Builds and updates the DOM. Strings always become text nodes, never markup.

const nodes = children => children.flat(Infinity)
    .filter(child => child || child === 0)
    .map(child => child instanceof Node ? child : new Text(child));

/** Creates an element from "tag.class.class", optional attributes, and children. Skips false and null. */
export function h(selector, ...children) {
    const [tag, ...classes] = selector.split(".");
    const element = document.createElement(tag);
    if (classes.length) element.className = classes.join(" ");
    const attributes = children[0]?.constructor === Object ? children.shift() : {};
    for (const [name, value] of Object.entries(attributes)) {
        if (name.startsWith("on")) element[name] = value;
        else if (value || value === 0) element.setAttribute(name, value === true ? "" : value);
    }
    element.append(...nodes(children));
    return element;
}

/** Replaces the children of an element. */
export const fill = (parent, ...children) => parent.replaceChildren(...nodes(children));

const identity = node => `${node.nodeName} ${node.dataset?.key ?? ""}`;

/**
 * Like `fill`, but updates existing nodes in place, so that focus, selection and scroll positions survive a refresh.
 * Nodes are matched in order, by tag and `data-key`.
 */
export function patch(parent, ...children) {
    let next = parent.firstChild;
    for (const fresh of nodes(children)) {
        let old = next;
        while (old && identity(old) !== identity(fresh)) old = old.nextSibling;
        if (!old) {
            parent.insertBefore(fresh, next);
            continue;
        }
        removeRange(next, old);
        update(old, fresh);
        next = old.nextSibling;
    }
    removeRange(next, null);
}

function removeRange(node, end) {
    while (node !== end) {
        const next = node.nextSibling;
        node.remove();
        node = next;
    }
}

function update(old, fresh) {
    if (old instanceof Text) {
        if (old.data !== fresh.data) old.data = fresh.data;
        return;
    }
    for (const name of old.getAttributeNames()) if (!fresh.hasAttribute(name)) old.removeAttribute(name);
    for (const { name, value } of fresh.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
    old.onclick = fresh.onclick;
    patch(old, ...fresh.childNodes);
}
