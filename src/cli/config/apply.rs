//! `quorate config apply`: sends a configuration to the local agent, and waits until the cluster has switched to it.

use std::io::{BufRead, IsTerminal};
use std::time::{Duration, Instant};

use super::super::membership::Patience;
use super::super::{ask, service};
use super::preview::affected;
use super::services::approvals;
use super::{
    ConfigCommand, complain, differences, file, load_and_warn, preview, say, version_stands, warn_of_mistakes,
};
use crate::api::Exit;
use crate::api::socket::{self, Failure};
use crate::base::ConfigStamp;
use crate::cluster::Settings;
use crate::config::Cluster;
use crate::config::change::{allowed, take_over};
use crate::config::console::{ITERATIONS, Password, SALT_BYTES};
use crate::config::schema::text;
use crate::config::show::KEY_SET;
use crate::ui::query::SocketQuery;
use crate::ui::words::Count;

/// Chunk size in bytes. A hex-encoded chunk must fit in one request.
const PIECE_BYTES: usize = 100;
const EVERY: Duration = Duration::from_millis(250);
/// A member that lacks the configuration for this long has probably refused it.
const REFUSED_AFTER: Duration = Duration::from_secs(3);
/// A large configuration takes a hundred requests, and one slow answer on a busy machine must not abort them.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);
const TIMEOUT_S: u64 = 60;

impl ConfigCommand {
    pub(super) fn apply(&self) -> Result<Exit, Failure> {
        let [path] = self.files(&["--socket", "--dry-run", "--yes", "--timeout"])?;
        let loaded = load_and_warn(path)?;
        let cluster = &loaded.cluster;
        let blob = file::encode(path, cluster)?;
        let votes = Count(cluster.expected_votes() as usize, "vote");
        let nodes = Count(cluster.nodes.len(), "node");
        say(format_args!("{}: version {}, {nodes}, {votes} expected", path.display(), cluster.version));
        warn_of_mistakes(&loaded);
        let (mut services, mut lines) = (Vec::new(), String::new());
        match self.running(cluster) {
            Ok(running) => {
                if let Some(why) = version_stands(&running, cluster, true) {
                    return Err((Exit::Config, format!("{}: {why}", path.display())));
                }
                tell_differences(&running, cluster);
                let present = if running.services.is_empty() { String::new() } else { self.fetch("services json")? };
                preview(&running, cluster, &present).iter().for_each(say);
                services.extend(affected(&running, cluster, &present).map(|(name, _)| name));
                lines = approvals(&running, cluster);
                tell_removed(&running, cluster);
                if running.previous_key.is_some() && running.previous_key != cluster.previous_key {
                    complain(
                        "Dropping the previous key locks out every node that boots from an image with that key, \
                         including nodes that are off now. Give all nodes new images first.",
                    );
                }
                if self.dry_run {
                    return dry_run(&running, cluster, &lines);
                }
            }
            Err((Exit::Config, why)) if !self.dry_run => complain(format_args!("Cannot show the differences: {why}")),
            Err(failure) => return Err(failure),
        }
        if !self.yes && !confirmed() {
            say("Nothing was done.");
            return Ok(Exit::No);
        }
        self.hand_over(&blob)?;
        match self.follow(Settings::from_cluster(cluster).stamp(), &lines)? {
            Exit::Ok => self.follow_services(&services),
            exit => Ok(exit),
        }
    }

    pub(super) fn diff_running(&self) -> Result<Exit, Failure> {
        let [path] = self.files(&["--running", "--socket"])?;
        let loaded = load_and_warn(path)?;
        let differs = tell_differences(&*self.running(&loaded.cluster)?, &loaded.cluster);
        Ok(if differs { Exit::No } else { Exit::Ok })
    }

    /// Waits until each of these services runs or has failed.
    fn follow_services(&self, names: &[String]) -> Result<Exit, Failure> {
        let patience = Patience::new("quorate config", self.timeout.unwrap_or(service::DONE_WITHIN_S));
        let mut failure: Option<Failure> = None;
        for name in names {
            match service::wait(&SocketQuery::Settled(name), self.socket.as_deref(), &patience) {
                Ok(text) => say(text.trim_end()),
                // One service can hold up several others.
                Err(new) if failure.as_ref() == Some(&new) => {}
                Err(new) => complain(&failure.insert(new).1),
            }
        }
        let why = "the configuration is active, but not all services run as it says. To correct it or to go back, \
                   apply one with a higher version.";
        failure.map_or(Ok(Exit::Ok), |(exit, _)| Err((exit, why.into())))
    }

