// Runs commands on the machine, always as argument vectors. Exit codes are those of docs/reference/configuration.md.

export const EXIT = { ok: 0, no: 1, noAgent: 3, permission: 4, config: 5 };

/** A command that only reads counts as hung after this time. The agent's own limit is shorter. */
export const READ = { timeoutMs: 8000 };

/**
 * Resolves to the exit `code` (null if there is none), standard output as `out`, and standard error as `error`.
 * With `onOutput`, both streams go to that function as they arrive.
 */
export function run(argv, { input, timeoutMs, onOutput } = {}) {
    return new Promise(resolve => {
        const process = cockpit.spawn(argv, { superuser: "try", err: onOutput ? "out" : "message" });
        let out = "";
        const end = (code, error) => {
            clearTimeout(timer);
            resolve({ code, out, error });
        };
        const timer = timeoutMs && setTimeout(() => {
            end(null, `\`${argv.join(" ")}\` has not answered for ${timeoutMs / 1000} s.`);
            process.close("timeout");
        }, timeoutMs);
        process.stream(text => {
            out += text;
            onOutput?.(text);
        });
        process.input(input);
        process.then(() => end(EXIT.ok, ""), failure => end(failure.exit_status ?? null, explain(argv, failure)));
    });
}

/** If standard error is empty or went elsewhere, Cockpit's message is only "quorate exited with code 1". */
function explain(argv, { problem, message, exit_status, exit_signal }) {
    if (problem) return `${argv[0]}: ${message}`;
    if (message && !message.startsWith(`${argv[0]} exited`) && !message.startsWith(`${argv[0]} killed`)) return message;
    const how = exit_signal ? `was killed by signal ${exit_signal}` : `has failed with exit code ${exit_status}`;
    return `\`${argv.join(" ")}\` ${how}, and gave no reason. \`journalctl -u quorate\` may have one.`;
}

export const quorate = (words, options) => run(["quorate", ...words], options);

/** Returns the output of a command, or throws its message. */
export async function must(running) {
    const { code, out, error } = await running;
    if (code !== EXIT.ok) throw Object.assign(new Error(error), { code });
    return out;
}

/** The object that `quorate WORDS --json` prints. Exit code 1 is an answer too, for example "no quorum". */
export async function query(...words) {
    const { code, out, error } = await quorate([...words, "--json"], READ);
    if (code !== EXIT.ok && (code !== EXIT.no || !out)) throw Object.assign(new Error(error), { code });
    const answer = JSON.parse(out);
    if (answer.schema !== 1) throw new Error("The agent is newer than this web UI. Upgrade cockpit-quorate.");
    return answer;
}
