// A modal dialog that leads through steps. The browser traps the focus in it, and returns the focus afterwards.

import { fill, h } from "./dom.js";
import { refresh } from "./refresh.js";
import { button, notice } from "./widgets.js";

export class Dialog {
    #element;
    #content = h("div");
    #busy = false;

    constructor(title) {
        this.#element = h("dialog", {
            "aria-label": title,
            oncancel: event => {
                if (this.#busy) event.preventDefault();
            },
            onclose: () => this.#element.remove(),
        }, h("h2", title), this.#content);
        document.body.append(this.#element);
        this.#element.showModal();
    }

    #show(content, focus) {
        fill(this.#content, content);
        focus.focus();
    }

    #closer(label, look) {
        return button(label, () => this.#element.close(), look);
    }

    /** Shows a form. If `next` throws, the form returns with its values and the message. */
    ask(body, label, next, { danger, back } = {}) {
        const problem = h("div", { tabindex: -1 });
        const submit = h(danger ? "button.danger" : "button.primary", label);
        const cancel = this.#closer("Cancel", "link");
        const form = h("form", h("div.body", problem, body), h("footer", submit, back && button("Back", back), cancel));
        // Cancel has the focus in a confirmation, so that a repeated Enter key confirms nothing.
        const show = () => this.#show(form, form.querySelector("input, select, textarea") ?? cancel);
        form.onsubmit = async event => {
            event.preventDefault();
            fill(problem);
            this.wait();
            try {
                await next(show);
            } catch (error) {
                fill(problem, notice("bad", "Not possible", h("pre", error.message)));
                this.#show(form, problem);
            }
        };
        show();
    }

    wait() {
        const cancel = this.#closer("Cancel", "link");
        this.#show([h("p.busy", { role: "status" }, "Checking…"), h("footer", cancel)], cancel);
    }

    /** Shows a result that leaves nothing to decide. */
    tell(...body) {
        const close = this.#closer("Close", "primary");
        this.#show([h("div.body", body), h("footer", close)], close);
    }

    /** Runs `job`, which writes its progress into the given element and returns a notice. */
    async work(job) {
        const log = h("div.log", { role: "log", tabindex: 0, "aria-label": "Progress" });
        new MutationObserver(() => log.scrollTo(0, log.scrollHeight)).observe(log, { childList: true, subtree: true });
        this.#show(h("div.body", h("p.busy", "Working. Keep this page open."), log), log);
        this.#busy = true;
        const result = await job(log).catch(error => notice("bad", "Not completed", h("pre", error.message)));
        await refresh();
        this.#busy = false;
        // Browsers close a dialog at the second Escape even if it objects. The result must still be seen.
        if (!this.#element.open) document.body.appendChild(this.#element).showModal();
        this.tell(result, log.hasChildNodes() && log);
        log.scrollTo(0, log.scrollHeight);
    }
}