    pub(super) fn status(&self) -> Result<Exit, Failure> {
        let [] = self.files(&["--socket", "--json"])?;
        let request = if self.json { "config status json" } else { "config status" };
        Ok(ask::ask(self.socket.as_deref(), request, false))
    }

    fn fetch(&self, request: &str) -> Result<String, Failure> {
        match socket::fetch_within(self.socket.as_deref(), request, ANSWER_WITHIN)? {
            // `config status` answers `No` while another configuration is staged.
            (Exit::Ok | Exit::No, text) => Ok(text),
            (exit, why) => Err((exit, why.trim_end().to_owned())),
        }
    }

    /// The agent's configuration. The agent does not show its secrets, but the id of its signing key and the digest
    /// reveal whether its keys are among those of the new file.
    fn running(&self, next: &Cluster) -> Result<Box<Cluster>, Failure> {
        let shown = self.fetch("config show")?;
        let status = self.fetch("config status")?;
        let in_use = status.lines().next().unwrap_or_default();
        let running = text::cluster(&filled(&shown, next));
        let mut running =
            Box::new(running.map_err(|error| (Exit::Config, format!("the agent's configuration: {error}")))?);
        let mut key_check = 0;
        if let Some(qdisk) = &mut running.qdisk {
            let shown = self.fetch("qdisk")?;
            let id = shown.lines().find_map(|line| line.strip_prefix("Key id: ")?.parse().ok());
            key_check = id.ok_or((Exit::Config, "the agent runs a different version".to_owned()))?;
            let is_same = Settings::from_cluster(next).qdisk.is_some_and(|next| next.key_check == key_check);
            if let Some(next) = next.qdisk.as_ref().filter(|_| is_same) {
                qdisk.signing_key = next.signing_key;
            }
        }
        for key in [next.key, next.previous_key.unwrap_or(ANY), ANY] {
            running.key = key;
            let mut settings = Settings::from_cluster(&running);
            settings.qdisk.iter_mut().for_each(|qdisk| qdisk.key_check = key_check);
            if in_use.contains(&settings.stamp().to_string()) {
                break;
            }
        }
        // The previous key cannot be inferred. Assume it is unchanged, unless the new file rotates the current key into
        // its place.
        if running.previous_key.is_some() && next.previous_key.is_some_and(|key| key != running.key) {
            running.previous_key = next.previous_key;
        }
        Ok(running)
    }

    fn tell(&self, request: SocketQuery<'_>) -> Result<(), Failure> {
        match socket::fetch_within(self.socket.as_deref(), request, ANSWER_WITHIN)? {
            (Exit::Ok, _) => Ok(()),
            (exit, why) => Err((exit, format!("refused: {}", why.trim_end()))),
        }
    }

    fn hand_over(&self, blob: &[u8]) -> Result<(), Failure> {
        for (number, piece) in blob.chunks(PIECE_BYTES).enumerate() {
            let hex: String = piece.iter().map(|byte| format!("{byte:02x}")).collect();
            self.tell(SocketQuery::ConfigPut(number * PIECE_BYTES, &hex))?;
        }
        self.tell(SocketQuery::ConfigApply)
    }

