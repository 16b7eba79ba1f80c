// Runs a command that has a plan, such as `quorate setup --json`, and shows the plan and its progress.

import { EXIT, quorate } from "./command.js";
import { fill, h } from "./dom.js";
import { Refusal, blame, reword } from "./mistakes.js";
import { hide } from "./secrets.js";
import { capital, hint, notice, paragraph, prose, state } from "./widgets.js";

/**
 * @typedef {import("./dialog.js").Dialog} Dialog
 * @typedef {{ type: string, text: string, [member: string]: any }} Report a line of the command's output
 * @typedef {{ ok: boolean, code: number | null, all: (type: string) => Report[], failure: Refusal }} Result
 * @typedef {{ above?: unknown, back?: () => void, danger?: boolean }} Look `above` precedes the plan.
 * @typedef {object} Job
 * @property {string[]} command
 * @property {string[]} [words] the arguments that follow all options of this module
 * @property {string} [input]
 * @property {import("./mistakes.js").Suspect[]} [fields] those from which the arguments come
 * @property {(result: Result) => Promise<Error>} [explain] words a failure that comes after the user's consent
 * @property {() => Promise<Element | false>} [leftToDo] a notice in place of "Done"
 */

/**
 * @param {string} line
 * @returns {Report}
 */
function parse(line) {
    try {
        const report = JSON.parse(line);
        return { ...report, text: hide(report.text) };
    } catch {
        return { type: "other", text: hide(line) };
    }
}

/**
 * @param {Job} job
 * @param {"--dry-run" | "--yes"} consent
 * @param {(report: Report) => void} [onReport]
 * @returns {Promise<Result>}
 */
async function run({ command, words = [], input }, consent, onReport) {
    const reports = /** @type {Report[]} */ ([]);
    let partial = "";
    const onOutput = (/** @type {string} */ text) => {
        const lines = (partial + text).split("\n");
        partial = lines.pop() ?? "";
        for (const report of lines.map(parse)) {
            reports.push(report);
            onReport?.(report);
        }
    };
    const { code, error } = await quorate([...command, "--json", consent, ...words], { input, onOutput });
    const all = (/** @type {string} */ type) => reports.filter(report => report.type === type);
    const problems = all("problem").filter(problem => problem.fatal).map(problem => problem.text);
    const complaint = all("other").map(line => line.text).filter(line => !line.includes("--help")).join("\n").trim();
    const reasons = [...problems, complaint].filter(Boolean);
    if (!problems.length) reasons.push(...all("done").map(done => done.text));
    if (!all("done").length && !complaint) reasons.push(`The command has ended early. ${error}`);
    return { ok: code === EXIT.ok, code, all, failure: new Refusal(reasons) };
}

/** @param {Job} job */
export const dryRun = job => run(job, "--dry-run");

/**
 * @param {Result} result
 * @param {Job} job
 */
const warnings = ({ all }, { fields = [] }) => all("problem").map(problem => paragraph(reword(problem.text, fields)));

/**
 * The changed settings, and their effect on the services.
 * @param {Result} result
 */
export const changes = ({ all }) => all("change").length > 0
    && h("ul.changes", { "aria-label": "Changes" }, all("change").map(line => h("li", prose(line.text))));

/**
 * @param {Result} found
 * @param {Job} job
 */
function plan(found, job) {
    const [steps, downtime] = [found.all("plan"), found.all("downtime")];
    const scripts = steps.filter(step => step.command).map(step => `# Step ${step.step}\n${step.command}\n\n`);
    const file = !job.input && found.all("done")[0]?.configuration;
    return [
        changes(found),
        found.all("problem").length > 0 && notice("warn", "Warning", warnings(found, job)),
        downtime.length > 0 && notice("warn", "Downtime", downtime.map(it => paragraph(it.text))),
        h("ol.plan", steps.map(step =>
            h("li", prose(capital(step.text)), step.machines && hint(`On ${step.machines.join(", ")}`)))),
        scripts.length > 0 && h("details", h("summary", "Commands"), h("pre.output", scripts)),
        file && h("details", h("summary", "cluster.toml"), h("pre.output", file)),
    ];
}

/**
 * All that the user agrees to. Routine steps only pass a configuration on to the machines.
 * @param {Result} result
 */
function essence({ all }) {
    const reports = [...all("change"), ...all("downtime"), ...all("plan").filter(step => !step.routine)];
    return JSON.stringify(reports.map(report => [report.text, report.machines]));
}

/**
 * @param {Job} job
 * @param {Result} result
 */
const failureOf = async (job, result) =>
    await job.explain?.(result) ?? new Refusal(result.failure.reasons.map(it => reword(it, job.fields ?? [])));

/**
 * Carries out the plan, with a line in `log` for each step. Returns a notice, or throws.
 * @param {Job} job
 * @param {Element} log
 */
async function carryOut(job, log) {
    const lines = /** @type {Element[]} */ ([]);
    const result = await run(job, "--yes", report => {
        if (report.type === "progress") log.append(h("p.hint", prose(report.text)));
        if (report.type !== "step") return;
        lines[report.step] ??= log.appendChild(h("p"));
        const tone = report.state === "done" ? "good" : report.state === "failed" ? "bad" : "idle";
        fill(lines[report.step], state(tone, `${capital(report.state)}: ${report.text}`));
    });
    if (!result.ok) throw await failureOf(job, result);
    const doubts = warnings(result, job);
    const leftToDo = await job.leftToDo?.();
    if (leftToDo) return [leftToDo, doubts.length > 0 && notice("warn", "Warning", doubts)];
    const closing = paragraph(result.all("done")[0].text);
    return doubts.length ? notice("warn", "Finished with warnings", closing, doubts) : notice("good", "Done", closing);
}

/**
 * Shows the plan that a dry run has `found`, and carries it out if the user agrees and it is still the same.
 * @param {Dialog} dialog
 * @param {Job} job
 * @param {Result} found
 * @param {string} label
 * @param {Look} look
 * @param {boolean} hasChanged
 */
export function present(dialog, job, found, label, look, hasChanged = false) {
    if (!found.all("plan").length) {
        const words = paragraph(found.all("done")[0].text);
        return dialog.tell(notice("idle", "Nothing to do", words, warnings(found, job)), look.back);
    }
    const news = hasChanged && notice("warn", "The plan has changed", paragraph("Nothing was done. Read it again."));
    dialog.ask([news, look.above, plan(found, job)], label, async () => {
        const now = await dryRun(job);
        if (!now.ok) throw await failureOf(job, now);
        if (essence(now) !== essence(found)) return present(dialog, job, now, label, look, true);
        await dialog.work((/** @type {Element} */ log) => carryOut(job, log), look.back);
    }, look);
}

/**
 * Makes the plan and presents it. A refusal is thrown, for the form that has led here.
 * @param {Dialog} dialog
 * @param {Job} job
 * @param {string} label
 * @param {Look} look
 */
export async function offer(dialog, job, label, look = {}) {
    const found = await dryRun(job);
    if (!found.ok) throw blame(found.failure, job.fields ?? []);
    present(dialog, job, found, label, look);
}
