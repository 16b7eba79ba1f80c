// Puts the objections of a command beside the fields that they are about.

/**
 * @typedef {HTMLInputElement | HTMLSelectElement | HTMLTextAreaElement} Control
 * @typedef {{ control: Control, text: string, show?: () => void }} Mistake `show` points at its place in the control.
 * @typedef {object} Suspect
 * @property {Control} control
 * @property {string} [option] the option of the command that the field stands for
 * @property {string} [advice] replaces that option in a sentence; by default the field's label does
 * @property {string[]} [clues] words by which a sentence is known to be about this field
 */

/** A refusal. Its message has the `reasons`, and a dialog shows each of the `mistakes` at its field. */
export class Refusal extends Error {
    /**
     * @param {string[]} reasons
     * @param {Mistake[]} mistakes
     */
    constructor(reasons, mistakes = []) {
        super(reasons.join("\n"));
        this.reasons = reasons;
        this.mistakes = mistakes;
    }
}

/**
 * Matches an option that stands alone or in quotes, but not as a part of a whole command between backticks.
 * @param {string} option
 */
const mention = option => new RegExp(`\`${option}(?: [^\`]*)?\`|\`[^\`]*\`|'${option}'|${option}(?![\\w-])`, "g");

/**
 * @param {string} reason
 * @param {Suspect} suspect
 */
function withoutOption(reason, { control, option, advice }) {
    if (!option) return reason;
    const label = control.closest("label")?.firstChild?.textContent?.replace(" (optional)", "");
    const isOption = (/** @type {string} */ found) => found.replace(/^[`']/, "").startsWith(option);
    return reason.replace(mention(option), found => isOption(found) ? advice ?? `“${label}”` : found);
}

/**
 * Advice that only fits a command line, and the page's words for it.
 * @type {[RegExp, string][]}
 */
const COMMAND_LINE = [
    [/: --gfs2 .*$/s, "."],
    [/, or name one with --data/, ""],
    [/run `quorate setup` again when/, "choose “Update all machines” when"],
    [/Run `quorate setup` again when/, "Choose “Update all machines” when"],
    [/use --service/, "choose a file system for a service"],
];

/**
 * Words a reason for the page: it names fields instead of options.
 * @param {string} reason
 * @param {Suspect[]} suspects
 */
export function reword(reason, suspects) {
    const plain = COMMAND_LINE.reduce((text, [advice, words]) => text.replace(advice, words), reason);
    return suspects.reduce(withoutOption, plain);
}

/**
 * Gives each reason to the first field that has a clue in it, or else to the first whose option it names.
 * @param {Refusal} refusal
 * @param {Suspect[]} suspects
 */
export function blame(refusal, suspects) {
    const [reasons, mistakes] = [/** @type {string[]} */ ([]), [...refusal.mistakes]];
    const visible = suspects.filter(({ control }) => !control.closest("[hidden]"));
    for (const reason of refusal.reasons) {
        const culprit = visible.find(({ clues }) => clues?.some(clue => clue && reason.includes(clue)))
            ?? visible.find(suspect => withoutOption(reason, suspect) !== reason);
        const text = reword(reason, suspects);
        if (culprit) mistakes.push({ control: culprit.control, text });
        else reasons.push(text);
    }
    return new Refusal(reasons, mistakes);
}

/**
 * Splits a reason into the mistakes of a configuration's text, which commands print as FILE:LINE:COLUMN: TEXT.
 * @param {string} reason
 * @returns {{ line?: number, text: string }[]}
 */
export function byLine(reason) {
    const parts = reason.split(/^(?:quorate config: )?\S+:(\d+):\d+: /m);
    if (parts.length === 1) return [{ text: reason }];
    const places = parts.slice(1).filter((_, index) => index % 2 === 0);
    return places.map((line, index) => ({ line: Number(line), text: parts[2 * index + 2].trim() }));
}
