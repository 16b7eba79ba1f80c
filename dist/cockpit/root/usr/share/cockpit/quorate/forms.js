// Forms for the tables of cluster.toml. Keys without a field keep their values; an empty field means the default.

import { change } from "./change.js";
import { fill, h } from "./dom.js";
import { parse } from "./file.js";
import { Refusal, blame, byLine } from "./mistakes.js";
import { randomHex } from "./secrets.js";
import { button, field, hint, input, select, words } from "./widgets.js";

/** Each type makes a control from a value, and reads the value from the control's text. */
const TEXT = { control: input, read: String };
const NEEDED = { control: value => input(value, { required: true }), read: String };
const NUMBER = { control: value => input(value, { type: "number", min: 0, placeholder: "Default" }), read: Number };
const NAMES = { control: (value = []) => input([value].flat().join(", ")), read: words };
const LINES = { control: (value = []) => h("textarea", [value].flat().join("\n")), read: text => text.split("\n") };
const FLAG = { control: value => select([["", "No"], ["yes", "Yes"]], value && "yes"), read: Boolean };
const oneOf = (...names) => ({ control: value => select(names.map(name => [name, name]), value), read: String });

/** For each table, its fields: key, label, type, help. */
const FIELDS = {
    "node": [["votes", "Votes", NUMBER, "A node with 0 votes is a member, but does not count for quorum."]],
    "data": [["device", "Device", NEEDED, "As wwid:…. Attach it to all nodes first."]],
    "qdisk": [
        ["device", "Device", NEEDED, "A path, wwid:… or lun:N."],
        ["label", "Label", NEEDED],
        ["votes", "Votes", NUMBER, "With the default the last node continues alone."],
        ["min_score", "Minimum score", NUMBER, "A node needs this score to use the disk's votes."],
    ],
    "qdisk.heuristic": [
        ["kind", "Kind", oneOf("ping", "tcp", "link", "disk", "program")],
        ["target", "Target", NEEDED, "The router's IP address, ip:port, an interface, a disk or a program."],
        ["score", "Score", NUMBER],
        ["interval_ms", "Interval in ms", NUMBER],
        ["tko", "Failures until it is down", NUMBER],
    ],
    "service": [
        ["name", "Name", NEEDED],
        ["nodes", "Nodes", NAMES, "The preferred node first. Empty: any node."],
        ["failback", "Move back to a preferred node", FLAG],
        ["restarts", "Restarts before it moves", NUMBER],
    ],
};

const OPTIONAL = ["optional", "Optional", FLAG,
    "If it fails, it restarts alone, and the service neither stops nor moves. Optional resources come last."];

/** The fields of each kind of resource. The first one identifies it. */
export const RESOURCES = {
    address: [["address", "Floating IP", NEEDED, "As ip/prefix."], ["interface", "Interface (optional)", TEXT]],
    unit: [["unit", "systemd unit", NEEDED, "Its full name, such as apache2.service."], OPTIONAL],
    mount: [["directory", "Mount point", NEEDED], ["device", "Device", NEEDED],
        ["options", "Options (optional)", TEXT]],
    lvm: [["group", "Volume group", NEEDED]],
    agent: [["agent", "OCF agent", NEEDED, "As provider:type."],
        ["parameters", "Parameters", LINES, "One name=value per line."], OPTIONAL],
    program: [["program", "Program", NEEDED, "Works like an init script."],
        ["arguments", "Arguments", LINES, "One per line."], OPTIONAL],
    port: [["port", "TCP port", { ...NEEDED, read: Number }]],
    requires: [["directory", "Mount point that the node must have", TEXT], ["unit", "Or a unit", TEXT]],
};

/**
 * The `element` with these fields. `write` puts what the user has changed into a table, and `suspects` tells how a
 * refusal names the fields, given the path of the table.
 */
function form(fields, table) {
    const controls = fields.map(([key, , type]) => type.control(table?.[key]));
    const initial = controls.map(control => table && control.value);
    return {
        element: h("div.fields", fields.map(([, label, , help], at) => field(label, controls[at], help))),
        isChanged: () => controls.some((control, at) => control.value !== initial[at]),
        write: target => fields.forEach(([key, , type], at) => {
            const { value } = controls[at];
            if (value !== initial[at]) target[key] = value.trim() ? type.read(value.trim()) : undefined;
        }),
        suspects: (path = "") => fields.map(([key], at) => ({ control: controls[at], clues: [`${path}.${key}:`] })),
    };
}

/** Like `change`, but `edit` changes a copy of the tables. `suspects` returns the fields that a refusal may name. */
function changeTables(title, opened, body, edit, suspects = () => []) {
    async function textFor(active) {
        const tables = structuredClone(active.tables);
        edit(tables);
        return (await parse(active.text, tables)).text;
    }
    // The user of a form has seen no lines.
    const withoutLines = ({ reasons }) => new Refusal(reasons.flatMap(byLine).map(({ text }) => text));
    change(title, opened, body, textFor, refusal => blame(withoutLines(refusal), suspects()));
}

