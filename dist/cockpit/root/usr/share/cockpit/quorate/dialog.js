// A modal dialog that leads through steps. The browser traps the focus in it, and returns the focus afterwards.

import { fill, h } from "./dom.js";
import { refresh } from "./refresh.js";
import { button, message, notice, prose } from "./widgets.js";

export class Dialog {
    #element;
    #question = h("div.question");
    #content = h("div");
    #busy = false;
    /** The user has typed something that no command has taken yet. */
    #hasText = false;
    /** The element that had the focus before the question. */
    #place;

    constructor(title) {
        const holdUnload = event => {
            if (this.#busy || this.#hasText) event.preventDefault();
        };
        this.#element = h("dialog", {
            "aria-label": title,
            // Browsers ignore an objection to `cancel` at the second Escape.
            onkeydown: event => {
                if (event.key === "Escape") this.#dismiss(event);
            },
            oncancel: event => this.#dismiss(event),
            oninput: event => {
                if (!event.target.matches("select, [type=checkbox]")) this.#hasText = true;
            },
            onclose: () => {
                removeEventListener("beforeunload", holdUnload);
                this.#element.remove();
            },
        }, h("h2", title), this.#question, this.#content);
        addEventListener("beforeunload", holdUnload);
        document.body.append(this.#element);
        this.#element.showModal();
    }

    get isOpen() {
        return this.#element.open;
    }

    /** Lets the dialog close only if nothing is lost by that. */
    #dismiss(event) {
        if (!this.#busy && !this.#hasText) return;
        event.preventDefault();
        if (this.#busy) return;
        const resume = () => {
            fill(this.#question);
            this.#place.focus();
        };
        if (this.#question.hasChildNodes()) return resume();
        this.#place = document.activeElement;
        const keep = button("Keep editing", resume, "primary");
        fill(this.#question, notice("warn", "Discard what you have typed?",
            h("div.tools", keep, this.#closer("Discard", "secondary"))));
        keep.focus();
    }

    #show(content, focus) {
        fill(this.#question);
        fill(this.#content, content);
        focus.focus();
    }

    #closer(label, look) {
        return button(label, () => this.#element.close(), look);
    }

    /** Runs `first`, which shows the first step. If it throws, the dialog shows the message. */
    async begin(first) {
        this.wait();
        try {
            await first();
        } catch (error) {
            this.tell(notice("bad", "Not possible", message(error.message)));
        }
    }

    /** Shows a form. If `next` throws, the form returns with its values, the message, and the `mistakes` of fields. */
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
            unmark(form);
            this.wait();
            try {
                await next(show);
            } catch ({ message: text, mistakes = [] }) {
                fill(problem, text && notice("bad", "Not possible", message(text)));
                mistakes.forEach(mark);
                this.#show(form, mistakes[0]?.control ?? problem);
                mistakes[0]?.show?.();
            }
        };
        show();
    }

    wait() {
        const cancel = this.#closer("Cancel", "link");
        this.#show([h("p.busy", { role: "status" }, "Checking…"), h("footer", cancel)], cancel);
    }

    /** Shows a result that leaves nothing to decide. `back` returns to the form that has led here. */
    tell(body, back) {
        const close = this.#closer("Close", back ? "secondary" : "primary");
        const first = back ? button("Back", back, "primary") : close;
        this.#show([h("div.body", body), h("footer", back && first, close)], first);
    }

    /**
     * Runs `job`, which writes its progress into the given element and returns a notice. If it throws, the user can go
     * `back`.
     */
    async work(job, back) {
        // The user has chosen Cancel during a last check.
        if (!this.isOpen) return;
        const log = h("div.log", { role: "log", tabindex: 0, "aria-label": "Progress" });
        new MutationObserver(() => log.scrollTo(0, log.scrollHeight)).observe(log, { childList: true, subtree: true });
        this.#show(h("div.body", h("p.busy", "Working. Keep this page open."), log), log);
        this.#busy = true;
        let hasFailed = false;
        const result = await job(log).catch(error => {
            hasFailed = true;
            return notice("bad", "Not completed", message(error.message));
        });
        await refresh();
        this.#busy = false;
        this.#hasText &&= hasFailed;
        // A phone's back gesture closes a dialog at the second time even if it objects. The result must still be seen.
        if (!this.isOpen) document.body.appendChild(this.#element).showModal();
        this.tell([result, log.hasChildNodes() && log], hasFailed && back);
        log.scrollTo(0, log.scrollHeight);
    }
}

function mark({ control, text }) {
    control.setAttribute("aria-invalid", "true");
    control.closest(".field").append(h("p.mistake", { role: "alert" }, h("span.state.bad", h("span", prose(text)))));
}

function unmark(form) {
    form.querySelectorAll(".mistake").forEach(mistake => mistake.remove());
    form.querySelectorAll("[aria-invalid]").forEach(control => control.removeAttribute("aria-invalid"));
}
