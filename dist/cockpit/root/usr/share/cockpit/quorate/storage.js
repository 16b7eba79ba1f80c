// The cards about disks and file systems.

import { h } from "./dom.js";
import { growFileSystem, repair } from "./setup.js";
import { button, capital, card, facts, hint, rowButton, state, table } from "./widgets.js";

const item = (name, status, ...details) => h("div.item", h("div.spread", h("h3", name), status), details);

export function quorumDisk({ qdisk, heuristics, status }) {
    if (!qdisk) return card("Quorum disk", null, hint("None. Quorum needs a majority of the nodes' votes."));
    const online = qdisk.counted ? state("good", "Online") : state("warn", "Not counted");
    const score = heuristics.length ? `${qdisk.score} of ${qdisk.full_score}, ${qdisk.min_score} needed`
        : "No heuristics";
    return card("Quorum disk", null,
        item(qdisk.device, qdisk.usable ? online : state("bad", "Not usable"), hint(status.qdisk_trouble),
            facts({ Votes: qdisk.votes, Score: score })),
        heuristics.map(test => item(`${test.kind} ${test.target}`,
            state({ up: "good", down: "bad" }[test.state] ?? "idle", capital(test.state)),
            !test.good && hint(test.result))));
}

function diskState(disk, reservation) {
    if (disk.hung) return state("bad", "Hung");
    if (!disk.usable) return state("bad", "Not usable");
    if (!reservation) return state("warn", "Not reserved");
    return disk.registered ? state("good", "Reserved") : state("warn", "Not registered");
}

export function reservations({ keys, reservation, status, name }) {
    const owner = (node, key) => node ? name(node) : `foreign reservation key ${key}`;
    const disks = keys.disks.map((disk, index) => {
        const held = reservation.disks[index]?.reservation;
        return item(disk.name ?? disk.device, diskState(disk, held), hint(disk.refused ?? disk.error), facts({
            Device: disk.device,
            Holder: held ? owner(held.holder, held.key) : "None",
            Keys: disk.keys.map(key => owner(key.node, key.key)).sort().join(", ") || "None",
        }));
    });
    return card("Reservations", null, disks, status.warnings.map(warning => hint(`${capital(warning)}.`)));
}

function mountState(mount) {
    if (mount.blocked) return state("bad", "Blocked");
    return state({ mounted: "good", failed: "bad" }[mount.state] ?? "warn", capital(mount.state));
}

export function fileSystems({ status, name }, admin, active) {
    const row = mount => [
        mount.directory, [mountState(mount), hint(mount.reason)], `${mount.type} on ${mount.device}`,
        mount.mounted_on?.map(name).join(", ") || "Unknown",
        admin && mount.type === "gfs2" && rowButton("Grow", mount.directory, () => growFileSystem(mount.directory)),
    ];
    // A shared volume needs a running cluster, so after a start by reboot it is still missing.
    const planned = !status.mounts.length && /^# setup: gfs2 = (\S+)/m.exec(active?.text ?? "")?.[1];
    if (planned) {
        return card("File systems", button("Continue setup", repair),
            h("p", state("warn", `Setup has not made ${planned} yet.`)));
    }
    return card("File systems", null, table(["Directory", "State", "Device", "Mounted on", "Actions"],
        status.mounts.map(row), "None. The command `quorate fs create` creates a GFS2 file system for all nodes."));
}

export function lockspaces({ lockspaces, name }) {
    const items = lockspaces.map(lockspace => item(`Lockspace ${lockspace.name}`,
        state(lockspace.state === "running" ? "good" : "warn", capital(lockspace.state)),
        hint(lockspace.waiting_for?.text), facts({ Members: lockspace.members.map(name).join(", ") })));
    return card("Lockspaces", null, items.length ? items : hint("None. Each mounted GFS2 file system has one."));
}
