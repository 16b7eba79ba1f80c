// Creates a cluster. All proposals and checks come from dry runs of `quorate setup`.

import { Dialog } from "./dialog.js";
import { h } from "./dom.js";
import { Refusal, blame, reword } from "./mistakes.js";
import { dryRun, offer } from "./plan.js";
import { option, startChoice } from "./setup.js";
import { field, input, notice, paragraph, select, state, table, words } from "./widgets.js";

const steps = current => h("ol.track", ["Machines", "Network and storage", "Review"].map((name, index) =>
    h(index <= current ? "li.reached" : "li", { "aria-current": index === current && "step" }, name)));

const size = bytes => bytes < 2 ** 30 ? `${Math.round(bytes / 2 ** 20)} MiB` : `${+(bytes / 2 ** 30).toFixed(1)} GiB`;

export function wizard() {
    const dialog = new Dialog("Create a cluster");
    const name = input("", { required: true });
    const hosts = input("", { required: true, placeholder: "node2 node3" });
    const deb = input("", { placeholder: "/root/quorate.deb" });
    dialog.ask([
        steps(0),
        field("Cluster name", name, "It cannot be changed later."),
        field("Other machines", hosts,
            "As [user@]host. Root on this machine must reach them with ssh and without a password."),
        field("Package (optional)", deb, "For machines without quorate. An installed .deb is copied; name an .rpm."),
    ], "Next", async back => {
        const given = ["--name", name.value.trim(), ...option("--package", deb), "--", ...words(hosts.value)];
        const found = await dryRun({ command: ["setup", "--lvm"], words: given });
        const reached = found.all("machine").flatMap(machine => [machine.host, machine.name]);
        const unreached = words(hosts.value).filter(host => !reached.includes(host));
        const refusal = blame(found.failure, [
            { control: name, clues: ["cluster name"] },
            { control: deb, clues: ["--package takes", "not installed"], option: "--package" },
            { control: hosts, clues: [...unreached, "Name the other machines"] },
        ]);
        const hasChoices = found.all("network").length && found.all("disk").some(disk => disk.shared);
        // Other problems may go away with the choices of the next step, which shows them.
        if (!found.ok && refusal.mistakes.length) throw new Refusal([], refusal.mistakes);
        if (!found.ok && !hasChoices) throw refusal;
        storage(dialog, given, found, back);
    });
}

/** The `fields` about the file system, and functions that return their `options` and how a refusal names them. */
function fileSystem() {
    const kind = select([["lvm", "GFS2 on LVM, on all nodes at once"], ["gfs2", "GFS2 without LVM"],
        ["service", "For a service, on one node"], ["", "None"]]);
    const [directory, service] = [input("/storage"), input("web")];
    const fields = [
        field("File system", kind, "With LVM, a file system can later grow onto more disks."),
        field("Mount point", directory), field("Service name", service),
    ];
    kind.onchange = () => {
        directory.required = kind.value !== "";
        service.required = kind.value === "service";
        fields[1].hidden = !directory.required;
        fields[2].hidden = !service.required;
    };
    kind.onchange();
    const options = () => ({
        "lvm": ["--gfs2", directory.value.trim(), "--lvm"],
        "gfs2": ["--gfs2", directory.value.trim()],
        "service": ["--service", `${service.value.trim()}:${directory.value.trim()}`],
        "": ["--no-file-system"],
    })[kind.value];
    const suspects = () => [
        { control: service, clues: ["].name:"] },
        { control: directory, clues: ["mount point", "another directory"] },
        { control: kind, clues: ["lacks the modules"] },
    ];
    return { fields, options, suspects };
}

const diskTable = disks => table(["Disk", "Size", "Model", "State"], disks.map(disk => [
    disk.path, size(disk.bytes), disk.model,
    !disk.shared ? state("idle", "Not shared") : disk.empty ? state("good", "Shared, empty")
        : state("warn", "Shared, has data"),
]));

function storage(dialog, given, { all }, back) {
    const shared = all("disk").filter(disk => disk.shared);
    const disks = [["", "Choose a disk"], ...shared.map(disk => [disk.disk, `${disk.path}, ${size(disk.bytes)}`])];
    const proposed = role => shared.find(disk => disk.role === role || disk.role === "both")?.disk;
    const choices = {
        network: select(all("network").map(({ network }) => [network, network]),
            all("network").find(it => it.chosen)?.network),
        data: select(disks, proposed("data")),
        qdisk: select([...disks, ["none", "None"]], proposed("qdisk")),
        start: startChoice(),
    };
    choices.data.required = choices.qdisk.required = true;
    const { fields, options, suspects } = fileSystem();
    const form = h("div.fields",
        field("Data disk", choices.data, "Failed nodes are fenced from this disk."),
        field("Quorum disk", choices.qdisk, "Lets the last node keep running. May be the data disk."),
        field("Network", choices.network), field("Start", choices.start), fields);
    const allSuspects = () =>
        [...suspects(), ...Object.entries(choices).map(([name, control]) => ({ control, option: `--${name}` }))];
    const problems = all("problem").filter(problem => problem.fatal).map(({ text }) => reword(text, allSuspects()));
    dialog.ask([
        steps(1),
        h("p", state("good", `Reached ${all("machine").map(machine => machine.name).join(", ")}`)),
        problems.length > 0 && notice("warn", "The proposals below do not work yet", problems.map(paragraph)),
        diskTable(all("disk")), form,
    ], "Next", back => {
        const chosen = Object.entries(choices).flatMap(([name, control]) => [`--${name}`, control.value]);
        const above = [steps(2), notice("warn", "Nothing has changed yet. These steps write to the chosen disks.")];
        const job = { command: ["setup", ...chosen, ...options()], words: given, fields: allSuspects() };
        return offer(dialog, job, "Create cluster", { above, back });
    }, { back });
}