/** The tables with this header, such as `qdisk.heuristic`. */
export const all = (tables, name) => [name.split(".").reduce((table, key) => table?.[key], tables) ?? []].flat();

/** Appends an empty table to the list with this key, and returns it. */
function append(parent, key) {
    (parent[key] ??= []).push({});
    return parent[key].at(-1);
}

const identity = table => table.name ?? table.device ?? `${table.kind} ${table.target}`;

/** The position that a table of the `opened` configuration has in these tables, which may have other changes. */
function locate(tables, opened, name, index) {
    const [wanted, present] = [identity(all(opened.tables, name)[index]), all(tables, name).map(identity)];
    if (present[index] === wanted) return index;
    if (!present.includes(wanted)) throw new Error(`Somebody else has removed or renamed ${wanted} meanwhile.`);
    return present.indexOf(wanted);
}

function add(tables, name) {
    if (name === "qdisk") {
        if (tables.qdisk) throw new Error("Somebody else has added a quorum disk meanwhile.");
        return tables.qdisk = { signing_key: randomHex(32) };
    }
    if (name !== "qdisk.heuristic") return append(tables, name);
    if (!tables.qdisk) throw new Error("Somebody else has removed the quorum disk meanwhile.");
    return append(tables.qdisk, "heuristic");
}

/** The table that a form is about. It is a new one if `index` is undefined. */
const target = (tables, opened, name, index) =>
    index === undefined ? add(tables, name) : all(tables, name)[locate(tables, opened, name, index)];

/** Edits a table with this header, or adds one if `index` is undefined. */
export function edit(title, opened, name, index) {
    const { element, write, suspects } = form(FIELDS[name], all(opened.tables, name)[index]);
    changeTables(title, opened, element, tables => write(target(tables, opened, name, index)), suspects);
}

export function remove(title, opened, name, index, consequence) {
    changeTables(title, opened, h("p", consequence), tables => {
        const at = locate(tables, opened, name, index);
        if (name === "qdisk") delete tables.qdisk;
        else (name === "service" ? tables.service : tables.qdisk.heuristic).splice(at, 1);
    });
}

/** The ids of the data disks. A table without one follows the table before. */
export function diskIds(tables) {
    let id = 0;
    return all(tables, "data").map(disk => id = disk.id ?? id + 1);
}

export const addDisk = opened => edit("Add a data disk", opened, "data");

export function removeDisk(name, opened, index) {
    const about = h("p", "The disk must not be in use on any node. Its data stays.");
    changeTables(`Remove ${name}`, opened, about, tables => {
        const at = locate(tables, opened, "data", index);
        const next = tables.data[at + 1];
        if (next) next.id = diskIds(tables)[at + 1];
        tables.data.splice(at, 1);
    });
}

const OTHER_RESOURCES = "Somebody else has changed the resources of this service meanwhile. To replace them with those "
    + "in this form, choose “Show differences” again.";

export function editService(title, opened, index) {
    const existing = all(opened.tables, "service")[index];
    const service = form(FIELDS.service, existing);
    const list = h("div.body");
    const resources = [];
    const newKind = oneOf(...Object.keys(RESOURCES)).control();
    const kept = () => resources.filter(({ box }) => list.contains(box));

    function addResource(kind, table) {
        const fields = form(RESOURCES[kind] ?? [], table);
        const box = list.appendChild(h("fieldset"));
        fill(box, h("legend", kind), fields.element, button("Remove resource", () => {
            box.remove();
            newKind.focus();
        }, "link"));
        resources.push({ ...fields, table: table ?? { kind }, box });
        box.querySelector("input")?.focus();
    }

    const original = JSON.stringify(all(existing, "resource"));
    let known = original;

    function writeResources(parent) {
        if (existing && kept().length === resources.length && !resources.some(it => it.isChanged())) return;
        const present = JSON.stringify(all(parent, "resource"));
        if (present !== known) {
            known = present;
            throw new Error(OTHER_RESOURCES);
        }
        parent.resource = kept().map(({ table, write }) => {
            // The position in the text that was opened means nothing in another text.
            const copy = { ...table, "#": present === original ? table["#"] : undefined };
            write(copy);
            return copy;
        });
    }

    all(existing, "resource").forEach(table => addResource(table.kind, table));
    changeTables(title, opened, [
        service.element, h("div", h("h3", "Resources"), hint("They start in this order, and stop in reverse.")), list,
        h("div.tools", field("Kind of resource", newKind), button("Add resource", () => addResource(newKind.value))),
    ], tables => {
        const parent = target(tables, opened, "service", index);
        service.write(parent);
        writeResources(parent);
    }, () => [...kept().flatMap(({ suspects }, at) => suspects(`resource[${at + 1}]`)), ...service.suspects()]);
}
