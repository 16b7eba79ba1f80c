// Shows the active configuration, and all that differs from it.

import { readActive, readSettings } from "./active.js";
import { discardDraft } from "./change.js";
import { EXIT, query } from "./command.js";
import { h } from "./dom.js";
import { editText } from "./editor.js";
import { COMPILED, SOURCE } from "./file.js";
import { RESOURCES, addDisk, all, diskIds, edit, editService, remove, removeDisk } from "./forms.js";
import { addNode, applyDraft, editPause, removeNode, repair, restartAgents } from "./setup.js";
import { changedLines, difference } from "./texts.js";
import { button, card, duration, facts, hint, message, notice, paragraph, rowButton, state, table } from "./widgets.js";

/**
 * The `shown` configuration, which is also `active` if the user can change it, or else an `error`. With `active` come
 * the `edits` in cluster.toml, the agent's `status`, and the differences from the configuration of the next `boot`.
 */
export async function loadSource(isAdmin) {
    let error;
    try {
        if (isAdmin) {
            const [active, status, boot] = await Promise.all([
                readActive(), query("config", "status"),
                query("config", "diff", "--running", COMPILED).catch(failure => ({ error: failure.message })),
            ]);
            const edits = active.draft === null ? [] : await difference(active.text, active.draft);
            return { shown: active, active, edits, status, boot };
        }
    } catch (failure) {
        error = failure.code !== EXIT.noAgent && failure.message;
    }
    return readSettings().then(shown => ({ shown, error }), failure => ({ error: error || failure.message }));
}

const bootsAnother = ({ boot }) => boot.error !== undefined || boot.now.length > 0;

export function drift(source, { name }) {
    const { active, edits, status, boot } = source;
    if (!active) return null;
    const missing = status.staged?.missing.map(name).join(", ");
    return [
        active.pending !== null && notice("warn", `Version ${active.pending} of the configuration is not active yet`,
            missing && paragraph(`It waits for ${missing}.`)),
        edits.length > 0 && notice("warn", "cluster.toml has edits that are not active", changedLines(edits),
            h("div.tools", button("Apply the file", applyDraft),
                button("Discard the edits", () => discardDraft(active, edits)))),
        bootsAnother(source) && notice("warn", "This node would boot with a different configuration",
            boot.error && message(boot.error), button("Update all machines", repair)),
        status.restart_due && notice("warn", "Some settings wait for a restart of the agents",
            boot.next_boot?.length > 0 && h("pre", boot.next_boot.join("\n")),
            button("Restart the agents", restartAgents)),
    ];
}

const list = value => [value ?? []].flat().join(", ");

function nodes(tables, active) {
    const rows = all(tables, "node").map((node, index) => {
        const name = node.name;
        return [name, node.id, list(node.addresses), node.votes ?? 1, active && [
            rowButton("Edit", name, () => edit(`Edit ${name}`, active, "node", index)),
            rowButton("Remove", name, () => removeNode(name)),
        ]];
    });
    return card("Nodes", active && button("Add node", addNode),
        table(["Name", "ID", "IP address", "Votes", "Actions"], rows));
}

function dataDisks(tables, active) {
    const ids = diskIds(tables);
    const rows = all(tables, "data").map(({ device }, index) =>
        [device, ids[index], active && rowButton("Remove", device, () => removeDisk(device, active, index))]);
    return card("Data disks", active && button("Add data disk", () => addDisk(active)),
        table(["Device", "ID", "Actions"], rows));
}

function quorumDisk(tables, active) {
    const rows = all(tables, "qdisk").map(qdisk => [qdisk.device, qdisk.votes ?? "Default", active && [
        rowButton("Edit", "quorum disk", () => edit("Edit the quorum disk", active, "qdisk", 0)),
        rowButton("Remove", "quorum disk", () => remove("Remove the quorum disk", active, "qdisk", 0,
            "Its heuristics are removed too, and quorum will need a majority of the nodes' votes.")),
    ]]);
    return card("Quorum disk",
        active && !rows.length && button("Add quorum disk", () => edit("Add a quorum disk", active, "qdisk")),
        table(["Device", "Votes", "Actions"], rows, "None. With a quorum disk the last node can continue alone."));
}

function heuristics(tables, active) {
    const TABLE = "qdisk.heuristic";
    if (!all(tables, "qdisk").length) return card("Heuristics", null, hint("Heuristics need a quorum disk."));
    const rows = all(tables, TABLE).map((test, index) => {
        const name = `${test.kind} ${test.target}`;
        return [name, test.score ?? 1, active && [
            rowButton("Edit", name, () => edit("Edit a heuristic", active, TABLE, index)),
            rowButton("Remove", name,
                () => remove(`Remove ${name}`, active, TABLE, index, "The nodes stop running this test.")),
        ]];
    });
    return card("Heuristics", active && button("Add heuristic", () => edit("Add a heuristic", active, TABLE)),
        table(["Test", "Score", "Actions"], rows,
            "None. A ping of the router tells a node whether its own network has failed."));
}

function services(tables, active) {
    const describe = resource => {
        const { kind, optional } = resource;
        return h("p", kind, " ", RESOURCES[kind] && resource[RESOURCES[kind][0][0]], optional && " (optional)");
    };
    const rows = all(tables, "service").map((service, index) => {
        const name = service.name;
        return [name, list(service.nodes) || "Any", all(service, "resource").map(describe), active && [
            rowButton("Edit", name, () => editService(`Edit ${name}`, active, index)),
            rowButton("Remove", name,
                () => remove(`Remove ${name}`, active, "service", index, "The service stops. Its data stays.")),
        ]];
    });
    return card("Services", active && button("Add service", () => editService("Add a service", active)),
        table(["Name", "Nodes", "Resources", "Actions"], rows, "None."));
}

function timing(tables, active) {
    const pauseMs = tables.timing?.max_pause_ms;
    return card("Tolerated pause", active && rowButton("Edit", "tolerated pause", () => editPause(active)),
        h("p", pauseMs ? duration(pauseMs) : "Default"), hint("A node that is silent for longer is evicted."));
}

function summary(source) {
    const { shown, active } = source;
    if (!active) {
        return card("Active configuration", null, facts({ Version: shown.tables.cluster.version }),
            h("details", h("summary", "All settings"), h("pre.output", shown.text)));
    }
    const boot = bootsAnother(source) ? state("warn", "Another configuration") : state("good", "This configuration");
    return card("Active configuration",
        [button("Edit the file", () => editText(active)), button("Update all machines", repair)],
        facts({ "Version": active.version, "Next boot": boot }));
}

export function configuration(source) {
    const { shown, active, error } = source;
    const problem = error && notice("warn", `Cannot ${shown ? "edit" : "read"} the configuration`, message(error));
    if (!shown) return problem;
    const { tables } = shown;
    return [
        problem, h("div.halves", summary(source), timing(tables, active)),
        nodes(tables, active), dataDisks(tables, active),
        h("div.halves", quorumDisk(tables, active), heuristics(tables, active)), services(tables, active),
    ];
}

/** Without an agent, "Continue setup" works from this text. */
export const savedFile = text => card(SOURCE, null, h("pre.output", text));
