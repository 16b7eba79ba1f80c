// Shows cluster.toml, and whether it is the active configuration.

import { change } from "./change.js";
import { EXIT } from "./command.js";
import { h } from "./dom.js";
import { COMPILED, SOURCE, inspect, read } from "./file.js";
import { RESOURCES, edit, editNode, editService, editText, remove, removeNode } from "./forms.js";
import { addNode, repair } from "./setup.js";
import { Toml } from "./toml.js";
import { button, card, facts, hint, notice, rowButton, state, table } from "./widgets.js";

/** The file's `text` and its differences from the `running` and the `boot` configuration, or an `error`. */
export async function loadSource() {
    try {
        const [text, running, boot] = await Promise.all([read(), inspect(["diff", "--running"]), inspect(["diff", COMPILED])]);
        return { text, running, boot };
    } catch (error) {
        return { error: error.message };
    }
}

export function drift({ text, running, boot, error }) {
    if (error) return null;
    if (running.text.startsWith("Takes effect") && boot.code === EXIT.ok) {
        return notice("warn", "Some changes wait for a reboot of this node", h("pre", running.text));
    }
    if (running.code === EXIT.no) {
        const apply = () => change("Apply the file", text, h("p", `Bring the cluster to ${SOURCE} as it is now.`), () => {});
        return notice("warn", "cluster.toml is not the active configuration",
            h("pre", running.text), button("Apply the file", apply));
    }
    if (running.code !== EXIT.ok) return notice("warn", "Cannot check cluster.toml", h("pre", running.text));
    return boot.code !== EXIT.ok
        && notice("warn", "This node would boot with a different configuration", button("Update all machines", repair));
}

const list = value => [value ?? []].flat().join(", ");

function nodes(file, text, cluster) {
    const rows = file.all("node").map((node, index) => {
        const name = node.get("name");
        return [name, node.get("id"), list(node.get("addresses")), node.get("votes") ?? 1, [
            rowButton("Edit", name, () => editNode(name, text, index, cluster)),
            rowButton("Remove", name, () => removeNode(name, text, index, cluster)),
        ]];
    });
    return card("Nodes", button("Add node", addNode), table(["Name", "ID", "Address", "Votes", "Actions"], rows));
}

function quorumDisk(file, text) {
    const rows = file.all("qdisk").map(qdisk => [qdisk.get("device"), qdisk.get("votes") ?? "Default", [
        rowButton("Edit", "quorum disk", () => edit("Edit the quorum disk", text, "qdisk", 0)),
        rowButton("Remove", "quorum disk", () => remove("Remove the quorum disk", text, "qdisk", 0,
            "Its heuristics go with it, and quorum will need a majority of the nodes' votes.")),
    ]]);
    return card("Quorum disk", !rows.length && button("Add quorum disk", () => edit("Add a quorum disk", text, "qdisk")),
        table(["Device", "Votes", "Actions"], rows, "None. With a quorum disk the last node can continue alone."));
}

function heuristics(file, text) {
    const TABLE = "qdisk.heuristic";
    if (!file.all("qdisk").length) return card("Heuristics", null, hint("Heuristics need a quorum disk."));
    const rows = file.all(TABLE).map((test, index) => {
        const name = `${test.get("kind")} ${test.get("target")}`;
        return [name, test.get("score") ?? 1, [
            rowButton("Edit", name, () => edit("Edit a heuristic", text, TABLE, index)),
            rowButton("Remove", name, () => remove(`Remove ${name}`, text, TABLE, index, "The nodes stop running this test.")),
        ]];
    });
    return card("Heuristics", button("Add heuristic", () => edit("Add a heuristic", text, TABLE)),
        table(["Test", "Score", "Actions"], rows, "None. A ping of the router tells a node whether it is the one that is cut off."));
}

function services(file, text) {
    const describe = resource => {
        const kind = resource.get("kind");
        return h("p", kind, " ", RESOURCES[kind] && resource.get(RESOURCES[kind][0][0]));
    };
    const rows = file.all("service").map((service, index) => {
        const name = service.get("name");
        return [name, list(service.get("nodes")) || "Any", file.children(service).map(describe), [
            rowButton("Edit", name, () => editService(`Edit ${name}`, text, index)),
            rowButton("Remove", name, () => remove(`Remove ${name}`, text, "service", index, "The service stops. Its data stays.")),
        ]];
    });
    return card("Services", button("Add service", () => editService("Add a service", text)),
        table(["Name", "Nodes", "Resources", "Actions"], rows, "None."));
}

export function configuration({ text, running, boot, error }, cluster) {
    if (error) {
        return notice("warn", "Cannot read the configuration's source", h("p", error),
            h("p", `Copy the cluster's TOML file to ${SOURCE}, with mode 600, to edit it here.`));
    }
    if (!cluster) return card(SOURCE, null, h("pre.output", text));
    const file = new Toml(text);
    const same = ({ code }) => code === EXIT.ok ? state("good", "This file") : state("warn", "Another configuration");
    return [
        card(SOURCE, [button("Edit the file", () => editText(text)), button("Update all machines", repair)],
            facts({ "Version": file.all("cluster")[0]?.get("version") ?? 1, "Active": same(running), "Next boot": same(boot) })),
        nodes(file, text, cluster),
        h("div.halves", quorumDisk(file, text), heuristics(file, text)),
        services(file, text),
    ];
}
