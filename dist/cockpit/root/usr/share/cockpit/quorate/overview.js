// The state of the cluster, as this node's agent reports it.

import { h } from "./dom.js";
import { move, request } from "./requests.js";
import { fileSystems, lockspaces, quorumDisk, reservations } from "./storage.js";
import { timeline } from "./timeline.js";
import { capital, card, count, hint, notice, paragraph, rowButton, duration, state, table } from "./widgets.js";

const verdict = (title, tone, words, ...details) => h(`section.card.verdict.${tone}`, { "aria-label": title },
    h("h2", title), h("p.answer", { role: "status" }, state(tone, words)), details);

export const unknownVerdicts = () =>
    h("div.thirds", ["Shared storage", "Quorum", "Redundancy"].map(title => verdict(title, "idle", "Unknown")));

function storage({ status, gate }) {
    if (gate.open && status.quorate && !status.self_fence) {
        return verdict("Shared storage", "good", "Available", hint(`${status.node_name} may mount and write.`));
    }
    const why = hint(gate.closed_because);
    if (!status.gate_open || status.leaving || status.self_fence) {
        return verdict("Shared storage", "bad", "Must not be used", why);
    }
    if (!status.quorate) return verdict("Shared storage", "bad", "Blocked", why);
    return verdict("Shared storage", "warn", "New mounts wait", why);
}

function quorum({ status, votes, name }) {
    const bar = h("div.votes", { "aria-hidden": "true" }, votes.votes.map(voter =>
        Array.from({ length: Math.ceil(voter.votes / Math.ceil(votes.expected_votes / 32)) },
            () => h(voter.counted ? "i.counted" : "i", { title: name(voter.id) }))));
    return verdict("Quorum", status.quorate ? "good" : "bad", status.quorate ? "Quorate" : "No quorum",
        hint(`${status.total_votes} of ${count(status.expected_votes, "vote")}, ${status.quorum} needed`), bar);
}

function redundancy({ status, nodes }) {
    const missing = nodes.filter(node => !node.online || node.silent).map(node => node.name);
    const online = `${nodes.length - missing.length} of ${count(nodes.length, "node")} online`;
    const details = hint(missing.length ? `${online}; missing: ${missing.join(", ")}` : online);
    if (!status.quorate) return verdict("Redundancy", "bad", "None", details);
    // The agent still counts a silent node, so its number would be too high.
    if (nodes.some(node => node.online && node.silent)) {
        return verdict("Redundancy", "warn", "A node is silent", details);
    }
    // An agent keeps running through a package upgrade, so it can be older than this page.
    if (status.may_fail === undefined) return verdict("Redundancy", "idle", "Unknown", details);
    const words = status.may_fail ? `Can survive ${count(status.may_fail, "node failure")}`
        : "Cannot survive a node failure";
    return verdict("Redundancy", status.may_fail && !missing.length ? "good" : "warn", words, details);
}

const HEALTH_TONES = { ok: "good", degraded: "warn", critical: "bad" };

/** Green only if nothing is wrong, not even for too short a time to count. */
export function health({ status, nodes }) {
    // An agent that is older than this page reports no health.
    if (!status.health) return null;
    const doubts = [
        ...status.health.reasons.map(reason => reason.text),
        ...nodes.filter(node => node.silent).map(node => `${node.name} is silent`),
    ];
    if (status.health.state === "ok" && doubts.length) {
        return h("p.health", state("warn", `Health: ok, unless this lasts: ${doubts[0]}`));
    }
    return h("p.health", state(HEALTH_TONES[status.health.state], `Health: ${status.health.state}`));
}

function reasons({ health }) {
    const counted = health?.reasons.filter(reason => !reason.pending || reason.outage) ?? [];
    return counted.length > 0 && notice(HEALTH_TONES[health.state], `The cluster is ${health.state}`,
        counted.map(reason => [paragraph(`${reason.text}. [${reason.kind}]`), hint(reason.next_step)]));
}

export const alarms = ({ status }) => [
    reasons(status),
    status.self_fence && notice("bad", "This machine is about to reset", paragraph(capital(status.self_fence))),
    status.leaving && notice("warn", "This node is leaving", paragraph(capital(status.leaving))),
    status.waiting_for.kind !== "nothing" && notice("warn", "The cluster is waiting",
        paragraph(`For ${status.waiting_for.text}.`)),
    status.alarms.length > 0 && notice("bad", "Alarm", status.alarms.map(paragraph)),
];

