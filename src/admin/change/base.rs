//! The configuration that a change builds on: the active one, or in a stopped cluster the newest installed one.

use std::path::Path;
use std::time::{Duration, Instant};

use smol::block_on;

use super::texts::{self, Parcel, TEXTS};
use super::{dropped, running};
use crate::admin::machines::login::logins;
use crate::admin::machines::remote::{Login, Machine};
use crate::admin::machines::survey::Survey;
use crate::admin::prepare::goal::Goal;
use crate::admin::text::file;
use crate::admin::text::rebase::rebase;
use crate::admin::text::source::{SOURCE, Source};
use crate::admin::voice::remark;
use crate::api::report::{ConfigStatus, Gate, Nodes};
use crate::api::{Client, Exit, Failure, Reply, State};
use crate::config::schema::text;
use crate::config::{Cluster, Node, Revision, blob};
use crate::ui::input::query::SocketQuery;

/// One slow answer on a busy machine must not end a change.
pub const ANSWER_WITHIN: Duration = Duration::from_secs(30);
/// The time that a change under way gets, before it counts as pending.
const SETTLES_WITHIN: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(50);

/// A configuration in both forms.
#[derive(Clone)]
pub struct Base {
    /// Names `compiled`.
    pub revision: Revision,
    /// The settings.
    pub cluster: Box<Cluster>,
    /// The settings as bytes.
    pub compiled: Vec<u8>,
    /// The settings with the administrator's comments.
    pub text: String,
}

impl Base {
    /// Pairs settings with their text.
    pub fn new(cluster: Box<Cluster>, text: String) -> Result<Base, Failure> {
        let compiled = file::encode(Path::new(SOURCE), &cluster)?;
        Ok(Base { revision: Revision::of(cluster.version, &compiled), cluster, compiled, text })
    }

    /// The base as this machine knows it. `hint` is a text that may have secrets which the machine lacks.
    pub(crate) fn of_this_machine(hint: Option<&str>) -> Result<Base, Failure> {
        let cluster = own_settings(hint)?;
        let mut base = Base::new(cluster, String::new())?;
        base.text = texts::read(base.revision).unwrap_or_else(|| rebase(&nearest_text(&base.cluster), &base.cluster));
        Ok(base)
    }

    /// The base of the cluster with this name, from the machine that knows most. `None` before its first installation.
    pub(crate) fn of_machines(
        machines: &[Survey],
        links: &[Machine],
        name: &str,
        hint: Option<&str>,
    ) -> Result<Option<Base>, Failure> {
        let is_running = machines.iter().any(|machine| machine.has("member"));
        let counts = |machine: &&Survey| machine.has("member") || !is_running;
        let known = machines.iter().filter(counts).filter_map(|machine| revision_of(machine, name));
        let Some(newest) = known.map(|(version, _)| version).max() else { return Ok(None) };
        let has_text = |machine| revision_of(machine, name).is_some_and(|(_, it)| machine.has(&format!("text {it}")));
        let mut sources: Vec<_> = machines.iter().zip(links).collect();
        sources.retain(|(machine, _)| revision_of(machine, name).is_some_and(|(version, _)| version == newest));
        sources.sort_by_key(|(machine, _)| (!counts(machine), !has_text(machine)));
        let mut failure = None;
        for (machine, link) in sources {
            match if machine.host.is_empty() { Base::of_this_machine(hint) } else { Base::fetch(link) } {
                Ok(base) => return Ok(Some(base)),
                Err((exit, why)) => _ = failure.get_or_insert((exit, format!("{}: {why}", machine.name()))),
            }
        }
        failure.map_or(Ok(None), Err)
    }

    fn fetch(link: &Machine) -> Result<Base, Failure> {
        let answer = block_on(link.run("quorate child get-config", ANSWER_WITHIN.as_secs() * 2));
        let parcel = Parcel::from_json(&answer.map_err(|why| (Exit::Config, why))?)?;
        Base::new(parcel.cluster()?, parcel.text)
    }

    /// Takes the text from another member if this machine has missed the change, and with it new comments and notes.
    pub(crate) fn fetch_missing_text(&mut self) {
        let is_installed = texts::installed().is_some_and(|(installed, _)| installed == self.revision);
        if is_installed || texts::stored().is_empty() || texts::read(self.revision).is_some() {
            return;
        }
        let Ok(nodes) = Client::new(None).report::<Nodes>() else { return };
        let is_other_member = |node: &&Node| nodes.machines().any(|it| node.name == *it.name && it.member && !it.local);
        let (source, script) = (Source(self.text.clone()), format!("cat {TEXTS}/{}.toml", self.revision));
        let ask = |login: Login| block_on(Machine::connect(login).ok()?.run(&script, ANSWER_WITHIN.as_secs())).ok();
        let hosts = logins(&source, self.cluster.nodes.iter().filter(is_other_member));
        if let Some(text) = hosts.into_iter().flatten().find_map(ask) {
            // Without the copy, the next call only asks again.
            _ = texts::store(self.revision, &text);
            self.text = text;
        }
    }

