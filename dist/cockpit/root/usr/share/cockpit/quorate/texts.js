// Compares and merges texts, with the machine's diff and diff3.

import { EXIT, READ, run } from "./command.js";
import { h } from "./dom.js";

/** Cuts its input into the files 1, 2 and so on, by the sizes in $1, and runs the other arguments there. */
const WITH_FILES = `set -e; directory=$(mktemp -d); trap 'rm -r "$directory"' EXIT; cd "$directory"
    number=0; for bytes in $1; do number=$((number + 1)); head -c "$bytes" >$number; done; shift; "$@"`;

/**
 * @param {string[]} argv a program that exits with 1 for differences, and its options
 * @param {string[]} texts
 * @returns {Promise<{ out: string, differs: boolean }>}
 */
async function compare(argv, texts) {
    const sizes = texts.map(text => new TextEncoder().encode(text).length).join(" ");
    const files = texts.map((_, index) => `${index + 1}`);
    const words = ["sh", "-c", WITH_FILES, "sh", sizes, ...argv, "--text", "--strip-trailing-cr", ...files];
    const { code, out, error } = await run(words, { ...READ, input: texts.join("") });
    // The shell also exits with 1 if it cannot write the files.
    const differs = code === EXIT.no && out !== "";
    if (code !== EXIT.ok && !differs) throw new Error(error);
    return { out, differs };
}

/**
 * The changed lines with their neighbours, as in a unified diff.
 * @param {string} before
 * @param {string} after
 */
export async function difference(before, after) {
    const { out } = await compare(["diff", "--unified=2"], [before, after]);
    return out.split("\n").slice(2).filter(line => /^[-+ @]/.test(line));
}

/** @param {string[]} lines from `difference` */
export const changedLines = lines => h("pre.output.lines", { "aria-label": "Changed lines" }, lines.map(line => {
    const place = /^@@ \S+ \+(\d+)/.exec(line);
    if (place) return h("span.hint", `Line ${place[1]}:`);
    return h(line[0] === "+" ? "ins" : line[0] === "-" ? "del" : "span", line);
}));

/**
 * Joins two edits of `base`. Where both have changed a line, the result has both, between markers that are not TOML.
 * @param {string} mine
 * @param {string} base
 * @param {string} theirs
 * @returns {Promise<{ text: string, conflictLine?: number }>}
 */
export async function merge(mine, base, theirs) {
    const labels = ["--label=your edit", "--label=before", "--label=the active configuration"];
    // A marker would otherwise continue the last line.
    const texts = [mine, base, theirs].map(text => text.endsWith("\n") ? text : `${text}\n`);
    const { out, differs } = await compare(["diff3", "--merge", "--show-overlap", ...labels], texts);
    if (!differs) return { text: out };
    return { text: out, conflictLine: out.split("\n").findIndex(line => line.startsWith("<<<<<<<")) + 1 };
}
