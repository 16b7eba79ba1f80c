// The latest fail-over phase by phase, and the event log.

import { h } from "./dom.js";
import { refresh } from "./refresh.js";
import { button, capital, card, clock, hint, duration, prose, state } from "./widgets.js";

const PHASES = {
    silence: "Contact lost",
    view: "Eviction agreed",
    fence: "Cut off from disks",
    activation: "Membership active",
    journal: "GFS2 recovery",
    service: "Services changed",
};
const REASONS = {
    lost: "stopped responding, was evicted",
    storage: "lost its storage",
    ordered: "was evicted by an operator",
    rebooted: "rebooted",
};
/** `events` and `fences` are separate answers, and each converts its times with its own reading of the clock. */
const SLACK_MS = 50;

let expanded = false;

/** `reached` maps a phase to its value and its description. */
const track = (reached, otherwise) => h("ol.track.phases", Object.keys(PHASES).map(phase => {
    const [value, words] = reached[phase] ?? [null, otherwise];
    return h(reached[phase] ? "li.reached" : "li", h("strong", capital(phase)), " ", value, hint(words));
}));

function silence(nodes, { silence_limit_ms }) {
    const longest = Math.max(...nodes.map(node => node.seen_ms_ago));
    return [
        h("p", state("warn", `No heartbeat from ${nodes.map(node => node.name).join(", ")}.`)),
        track({ silence: [duration(longest), `The usual limit is ${duration(silence_limit_ms)}`] }, "Not yet"),
    ];
}

/** Uses only the log, so that the story of a failover stays the same when its node returns. */
function failover(fence, { events, status, name }) {
    const before = events.filter(event => event.phase === "silence" && event.time_ms <= fence.time_ms + SLACK_MS);
    const lost = fence.why === "lost" && before.findLast(event => event.node === fence.node);
    const after = events.filter(event => event.phase && event.time_ms >= fence.time_ms - SLACK_MS);
    const usual = `${PHASES.silence}; the usual limit is ${duration(status.silence_limit_ms)}`;
    const reached = lost ? { silence: [clock(lost.time_ms), usual] } : {};
    // Ages within one answer are exact. Its times of day are rounded anew each time.
    let endMsAgo = (lost || after[0])?.ms_ago;
    for (const [phase, words] of Object.entries(PHASES).slice(1)) {
        const last = after.findLast(event => event.phase === phase);
        if (!last) continue;
        const tookMs = Math.max(0, endMsAgo - last.ms_ago);
        reached[phase] = [`+${duration(tookMs)}`, words];
        endMsAgo -= tookMs;
    }
    const story = `${name(fence.node)} ${REASONS[fence.why] ?? "was evicted"} at ${clock(fence.time_ms)}`;
    if (fence.took_ms === null) {
        return [h("p", state("warn", `${story}, and is not fenced yet.`)), track(reached, "Not yet")];
    }
    // Once the log has dropped the first events, the remaining ones would get wrong times.
    const isInLog = events[0]?.time_ms < fence.time_ms - SLACK_MS && after.length > 0;
    return [h("p", `Last failover: ${story}, and was fenced.`), isInLog && track(reached, "No event")];
}

function entry({ number, time_ms, ms_ago, phase, level, text, times }) {
    const words = times > 1 ? `${text} (${times} times)` : text;
    return h("li", { "data-key": number }, h("time", clock(time_ms ?? Date.now() - ms_ago)),
        level === "alarm" ? state("bad", words) : h("span", prose(words)), h("span.tag", phase));
}

function toggle() {
    expanded = !expanded;
    refresh();
}

export function timeline(cluster) {
    const silent = cluster.nodes.filter(node => node.silent);
    const fence = cluster.fences.findLast(fence => fence.why !== "left" && fence.time_ms);
    return card("Timeline", button(expanded ? "Show less" : "Show more", toggle, "link"),
        h("div", silent.length ? silence(silent, cluster.status) : fence && failover(fence, cluster)),
        h(expanded ? "ol.events.all" : "ol.events", { tabindex: 0, "aria-label": "Events, newest first" },
            cluster.events.map(entry).reverse()));
}