    /// The goal of installing it.
    pub(crate) fn goal(&self, machines: &[Survey]) -> Goal {
        let (source, dropped) = (Source(self.text.clone()), dropped::known(machines, &self.cluster));
        Goal { source, cluster: Some(self.cluster.clone()), dropped, ..Goal::default() }
    }

    /// The answer to [`Base::fetch`].
    pub(crate) fn parcel(self) -> Parcel {
        Parcel { text: self.text, compiled: self.compiled, ..Parcel::default() }
    }
}

/// Waits a moment for the end of a change that is under way.
pub fn await_quiet(agent: Client<'_>) -> Result<ConfigStatus, Failure> {
    let (started, mut has_said) = (Instant::now(), false);
    loop {
        let status: ConfigStatus = agent.report()?;
        let Some(staged) = status.staged else { return Ok(status) };
        if started.elapsed() >= SETTLES_WITHIN {
            return Ok(status);
        }
        if !has_said && started.elapsed() > Duration::from_secs(2) {
            remark(format_args!("Waiting for version {}, which the cluster is agreeing on.", staged.version));
            has_said = true;
        }
        std::thread::sleep(POLL);
    }
}

/// Whether the agent runs exactly these bytes.
pub fn is_active(agent: Client<'_>, compiled: &[u8]) -> Result<bool, Failure> {
    let equals: Reply = agent.query(SocketQuery::ConfigEquals(blob::fingerprint(compiled)))?;
    Ok(equals.state == State::Done)
}

/// The version that a machine has of this cluster, and its revision if the machine tells it.
fn revision_of(machine: &Survey, name: &str) -> Option<(u32, String)> {
    let installed = machine.installed().filter(|installed| installed.name == name);
    let installed = installed.map(|it| (it.version, Revision::of(it.version, &machine.config).to_string()));
    let running = machine.running().filter(|running| running.cluster == name);
    let running = running.map(|running| (running.active.version, running.revision.unwrap_or_default()));
    if machine.has("member") { running } else { running.max(installed) }
}

fn own_settings(hint: Option<&str>) -> Result<Box<Cluster>, Failure> {
    let agent = Client::new(None).within(ANSWER_WITHIN);
    let installed = texts::installed().map(|(_, cluster)| cluster);
    loop {
        let version = match (agent.report::<ConfigStatus>(), &installed) {
            (Ok(status), _) => status.active.version,
            (Err((Exit::NoAgent, _)), Some(installed)) => return Ok(installed.clone()),
            (Err((Exit::NoAgent, _)), None) => return Err((Exit::Config, "This machine is in no cluster.".into())),
            (Err(failure), _) => return Err(failure),
        };
        if let Some(installed) = &installed {
            let is_ahead = installed.version > version && agent.report::<Gate>()?.gate_open.is_none();
            if is_ahead || is_active(agent, &file::encode(Path::new(SOURCE), installed)?)? {
                return Ok(installed.clone());
            }
        }
        // The agent never tells its secrets, so they have to come from a file.
        let stored = texts::stored().into_iter().rev().filter_map(texts::read);
        let texts = stored.chain(hint.map(String::from)).chain(file::read_text(SOURCE));
        for known in texts.filter_map(|text| text::cluster(&text).ok()).map(Box::new).chain(installed.clone()) {
            let cluster = running::fetch(agent, Some(&known))?;
            if is_active(agent, &file::encode(Path::new(SOURCE), &cluster)?)? {
                return Ok(cluster);
            }
        }
        if agent.report::<ConfigStatus>()?.active.version == version {
            let why = format!(
                "No file of this machine has all the secrets and settings of version {version}. Copy the file that was \
                 applied to {SOURCE}, and run `quorate setup`."
            );
            return Err((Exit::Config, why));
        }
    }
}

/// The text whose comments suit settings that have no text here.
fn nearest_text(cluster: &Cluster) -> String {
    let draft = file::read_text(SOURCE).unwrap_or_default();
    // It was compiled by hand, or by a release that kept no texts.
    if Source(draft.clone()).cluster().is_ok_and(|written| Cluster { version: cluster.version, ..*written } == *cluster)
    {
        return draft;
    }
    let older = texts::stored().into_iter().rfind(|revision| revision.version < cluster.version);
    older.and_then(texts::read).unwrap_or(draft)
}
