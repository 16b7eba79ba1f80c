// The dialogs for commands that have a plan.

import { Dialog } from "./dialog.js";
import { h } from "./dom.js";
import { offer } from "./plan.js";
import { field, input, select } from "./widgets.js";

export const option = (name, { value }) => value.trim() ? [name, value.trim()] : [];

export const startChoice = () =>
    select([["now", "Now"], ["reboot", "By rebooting, one by one"], ["later", "At the next boot"]]);

/** Asks with `body`, and then offers the plan of the job that `job` returns. */
function planned(title, body, label, job, danger) {
    const dialog = new Dialog(title);
    dialog.ask(body, "Show the plan", back => offer(dialog, job(), label, { back, danger }));
}

/** An agent that somebody has stopped must not start as a side effect. */
const setupWithoutStart = words => ({ command: ["setup", "--start", "later"], words });

export function repair() {
    const about = h("p",
        "Setup compares each machine with this node's cluster.toml, and plans the steps that are missing.");
    const start = startChoice();
    planned("Update all machines", [about, field("Start missing agents", start)], "Update",
        () => ({ command: ["setup", "--start", start.value] }));
}

/** The file names the version that it builds on, so setup refuses one that would undo a later change. */
export function applyDraft() {
    const dialog = new Dialog("Apply the file");
    dialog.begin(() => offer(dialog, setupWithoutStart(), "Apply"));
}

export function restartAgents() {
    const dialog = new Dialog("Restart the agents");
    dialog.begin(() => offer(dialog, { command: ["cluster", "restart"] }, "Restart", { danger: true }));
}

export function editPause({ tables, draft }) {
    const title = "Change the tolerated pause";
    if (draft !== null) {
        const why = "Setup would apply the edits in cluster.toml too. Apply or discard those first.";
        return new Dialog(title).tell(h("p", why));
    }
    const pauseMs = tables.timing?.max_pause_ms;
    const seconds = input(pauseMs && Math.ceil(pauseMs / 1000), { type: "number", min: 1, required: true });
    const help = "A machine may be paused this long, as in a live migration. A failover begins only after this time.";
    planned(title, field("Tolerated pause in seconds", seconds, help), "Apply", () => ({
        ...setupWithoutStart(["--max-pause", `${seconds.valueAsNumber}s`]),
        fields: [{ control: seconds, option: "--max-pause", clues: ["max_pause_ms"] }],
    }));
}

export function addNode() {
    const host = input("", { required: true, placeholder: "[user@]host" });
    const help = "Root on this node must reach it with ssh and without a password, and it must see the shared disks.";
    const remount = input("", { type: "checkbox" });
    planned("Add a node", [
        field("Machine", host, help),
        field("Let the other nodes mount again", remount, "Needed only if a GFS2 file system has no spare journal."),
    ], "Add node", () => ({
        command: ["node", "add"],
        words: [...remount.checked ? ["--remount"] : [], "--", host.value.trim()],
        fields: [
            { control: host, clues: [`log in to ${host.value.trim()}`] }, { control: remount, option: "--remount" },
        ],
    }));
}

export function removeNode(name) {
    const machine = select([["on", "Still running"], ["off", "Switched off for good"]], "on");
    planned(`Remove ${name}`, [
        h("p", `The services of ${name} move, it leaves the cluster, and its machine forgets the cluster.`),
        field("Its machine", machine, "A machine that is only paused or cut off is not switched off."),
    ], "Remove node", () => ({
        command: ["node", "remove"],
        words: [...machine.value === "off" ? ["--is-off", name] : [], "--", name],
        fields: [{ control: machine, option: `--is-off ${name}`, advice: "“Switched off for good”" }],
    }), true);
}

export function growFileSystem(directory) {
    const size = input("", { placeholder: "50G" });
    const disk = input("", { placeholder: "data2" });
    planned(`Grow ${directory}`, [
        field("New size", size, "Optional. Without a size, the file system takes all free space."),
        field("Additional disk", disk, "Optional. An empty data disk for its volume group."),
    ], "Grow", () => ({
        command: ["fs", "grow"],
        words: [...option("--size", size), ...option("--disk", disk), "--", directory],
        fields: [
            { control: size, option: "--size", clues: ["cannot shrink"] },
            { control: disk, option: "--disk", clues: [disk.value.trim()] },
        ],
    }));
}
