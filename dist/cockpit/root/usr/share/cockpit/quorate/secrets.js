// Keeps the secrets of a configuration off the screen. All other modules see placeholders.

/** The start of a line that sets a secret, also one that is commented out. */
const SETTING = String.raw`^[ \t#]*(?:(?:previous_|signing_)?key|password)[ \t]*=[ \t]*["']`;
/** The values of those settings, and anything else that looks like a key, such as an old one in a comment. */
const SECRET = new RegExp(String.raw`(?<=${SETTING})([^"'\n]+)|(?<![.\w])[0-9a-f]{64}\b`, "gim");
const BEFORE_SECRET = new RegExp(`${SETTING}$`, "i");

/** @param {number} bytes */
export const randomHex = bytes =>
    [...crypto.getRandomValues(new Uint8Array(bytes))].map(byte => byte.toString(16).padStart(2, "0")).join("");

/** Keeps text that only resembles a placeholder from becoming a secret. */
const TAG = randomHex(3);
const PLACEHOLDER = new RegExp(String.raw`\(secret (\d+) ${TAG}\)`, "g");

/** @type {{ value: string, isSetting: boolean }[]} */
const secrets = [];

/**
 * Replaces each secret by a placeholder, and leaves placeholders as they are.
 * @param {string} text
 */
export const hide = text => text.replace(SECRET, (value, setting) => {
    if (value.match(PLACEHOLDER)) return value;
    const isSetting = setting !== undefined;
    const known = secrets.findIndex(secret => secret.value === value && secret.isSetting === isSetting);
    const number = known < 0 ? secrets.push({ value, isSetting }) : known + 1;
    return `(secret ${number} ${TAG})`;
});

/**
 * Undoes `hide`. A key returns only into a secret setting, because the read group can see all others.
 * @param {string} text
 */
export const reveal = text => text.replace(PLACEHOLDER, (placeholder, number, offset) => {
    const secret = secrets[number - 1];
    if (!secret) return placeholder;
    const before = text.slice(text.lastIndexOf("\n", offset) + 1, offset);
    return secret.isSetting && !BEFORE_SECRET.test(before) ? placeholder : secret.value;
});
