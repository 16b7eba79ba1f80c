// Reads the active configuration, which all changes build on.

import { READ, must, quorate } from "./command.js";
import { parse } from "./file.js";
import { hide } from "./secrets.js";

/**
 * @typedef {object} Active
 * @property {string} revision
 * @property {number} version
 * @property {string} text with placeholders for its secrets
 * @property {Record<string, any>} tables that text as plain objects
 * @property {string | null} draft cluster.toml, if that has edits of its own
 * @property {number | null} pending the version of a change that is not active yet
 */

/** A node that lacks the text fetches it from another one, and may first try some that are off. */
const GET = { timeoutMs: 120_000 };

/** @type {{ text?: string, tables: Record<string, any> }} */
let parsed = { tables: {} };

/**
 * Most polls find the text of the poll before.
 * @param {string} text
 */
async function tablesOf(text) {
    if (parsed.text !== text) parsed = { text, tables: (await parse(text)).tables };
    return parsed.tables;
}

/** @returns {Promise<Active>} */
export async function readActive() {
    const answer = JSON.parse(await must(quorate(["config", "get", "--json"], GET)));
    const text = hide(answer.text);
    return { ...answer, text, tables: await tablesOf(text), draft: answer.draft === null ? null : hide(answer.draft) };
}

/** The settings as the read group may see them: with all defaults, and without comments and secrets. */
export async function readSettings() {
    const text = await must(quorate(["config", "show", "--running"], READ));
    return { text, tables: await tablesOf(text) };
}
