// Edits the whole text of the configuration, with line numbers.

import { change } from "./change.js";
import { h } from "./dom.js";
import { Refusal, byLine } from "./mistakes.js";
import { merge } from "./texts.js";
import { field } from "./widgets.js";

class Editor {
    /** @type {HTMLTextAreaElement} */
    control;
    #numbers = h("pre.numbers", { "aria-hidden": "true" });

    /** @param {string} text */
    constructor(text) {
        this.control = h("textarea", { rows: 22, spellcheck: "false", wrap: "off" });
        this.control.addEventListener("input", () => this.#number());
        this.control.addEventListener("scroll", () => this.#numbers.scrollTo(0, this.control.scrollTop));
        const help = "Placeholders stand for the secrets. The version is raised for you.";
        this.element = field("cluster.toml", this.control, help);
        this.element.classList.add("editor");
        this.control.after(this.#numbers);
        this.replace(text);
    }

    /** @param {string} text */
    replace(text) {
        this.control.value = text;
        this.control.setSelectionRange(0, 0);
        this.#number();
    }

    #number() {
        this.#numbers.textContent = this.control.value.split("\n").map((_, index) => index + 1).join("\n");
    }

    /**
     * Selects a line, and scrolls it to the middle.
     * @param {number} line from 1
     */
    #select(line) {
        const lines = this.control.value.split("\n");
        const start = lines.slice(0, line - 1).reduce((sum, text) => sum + text.length + 1, 0);
        this.control.setSelectionRange(start, start + (lines[line - 1]?.length ?? 0));
        const linePx = parseFloat(getComputedStyle(this.control).lineHeight);
        this.control.scrollTo(0, line * linePx - this.control.clientHeight / 2);
    }

    /**
     * @param {number} line
     * @param {string} text
     * @returns {import("./mistakes.js").Mistake}
     */
    mistake(line, text) {
        return { control: this.control, text: `Line ${line}: ${text}`, show: () => this.#select(line) };
    }

    /** @param {Refusal} refusal */
    blame(refusal) {
        const parts = refusal.reasons.flatMap(byLine);
        const mistakes = parts.flatMap(({ line, text }) => line ? this.mistake(line, text) : []);
        return new Refusal(parts.filter(({ line }) => !line).map(({ text }) => text), mistakes);
    }
}

const BOTH = "Somebody else has changed these lines meanwhile, so the editor now has both versions. Keep the lines "
    + "that you want, and delete the markers <<<<<<<, ======= and >>>>>>>.";

/** @param {import("./active.js").Active} opened */
export function editText(opened) {
    const editor = new Editor(opened.text);
    let base = opened.text;

    /** @param {import("./active.js").Active} active */
    async function textFor(active) {
        if (active.text === base) return editor.control.value;
        const { text, conflictLine } = await merge(editor.control.value, base, active.text);
        editor.replace(text);
        base = active.text;
        if (conflictLine) throw new Refusal([], [editor.mistake(conflictLine, BOTH)]);
        return text;
    }

    change("Edit the file", opened, editor.element, textFor, (/** @type {Refusal} */ it) => editor.blame(it));
}
