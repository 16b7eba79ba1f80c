// The timer of the page.

export const POLL_MS = 1500;

let load, show, timer;
let begun = 0;

/** Passes the result of `load` to `show`, now and from then on. */
export function poll(...functions) {
    [load, show] = functions;
    refresh();
}

/** Polls at once. The result of an earlier poll that is still under way is dropped. */
export async function refresh() {
    clearTimeout(timer);
    const number = ++begun;
    const result = await load();
    if (number !== begun) return;
    timer = setTimeout(refresh, POLL_MS);
    show(result);
}
