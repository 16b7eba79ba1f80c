// The parts that all views share. A tone is "good", "warn", "bad" or "idle", and always comes with words.

import { h } from "./dom.js";

export const capital = text => text.charAt(0).toUpperCase() + text.slice(1);
export const count = (number, noun) => `${number} ${noun}${number === 1 ? "" : "s"}`;
export const duration = ms => ms < 1000 ? `${ms} ms` : `${(ms / 1000).toFixed(1)} s`;

/** The time of day in the browser's zone, with the date unless it is today. */
export function clock(unixMs) {
    const time = new Date(unixMs);
    const today = time.toDateString() === new Date().toDateString();
    const day = today ? "" : `${time.toLocaleDateString("en-GB", { day: "numeric", month: "short" })} `;
    return day + time.toLocaleTimeString("en-GB");
}

/** A sentence of the agent, which puts commands between backticks. */
export const prose = text => text.split(/`([^`]+)`/).map((part, index) => index % 2 ? h("code", part) : part);
export const paragraph = text => h("p", prose(text));
/** The words of a command, with their line breaks. */
export const message = text => h("p.message", prose(text));
export const state = (tone, words) => h(`span.state.${tone}`, h("span", prose(words)));
export const hint = text => text && h("p.hint", typeof text === "string" ? prose(text) : text);
export const button = (label, onclick, look = "secondary") => h(`button.${look}`, { type: "button", onclick }, label);

/** A button in a table row. Screen readers also hear which row it belongs to. */
export const rowButton = (label, subject, onclick) =>
    h("button.link", { type: "button", "aria-label": `${label} ${subject}`, onclick }, label);

export const notice = (tone, title, ...body) =>
    h(`div.notice.${tone}`, { role: "alert", "data-key": title }, h("strong", state(tone, title)), body);

export const card = (title, tools, ...body) => h("section.card", { "aria-label": title, "data-key": title },
    h("header", h("h2", title), h("div.tools", tools)), body);

export const facts = pairs => h("dl", Object.entries(pairs).map(([name, value]) => [h("dt", name), h("dd", value)]));

/** Each row begins with its name. A column called "Actions" holds buttons. */
export function table(columns, rows, ifEmpty) {
    if (!rows.length) return hint(ifEmpty);
    const heading = name => h("th", { scope: "col" }, name === "Actions" ? h("span.unseen", name) : name);
    const cell = (content, index) => h("td", { "data-label": columns[index + 1] }, h("div", content));
    const row = ([name, ...cells]) => h("tr", { "data-key": name }, h("th", { scope: "row" }, name), cells.map(cell));
    return h("table", h("thead", h("tr", columns.map(heading))), h("tbody", rows.map(row)));
}

let helpTexts = 0;

export function field(label, control, help) {
    const id = `help-${helpTexts++}`;
    if (help) control.setAttribute("aria-describedby", id);
    return h("div.field", h("label", h("span", label), control), help && h("p.hint", { id }, prose(help)));
}

export const input = (value, attributes) =>
    h("input", { value, autocomplete: "off", autocapitalize: "off", spellcheck: "false", ...attributes });

/** Options are pairs of value and label. */
export const select = (options, chosen) =>
    h("select", options.map(([value, label]) => new Option(label, value, false, value === chosen)));

export const words = text => text.split(/[\s,]+/).filter(Boolean);