    /// Reports the progress until the configuration is active here. `approvals`: the lines that it may need in
    /// each node's list of allowed resources.
    fn follow(&self, config: ConfigStamp, approvals: &str) -> Result<Exit, Failure> {
        let until = Instant::now() + Duration::from_secs(self.timeout.unwrap_or(TIMEOUT_S));
        let mut hint_at = (!approvals.is_empty()).then(|| until.min(Instant::now() + REFUSED_AFTER));
        let mut told = String::new();
        loop {
            let (exit, text) = match socket::fetch(self.socket.as_deref(), SocketQuery::IsActive(config)) {
                // The agent may be briefly starved of CPU.
                Err((Exit::Timeout, why)) => (Exit::No, format!("{why}\n")),
                answer => answer?,
            };
            if text != told {
                text.lines().filter(|line| !told.contains(*line)).for_each(say);
                told = text;
            }
            match exit {
                Exit::Ok => return Ok(Exit::Ok),
                Exit::No => {}
                // The configuration is active, and the answer names the failed heuristics.
                Exit::Device => return Ok(Exit::No),
                exit => return Err((exit, format!("configuration {config} was replaced by another one"))),
            }
            let now = Instant::now();
            if told.contains("still missing") && hint_at.take_if(|at| now >= *at).is_some() {
                complain(format_args!(
                    "They have probably refused it; `quorate config status` there shows why. Every node needs these \
                     lines in /etc/quorate/allowed:{approvals}"
                ));
            }
            if now >= until {
                complain(
                    "Gave up waiting. The agents continue: the configuration comes into force as soon as all members have it. If one \
                     refuses it, `quorate config status` on that node shows why.",
                );
                return Ok(Exit::Timeout);
            }
            std::thread::sleep(EVERY);
        }
    }
}

/// Refuses a change that no running cluster can make, and lists the lines that the nodes must allow.
fn dry_run(running: &Cluster, next: &Cluster, approvals: &str) -> Result<Exit, Failure> {
    if let Some(node) = next.nodes.first() {
        allowed(running, next, node.id).map_err(|why| (Exit::No, why.to_string()))?;
    }
    if !approvals.is_empty() {
        say(format_args!("Every node needs these lines in /etc/quorate/allowed:{approvals}"));
    }
    Ok(Exit::Ok)
}

/// Placeholder for an unknown secret.
const ANY: [u8; 32] = [1; 32];

/// Fills in placeholders for the secrets that the agent omits, only so that its configuration can be compared with `next`.
fn filled(shown: &str, next: &Cluster) -> String {
    let password = next.console.login.as_ref().map(|login| login.password.clone());
    let password = password.unwrap_or(Password { iterations: *ITERATIONS.start(), salt: [0; SALT_BYTES], hash: ANY });
    let mut text = String::new();
    for line in shown.lines() {
        let secret = match line.split_once(" = ").map_or("", |(key, _)| key) {
            "key" => "01".repeat(32),
            "previous_key" => "02".repeat(32),
            "signing_key" => "03".repeat(32),
            "password" => password.to_string(),
            _ => String::new(),
        };
        text += &line.replacen(KEY_SET, &secret, 1);
        text.push('\n');
    }
    text
}

/// Prints the differences: first those that take effect at once, then those that each node reads at its next boot.
/// Returns whether there are any.
fn tell_differences(running: &Cluster, next: &Cluster) -> bool {
    let mut soon = running.clone();
    take_over(&mut soon, next);
    let (now, later) = (differences(running, &soon), differences(&soon, next));
    if now.is_empty() && later.is_empty() {
        say("No differences from the running configuration.");
        return false;
    }
    for (what, lines) in
        [("Differs from the running configuration:", now), ("Takes effect at each node's next boot:", later)]
    {
        if !lines.is_empty() {
            say(what);
            lines.iter().for_each(say);
        }
    }
    true
}

/// Warns of removed nodes that cannot learn of their removal. Nodes learn of it from a member or from the quorum disk.
fn tell_removed(running: &Cluster, next: &Cluster) {
    let removed: Vec<&str> =
        running.nodes.iter().filter(|node| next.node(node.id).is_none()).map(|node| node.name.as_str()).collect();
    if !removed.is_empty() && next.qdisk.is_none() {
        complain(format_args!(
            "Delete the images of {} before these machines start again: without a quorum disk, and without contact \
             with a member, they form a cluster with the old configuration.",
            removed.join(", ")
        ));
    }
}

/// Whether the operator typed `yes`.
fn confirmed() -> bool {
    if !std::io::stdin().is_terminal() {
        complain("No terminal to confirm on; use --yes.");
        return false;
    }
    say("The running cluster switches to this configuration, and no node restarts. Type `yes`:");
    let mut line = String::new();
    std::io::stdin().lock().read_line(&mut line).is_ok() && line.trim() == "yes"
}
