//! A change through the agent of this machine alone: `quorate config apply` without ssh.

use std::cell::Cell;
use std::path::{Path, PathBuf};

use super::apply::{Offer, Review};
use super::base::{self, ANSWER_WITHIN};
use super::version::{self, Claim, Standing};
use super::{format, running, texts};
use crate::admin::text::file::{self, Loaded};
use crate::admin::text::load::{load_and_warn, warn_of_mistakes};
use crate::admin::voice::{self, remark, say};
use crate::api::report::{ConfigStatus, Status};
use crate::api::{Client, Exit, Failure, socket};
use crate::base::ConfigStamp;
use crate::config::{Cluster, Revision};
use crate::ui::messages::Count;

/// Whether `quorate setup` has made this machine a node.
pub fn is_made_by_setup() -> bool {
    Path::new("/etc/quorate/by-setup").exists()
}

/// The options of `quorate config apply`.
#[derive(Default)]
pub struct Apply {
    pub file: PathBuf,
    pub base: Option<Revision>,
    pub dry_run: bool,
    pub force: bool,
    pub running_only: bool,
    pub is_off: Vec<String>,
    pub yes: bool,
    pub timeout: Option<u64>,
    pub socket: Option<String>,
}

impl Apply {
    fn agent(&self) -> Client<'_> {
        Client::new(self.socket.as_deref()).within(ANSWER_WITHIN)
    }

    fn offer<'a>(&'a self, cluster: &'a Cluster, blob: &'a [u8], status: &ConfigStatus) -> Offer<'a> {
        Offer {
            agent: self.agent(),
            path: &self.file,
            cluster,
            blob,
            base: self.base.or(status.revision.as_ref().and_then(|revision| revision.parse().ok())),
            replaces: status.staged.map(|staged| ConfigStamp { version: staged.version, digest: staged.digest }),
            is_off: &self.is_off,
            force: self.force,
            running_only: self.running_only,
            timeout_s: self.timeout,
        }
    }

    /// Has the agent examine the file, without staging it.
    pub fn examine(&self, loaded: &Loaded) -> Result<(), Failure> {
        let status = self.agent().report()?;
        let Some(cluster) = self.next(loaded, &status)? else { return Ok(()) };
        self.offer(&cluster, &file::encode(&self.file, &cluster)?, &status).examine()
    }

    pub fn run(&self) -> Result<Exit, Failure> {
        let path = &self.file;
        let loaded = load_and_warn(path)?;
        let status = base::await_quiet(self.agent())?;
        let Some(cluster) = self.next(&loaded, &status)? else { return self.confirm_active(&loaded, &status) };
        let blob = file::encode(path, &cluster)?;
        let votes = Count(cluster.expected_votes() as usize, "vote");
        let nodes = Count(cluster.nodes.len(), "node");
        say(format_args!("{}: version {}, {nodes}, {votes} expected", path.display(), cluster.version));
        warn_of_mistakes(path, &loaded);
        if let Some(pending) = status.staged {
            remark(format_args!("Version {} is pending. This change takes its place.", pending.version));
        }
        let offer = self.offer(&cluster, &blob, &status);
        let review = offer.review(self.dry_run)?;
        if self.dry_run {
            // This is the proposer's part of the examination by all members.
            if self.running_only {
                offer.examine()?;
            }
            return Ok(Exit::Ok);
        }
        if !self.yes {
            say("The running cluster switches to this configuration, and no node restarts.");
            voice::get().confirm()?;
        }
        self.propose(&offer, review, loaded.text.as_deref())
    }

    fn propose(&self, offer: &Offer<'_>, review: Review, text: Option<&str>) -> Result<Exit, Failure> {
        let Offer { cluster, blob, .. } = *offer;
        let revision = Revision::of(cluster.version, blob);
        let numbered = text.map(|text| format::record(&version::set(text, cluster.version), cluster));
        // A later setup needs its secrets and comments. A full root disk must not prevent an urgent change, though.
        let kept = if self.is_node_of_setup() { numbered.as_deref() } else { None };
        let is_stored = kept.is_some_and(|text| texts::store(revision, text).is_ok());
        // The wait for the services may be interrupted, and the file would then count as stale.
        let in_file = Cell::new(text);
        let result = offer.apply(review, &|| {
            in_file.set(numbered.as_deref());
            if let Some((old, new)) = text.zip(numbered.as_deref()) {
                self.write_back(old, new, cluster.version);
            }
            if self.is_node_of_setup() {
                texts::renumber_draft(revision);
            }
        });
        if is_stored && matches!(result, Err((Exit::Config, _))) {
            texts::forget(revision);
        }
        if let (Some(old), Some(new)) = (in_file.get(), &numbered)
            && text.is_some_and(version::is_in)
            && let Ok(ConfigStatus { active, taken_back: Some(failed), .. }) = self.agent().report()
            && failed.version == cluster.version
        {
            self.write_back(old, &version::set(new, active.version), active.version);
        }
        result
    }

    fn write_back(&self, old: &str, new: &str, version: u32) {
        if let Err((_, why)) = version::write_back(&self.file, old, new) {
            remark(format_args!("{why}. Write version = {version} into it."));
        }
    }

    /// The configuration that the agent is to take. `None` if it has these settings already.
    fn next(&self, loaded: &Loaded, status: &ConfigStatus) -> Result<Option<Box<Cluster>>, Failure> {
        let (agent, active) = (self.agent(), status.active.version);
        let refuse = |why: String| (Exit::Config, format!("{}: {why}", self.file.display()));
        if let (Some(named), Some(revision)) = (self.base, &status.revision)
            && named.to_string() != *revision
        {
            return Err(refuse(format!("it builds on revision {named}, but another change has made that {revision}")));
        }
        let mut next = loaded.cluster.clone();
        let claim = match (&loaded.text, self.base) {
            (Some(_), Some(base)) => Claim::BuildsOn(base.version),
            (Some(text), None) if !version::is_fixed(&self.file, loaded) => Claim::of(text, next.version),
            _ => Claim::Fixed(next.version),
        };
        if let Ok(running) = running::fetch(agent, Some(&next)) {
            let known = format::Known { nodes: agent.report().ok(), keys: agent.report().ok(), is_off: &self.is_off };
            let is_fixed = matches!(claim, Claim::Fixed(_));
            known.settle(&running, &mut next, is_fixed).map_err(refuse)?.iter().for_each(say);
        }
        let as_active = file::encode(&self.file, &Cluster { version: active, ..(*next).clone() })?;
        let standing = Standing {
            active,
            highest: status.highest_version(),
            is_contested: status.staged.is_some(),
            is_running: agent.report::<Status>()?.gate_open.is_some(),
        };
        let counted = standing.count(claim, base::is_active(agent, &as_active)?);
        next.version = counted.map_err(|why| refuse(format!("cluster.version: {why}")))?;
        Ok((next.version != active).then_some(next))
    }

    fn confirm_active(&self, loaded: &Loaded, status: &ConfigStatus) -> Result<Exit, Failure> {
        say("No differences from the running configuration.");
        if loaded.cluster.version != status.active.version && !version::is_missing(loaded) {
            say(format_args!("Before you make an image of this file, write version = {}.", status.active.version));
        }
        if self.dry_run { Ok(Exit::Ok) } else { self.offer(&loaded.cluster, &[], status).confirm_active() }
    }

    /// Whether the agent is that of a machine which setup has prepared.
    pub fn is_node_of_setup(&self) -> bool {
        let is_other = |name: &str| socket::path(name) != socket::path(socket::NAME);
        is_made_by_setup() && !self.socket.as_deref().is_some_and(is_other)
    }
}