function nodeState(node, cluster) {
    if (node.online && node.silent) return state("warn", `Silent for ${duration(node.seen_ms_ago)}`);
    if (!node.online) return state(node.state === "joining" ? "warn" : "bad", node.status);
    const limits = [
        !node.flags.includes("data-ok") && "no data disk",
        cluster.qdisk && !node.flags.includes("qdisk-ok") && "no quorum disk",
        cluster.qdisk && !node.flags.includes("score-ok") && "score too low",
        cluster.services.drained.includes(node.id) && "drained",
    ].filter(Boolean);
    return state(limits.length ? "warn" : "good", [node.status, ...limits].join(", "));
}

function nodeActions(node, { services }) {
    const action = verb =>
        rowButton(capital(verb), node.name, () => request(verb, node.name, [verb, `${node.id}`], node));
    return [
        action(services.drained.includes(node.id) ? "undrain" : "drain"),
        node.local && rowButton("Leave", "the cluster", () => request("leave", "the cluster", ["leave"])),
        !node.local && node.member && action("fence"),
    ];
}

const nodesCard = (cluster, admin) => card("Nodes", null, table(["Name", "State", "IP address", "Votes", "Actions"],
    cluster.nodes.map(node => [
        node.name, nodeState(node, cluster), node.addresses.join(", "), node.votes, admin && nodeActions(node, cluster),
    ])));

const SERVICE_TONES = {
    running: "good", stopped: "idle", repair: "warn", starting: "warn", stopping: "warn", waiting: "warn",
};

function serviceState(service, cluster) {
    const doubt = cluster.nodes.some(node => node.name === service.owner && (!node.online || node.silent));
    const tone = SERVICE_TONES[service.state] ?? "bad";
    const words = [capital(service.state), service.frozen && "frozen", doubt && "node silent"].filter(Boolean);
    return state(tone === "good" && words.length > 1 ? "warn" : tone, words.join(", "));
}

function serviceActions(service, { nodes }) {
    const { name } = service;
    const action = verb => rowButton(capital(verb), name, () => request(verb, name, ["service", verb, name]));
    if (service.frozen) return action("thaw");
    const running = [rowButton("Move", name, () => move(service, nodes)), action("restart")];
    const first = service.state === "running" ? running : action("start");
    const endRepair = () => request("stop", name, ["service", "stop", name]);
    if (service.in_repair) return [first, rowButton("End repair", name, endRepair)];
    return [first, service.enabled && action("stop"), action("freeze")];
}

/** As long as another node can take over, these would only hide the faults. */
const NORMAL_OBSTACLES = ["not-member", "drained", "apart"];

/** Why nodes cannot run a service. The agent's text includes the remedy. */
function obstacles({ name, owner, next, enabled, obstacles }, cluster) {
    const isStranded = enabled && !next;
    return obstacles.filter(({ kind }) => isStranded || !NORMAL_OBSTACLES.includes(kind)).map(({ nodes, text }) => {
        const names = nodes.map(cluster.name);
        const cannot = names.includes(owner) ? "is in trouble on" : owner ? "cannot fail over to" : "cannot run on";
        const tone = owner || !enabled ? "warn" : "bad";
        return h("p.obstacle", state(tone, `${name} ${cannot} ${names.join(", ")}: ${text}.`));
    });
}

/** Beside an obstacle that needs the admin, the promise of a start would mislead. */
const notes = ({ name, notes, obstacles }) => notes
    .filter(note => !(obstacles.length && note.startsWith("no node can run it now")))
    .map(note => hint(`${name}: ${note}`));

const leftOver = ({ name, node, stuck }) => h("p.obstacle", state(stuck ? "bad" : "warn",
    `${name}, with its old configuration, ${stuck ? "cannot be stopped" : "has not stopped yet"} on ${node}.`));

const servicesCard = (cluster, admin) => card("Services", null, table(["Name", "State", "Node", "Actions"],
    cluster.services.services.map(service => [
        service.name, serviceState(service, cluster), service.holders.map(cluster.name).join(", ") || "None",
        admin && serviceActions(service, cluster),
    ]), "No services are configured. A service runs on one node at a time, and fails over."),
    cluster.services.services.map(service => [obstacles(service, cluster), notes(service)]),
    cluster.services.outdated.map(leftOver));

export const overview = (cluster, admin, active) => [
    h("div.thirds", storage(cluster), quorum(cluster), redundancy(cluster)),
    h("div.halves", nodesCard(cluster, admin), servicesCard(cluster, admin)),
    fileSystems(cluster, admin, active),
    timeline(cluster),
    h("div.thirds", quorumDisk(cluster), reservations(cluster), lockspaces(cluster)),
];
