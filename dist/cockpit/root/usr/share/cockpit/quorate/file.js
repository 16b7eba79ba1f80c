// The text of a configuration, and cluster.toml: the admin's draft, which only `quorate setup` applies.

import { EXIT, READ, must, quorate, run } from "./command.js";
import { hide, reveal } from "./secrets.js";

export const SOURCE = "/etc/quorate/cluster.toml";
export const COMPILED = "/etc/quorate/config";

/** Only a definite "no" counts as missing. */
export const exists = async path => (await run(["test", "-e", path], READ)).code !== EXIT.no;

export const readFile = async () => hide(await must(run(["cat", SOURCE], READ)));

/** A file: its `text`, and its `tables` as plain objects. Given `tables`, the text is first changed to have those. */
export const parse = async (text, tables) =>
    JSON.parse(await must(quorate(["config", "edit", "--json"], { ...READ, input: JSON.stringify({ text, tables }) })));

/**
 * Replaces the file atomically, and keeps the old one as cluster.toml~.
 * `cockpit.file` is of no use here: older releases create the file readable by everybody.
 */
export async function save(text) {
    const path = (await must(run(["mktemp", "/etc/quorate/draft-XXXXXX.toml"]))).trim();
    try {
        const input = reveal(text);
        // Not dd: it closes its standard output, and Cockpit 287 then drops the input.
        if ((await run(["tee", path], { input })).code !== EXIT.ok || await must(run(["cat", path])) !== input) {
            throw new Error(`${path} was not written completely. Is its file system full, or read-only?`);
        }
        await must(run(["sync", path]));
        await must(run(["mv", "--backup=simple", path, SOURCE]));
        await must(run(["sync", "/etc/quorate"]));
    } finally {
        await run(["rm", "-f", path]);
    }
}
