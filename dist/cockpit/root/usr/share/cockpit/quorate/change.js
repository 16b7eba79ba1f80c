// The way of every change: edit the active text, show the differences, and apply the text on top of that revision.

import { readActive } from "./active.js";
import { EXIT, query } from "./command.js";
import { Dialog } from "./dialog.js";
import { h } from "./dom.js";
import { SOURCE, save } from "./file.js";
import { Refusal } from "./mistakes.js";
import { changes, dryRun, present } from "./plan.js";
import { hide, reveal } from "./secrets.js";
import { changedLines, difference } from "./texts.js";
import { notice, paragraph } from "./widgets.js";

const OVERTAKEN = "Somebody else has changed the configuration meanwhile, so your change was not made. "
    + "What you have typed is kept: choose Back, and review it again.";

/**
 * Asks with `body`. `edit` then gets the configuration that is active by now, which need not be the `opened` one, and
 * resolves to the new text. `blame` finds the fields that a refusal is about.
 */
export function change(title, opened, body, edit, blame = refusal => refusal) {
    const dialog = new Dialog(title);
    dialog.ask(body, "Show differences", async back => {
        const active = await readActive();
        const text = hide(await edit(active));
        const lines = await difference(active.text, text);
        if (!lines.length) throw new Error("Nothing differs from the active configuration.");
        const job = applying(text, active);
        const found = await dryRun(job);
        const above = [
            active.revision !== opened.revision && notice("warn", "The configuration has changed meanwhile",
                paragraph(`Your change now builds on version ${active.version}.`)),
            changedLines(lines),
        ];
        const problems = found.all("problem").filter(problem => problem.fatal);
        if (found.ok) {
            present(dialog, job, found, "Apply", { above, back });
        } else if (problems.length && problems.every(problem => problem.needs_outage)) {
            await offerToSave(dialog, text, active, [above, changes(found)], found.failure, back);
        } else if (await isOvertaken(found, active)) {
            throw new Error("Somebody else has just changed the configuration. Choose “Show differences” again.");
        } else {
            throw blame(found.failure);
        }
    });
}

/** A refused text has the same exit code. */
async function isOvertaken({ code }, base) {
    const status = code === EXIT.config && await query("config", "status").catch(() => null);
    return status && status.active.version !== base.version;
}

const applying = (text, base) => ({
    command: ["config", "apply", "-", "--base", base.revision],
    input: reveal(text),
    async explain(result) {
        // A change that was taken back has raised the version too.
        const hasBegun = result.all("step").some(step => step.state === "done");
        if (hasBegun || !await isOvertaken(result, base)) return result.failure;
        return new Refusal([OVERTAKEN, ...result.failure.reasons]);
    },
    async leftToDo() {
        const { restart_due } = await query("config", "status").catch(() => ({}));
        return restart_due && notice("warn", "Active, except for some settings",
            paragraph("They take effect when the agents restart. Close this dialog, and choose “Restart the agents”."));
    },
});

const OUTAGE = "Run `quorate cluster stop`. Then choose “Continue setup” here, and let it reboot the machines.";

async function offerToSave(dialog, text, base, above, refusal, back) {
    const lost = base.draft !== null && await difference(base.text, base.draft);
    dialog.ask([
        notice("warn", "A running cluster cannot make this change", refusal.reasons.map(paragraph),
            paragraph(`Go back and correct it, or save it for an outage. ${OUTAGE}`)),
        above,
        lost && notice("warn", "Saving replaces these earlier edits of cluster.toml", changedLines(lost)),
    ], "Save only", () => dialog.work(async () => {
        await replaceDraft(text, base);
        return notice("warn", "Saved, but not active", paragraph(OUTAGE));
    }, back), { back });
}

/** Saves cluster.toml, unless that file or the active configuration is no longer as the user has `seen` it. */
async function replaceDraft(text, seen) {
    const now = await readActive();
    if (now.revision !== seen.revision) throw new Error("The configuration was changed meanwhile. Nothing was saved.");
    if (now.draft !== seen.draft) throw new Error(`${SOURCE} was changed meanwhile. Nothing was saved.`);
    await save(text);
}

/** Undoes "Save only", or an edit by hand. */
export function discardDraft(active, lines) {
    const dialog = new Dialog("Discard the edits?");
    const about = h("p", `${SOURCE} gets the active configuration. The file with these edits stays as cluster.toml~.`);
    dialog.ask([about, changedLines(lines)], "Discard", () => dialog.work(async () => {
        await replaceDraft(active.text, active);
        return notice("good", "Done");
    }), { danger: true });
}
