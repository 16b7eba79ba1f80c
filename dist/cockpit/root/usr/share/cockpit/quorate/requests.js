// Operator requests: fence, leave, drain, and those about services.

import { EXIT, READ, must, query, quorate } from "./command.js";
import { Dialog } from "./dialog.js";
import { fill, h, patch } from "./dom.js";
import { POLL_MS } from "./refresh.js";
import { capital, field, hint, message, notice, paragraph, prose, select } from "./widgets.js";

/** The agent has no words for the commands that do not ask. */
const HARMLESS = {
    start: "The cluster clears the service's failures, and starts the service on the best node.",
    freeze: "The service is not checked, started, stopped or failed over until it is thawed, even if its node fails.",
    thaw: "The cluster checks the service again, and fails it over if necessary.",
    undrain: "The node may run services again.",
};

/** For a request about a node, the sentence about each service that the agent's words leave out. */
const EFFECTS = {
    undrain({ name, owner, enabled, frozen, failback, moved_to, obstacles }, node) {
        const isKeptOff = obstacles.some(({ kind, nodes }) => kind === "drained" && nodes.includes(node.id));
        if (!isKeptOff || !enabled || frozen || owner === node.name) return null;
        if (!owner) return `Service ${name} is down, and may start on ${node.name}.`;
        return failback && !moved_to && `Service ${name} has failback: if it prefers ${node.name} to ${owner}, `
            + "it moves there, which interrupts its clients.";
    },
    fence({ name, owner, enabled, frozen, next }, node) {
        if (owner !== node.name || !enabled) return null;
        if (frozen) return `Service ${name} is frozen, and will STAY DOWN until it is thawed.`;
        if (!next) return `Service ${name} will STAY DOWN: no other node can run it.`;
        return `Service ${name} is down until the fence is complete, and then starts on ${next}.`;
    },
};

/** Resolves to a list of paragraphs. Throws if the agent would refuse. */
async function consequences(verb, words, node) {
    const told = await must(quorate([...words, "--dry-run"], READ));
    const { services = [] } = EFFECTS[verb] ? await query("services") : {};
    const { mounts = [] } = verb === "fence" ? await query("status") : {};
    return [
        HARMLESS[verb] ?? told.trim(),
        ...services.map(service => EFFECTS[verb](service, node)),
        ...mounts.filter(mount => mount.mounted_on?.includes(node.id))
            .map(mount => `${mount.directory} may be blocked on all nodes until the fence is complete.`),
    ].filter(Boolean);
}

/** The age of a silence grows, and is no news. */
const gist = paragraphs => paragraphs.join(" ").replace(/\s+/g, " ").replace(/( [\d.]+ (ms|s|min|h|d)\b)+/g, "");

async function send(words, log) {
    const output = h("pre");
    log.append(h("pre", `# quorate ${words.join(" ")}`), output);
    let said = "";
    const onOutput = text => fill(output, prose(said += text));
    const { code, error } = await quorate([...words, "--yes"], { onOutput });
    if (code === EXIT.ok) return notice("good", "Done");
    output.remove();
    throw new Error([said.trim(), (!said || code === null) && error].filter(Boolean).join("\n"));
}

/** Shows the consequences, keeps them current, and sends the request only if the user has seen the latest. */
async function preview(dialog, verb, words, node) {
    let shown = await consequences(verb, words, node);
    const [news, body] = [h("div"), h("div.body", shown.map(paragraph))];
    async function update() {
        const now = await consequences(verb, words, node).catch(error => [error.message]);
        if (gist(now) !== gist(shown)) patch(news, notice("warn", "The consequences have changed"));
        shown = now;
        patch(body, shown.map(paragraph));
    }
    let isSent = false;
    const timer = setInterval(() => isSent || !dialog.isOpen ? clearInterval(timer) : update(), POLL_MS);
    dialog.ask([news, body], capital(verb), async again => {
        const agreed = gist(shown);
        await update();
        if (gist(shown) !== agreed) return again();
        isSent = true;
        await dialog.work(log => send(words, log));
    }, { danger: !HARMLESS[verb] });
}

export function request(verb, subject, words, node) {
    const dialog = new Dialog(`${capital(verb)} ${subject}?`);
    dialog.begin(() => preview(dialog, verb, words, node));
}

export function move(service, nodes) {
    const dialog = new Dialog(`Move ${service.name}?`);
    const words = target => ["service", "move", service.name, target];
    dialog.begin(async () => {
        const others = nodes.filter(node => node.member && node.name !== service.owner);
        const answers = await Promise.all(others.map(async ({ name }) =>
            ({ name, ...await quorate([...words(name), "--dry-run"], READ) })));
        const willing = answers.filter(({ code }) => code === EXIT.ok);
        const refusals = new Set(answers.filter(({ code }) => code !== EXIT.ok)
            .map(({ error }) => error.replace(/^.*?Nothing was done:\s+/s, "")));
        if (!willing.length) {
            return dialog.tell(notice("bad", "No other node can take the service", [...refusals].map(message)));
        }
        const target = select(willing.map(({ name }) => [name, name]), service.next);
        dialog.ask([field("To node", target), [...refusals].map(hint)], "Next",
            () => preview(dialog, "move", words(target.value)));
    });
}
