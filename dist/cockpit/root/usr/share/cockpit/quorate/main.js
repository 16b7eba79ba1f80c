// Polls the agent and draws the page. A failed poll discards all earlier answers, so old data never looks current.

import "./theme.js";
import { EXIT, query } from "./command.js";
import { configuration, drift, loadSource, savedFile } from "./configuration.js";
import { h, patch } from "./dom.js";
import { COMPILED, SOURCE, exists, readFile } from "./file.js";
import { alarms, health, overview, unknownVerdicts } from "./overview.js";
import { poll, refresh } from "./refresh.js";
import { repair } from "./setup.js";
import { button, clock, hint, message, notice } from "./widgets.js";
import { wizard } from "./wizard.js";

/** Each of these answers with a list or an object of its own name. */
const UNWRAPPED = ["nodes", "qdisk", "heuristics", "lockspaces", "events", "fences"];
const WHOLE = ["gate", "votes", "services", "keys", "reservation"];

const permission = cockpit.permission({ admin: true });
/** The result of the last poll: `cluster` and `source`, or `failure` and `file`. Empty while there is none. */
let latest = {};
/** Reading the configuration may take long, and must not hold up the state of the cluster. */
const SOURCE_WAIT_MS = 1500;
let lastSource, loading;

async function loadCluster() {
    const cluster = { status: await query("status"), readAtMs: Date.now() };
    await Promise.all([...UNWRAPPED, ...WHOLE].map(async kind => {
        const answer = await (kind === "qdisk" ? query(kind, "status") : query(kind));
        cluster[kind] = UNWRAPPED.includes(kind) ? answer[kind] : answer;
    }));
    const names = new Map(cluster.nodes.map(node => [node.id, node.name]));
    const nodes = cluster.nodes.filter(node => node.id).map(node => ({
        ...node,
        online: node.state === "online",
        // The event log reports silences from the same length on.
        silent: node.member && !node.local && node.seen_ms_ago > cluster.status.silence_limit_ms / 2,
    }));
    return { ...cluster, nodes, name: id => names.get(id) ?? `node ${id}` };
}

async function currentSource() {
    if (permission.allowed === null) return null;
    loading ??= loadSource(permission.allowed).then(source => {
        [lastSource, loading] = [source, null];
    });
    await Promise.race([loading, new Promise(resolve => setTimeout(resolve, SOURCE_WAIT_MS))]);
    return lastSource;
}

async function load() {
    if (cockpit.hidden) return {};
    const source = currentSource();
    try {
        return { cluster: await loadCluster(), source: await source };
    } catch (failure) {
        lastSource = null;
        if (failure.code !== EXIT.noAgent || !permission.allowed) return { failure };
        const isNew = !await exists(SOURCE) && !await exists(COMPILED);
        return { failure, isNew, file: !isNew && await readFile().catch(() => null) };
    }
}

const welcome = () => h("section.card.welcome",
    h("h1", "This machine is not in a cluster"),
    h("p", "You need two or more machines that share a disk, and root on this one must reach the others with ssh. "
        + "Networks and disks are found for you, and you see the plan before anything changes."),
    button("Create a cluster", wizard, "primary"),
    hint("To join an existing cluster, open the web UI on one of its nodes, and add this machine there."));

function failureNotice({ failure, file }) {
    if (failure.code === EXIT.noAgent) {
        return notice("bad", "No agent is running on this machine",
            message(failure.message), hint("The other nodes may still be working."),
            file && button("Continue setup", repair));
    }
    return notice("bad", "The state of the cluster is unknown", message(failure.message));
}

function header(cluster, editing) {
    const tab = (label, href, current) => h("a", { href, "aria-current": current && "page" }, label);
    return h("header.top",
        h("div", h("h1", cluster?.status.cluster ?? "Cluster"),
            cluster && hint(`Seen from ${cluster.status.node_name} at ${clock(cluster.readAtMs)}`),
            cluster && health(cluster)),
        h("nav", tab("Overview", "#/", !editing), tab("Configuration", "#/configuration", editing)));
}

function page({ cluster, failure, source, file, isNew }) {
    if (!cluster && !failure) return h("p.busy", "Asking the agent…");
    if (isNew) return welcome();
    const editing = cockpit.location.path[0] === "configuration";
    const view = () => cluster ? overview(cluster, permission.allowed, source?.active) : unknownVerdicts();
    const settings = () => {
        if (failure) return file && savedFile(file);
        return source ? configuration(source) : h("p.busy", "Reading the configuration…");
    };
    return [
        header(cluster, editing),
        permission.allowed === false && notice("idle", "Limited access",
            h("p", "Turn on administrative access in Cockpit's top bar to manage the cluster.")),
        failure ? failureNotice({ failure, file }) : [alarms(cluster), source && drift(source, cluster)],
        editing ? settings() : view(),
    ];
}

function draw() {
    const main = document.querySelector("main");
    try {
        patch(main, page(latest));
    } catch (failure) {
        // An answer that the page cannot draw must not leave the previous one on the screen.
        console.error(failure);
        patch(main, page({ failure }));
    }
}

cockpit.addEventListener("locationchanged", draw);
cockpit.addEventListener("visibilitychange", refresh);
permission.addEventListener("changed", refresh);
draw();
poll(load, result => {
    latest = result;
    draw();
});
