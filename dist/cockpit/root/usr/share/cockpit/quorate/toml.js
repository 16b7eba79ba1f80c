// Edits cluster.toml in place: all lines that are not changed, and all comments on them, stay as they are.
// It knows `[table]`, `[[table]]` and `key = value`. Whether the result is valid is for `quorate config` to say.

const TOKEN = /"""[^]*?"""|'''[^]*?'''|"(?:\\.|[^"\\\n])*"|'[^'\n]*'|#.*|[^]/g;

/** Splits a text into lines; an array or a string that spans several lines stays in one. */
function statements(text) {
    const found = [];
    let [statement, depth] = ["", 0];
    for (const token of text.match(TOKEN) ?? []) {
        depth += (token === "[") - (token === "]");
        if (token === "\n" && depth <= 0) {
            found.push(statement);
            statement = "";
        } else statement += token;
    }
    return statement ? [...found, statement] : found;
}

const keyOf = line => line.match(/^\s*["']?([\w-]+)["']?\s*=/)?.[1];

/** The three parts of `key = value # comment`, with the value as tokens. */
function parts(line) {
    const before = line.match(/^[^=]*=\s*/)[0];
    const tokens = line.slice(before.length).match(TOKEN) ?? [];
    let after = "";
    while (/^[#\s]/.test(tokens.at(-1) ?? "")) after = tokens.pop() + after;
    return { before, tokens, after };
}

function decode(tokens) {
    const json = tokens.filter(token => !/^[#\s_]/.test(token))
        .map(token => token.startsWith("'") ? JSON.stringify(token.slice(1, -1)) : token);
    try {
        return JSON.parse(json.join("").replace(/,]$/, "]"));
    } catch {
        // A rare notation is shown as it is written, and `set` leaves it alone unless it is changed.
        return tokens.join("");
    }
}

const encode = value => Array.isArray(value) ? `[${value.map(encode).join(", ")}]` : JSON.stringify(value);

class Table {
    constructor(name, lines) {
        Object.assign(this, { name, lines });
    }

    get(key) {
        const line = this.lines.find(line => keyOf(line) === key);
        return line && decode(parts(line).tokens);
    }

    /** Sets a key, or removes it if the value is undefined. */
    set(key, value) {
        if (encode(value) === encode(this.get(key))) return;
        const at = this.lines.findIndex(line => keyOf(line) === key);
        if (at < 0) {
            const last = this.lines.findLastIndex(line => /^\s*[^#\s]/.test(line));
            this.lines.splice(last + 1, 0, `${key} = ${encode(value)}`);
        } else if (value === undefined) {
            this.lines.splice(at, 1);
        } else {
            const { before, after } = parts(this.lines[at]);
            this.lines[at] = before + encode(value) + after;
        }
    }
}

export class Toml {
    #tables = [new Table("", [])];

    constructor(text) {
        for (const line of statements(text)) {
            const name = line.match(/^\s*\[\[?\s*([\w.]+)/)?.[1];
            const { lines } = this.#tables.at(-1);
            // The comment directly above a header belongs to that table.
            const comment = () => lines.splice(lines.findLastIndex(line => !/^\s*#/.test(line)) + 1);
            if (name) this.#tables.push(new Table(name, [...comment(), line]));
            else lines.push(line);
        }
    }

    all(name) {
        return this.#tables.filter(table => table.name === name);
    }

    /** The tables that belong to this one, such as the resources of a service. */
    children(parent) {
        const rest = this.#tables.slice(this.#tables.indexOf(parent) + 1);
        const end = rest.findIndex(table => table.name === parent.name);
        return rest.slice(0, end < 0 ? undefined : end).filter(table => table.name.startsWith(`${parent.name}.`));
    }

    /** Adds a table as the last child of `parent`, or at the end of the file. */
    add(header, parent) {
        const previous = parent ? this.children(parent).at(-1) ?? parent : this.#tables.at(-1);
        if (previous.lines.at(-1)?.trim()) previous.lines.push("");
        const table = new Table(header.replace(/[[\]]/g, ""), [header, ""]);
        this.#tables.splice(this.#tables.indexOf(previous) + 1, 0, table);
        return table;
    }

    /** Removes a table with its children. Comment lines stay, since they may be about the neighbours too. */
    remove(table) {
        for (const gone of [table, ...this.children(table)]) {
            const comments = gone.lines.filter(line => /^\s*#/.test(line));
            Object.assign(gone, { name: "", lines: comments.length ? [...comments, ""] : [] });
        }
    }

    toString() {
        return `${this.#tables.flatMap(table => table.lines).join("\n").trimEnd()}\n`;
    }
}
