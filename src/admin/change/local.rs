//! A change through the agent of this machine alone: `quorate config apply` without ssh.

use std::path::{Path, PathBuf};
use std::time::Duration;

use super::apply::Offer;
use super::version;
use crate::admin::text::file::{self, Loaded};
use crate::admin::text::load::{load_and_warn, warn_of_mistakes};
use crate::admin::voice::{self, remark, say};
use crate::api::report::ConfigStatus;
use crate::api::{Client, Exit, Failure, socket};
use crate::base::ConfigStamp;
use crate::config::{Cluster, Revision};
use crate::ui::messages::Count;

/// One slow answer on a busy machine must not end a change.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);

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
        let Some(version) = version::count(self.agent(), &self.file, loaded)? else { return Ok(()) };
        let cluster = Cluster { version, ..(*loaded.cluster).clone() };
        self.offer(&cluster, &file::encode(&self.file, &cluster)?, &status).examine()
    }

    pub fn run(&self) -> Result<Exit, Failure> {
        let (path, agent) = (&self.file, self.agent());
        self.leave_to_setup()?;
        let mut loaded = load_and_warn(path)?;
        let status: ConfigStatus = agent.report()?;
        let written = loaded.cluster.version;
        let Some(counted) = version::count(agent, path, &loaded)? else {
            say("No differences from the running configuration.");
            if written != status.active.version && !version::is_missing(&loaded) {
                say(format_args!("Before you make an image of this file, write version = {}.", status.active.version));
            }
            return if self.dry_run {
                Ok(Exit::Ok)
            } else {
                self.offer(&loaded.cluster, &[], &status).confirm_active()
            };
        };
        loaded.cluster.version = counted;
        let cluster = &loaded.cluster;
        let blob = file::encode(path, cluster)?;
        let votes = Count(cluster.expected_votes() as usize, "vote");
        let nodes = Count(cluster.nodes.len(), "node");
        say(format_args!("{}: version {}, {nodes}, {votes} expected", path.display(), cluster.version));
        warn_of_mistakes(path, &loaded);
        let offer = self.offer(cluster, &blob, &status);
        let review = offer.review(self.dry_run)?;
        if self.dry_run {
            return Ok(Exit::Ok);
        }
        if !self.yes {
            say("The running cluster switches to this configuration, and no node restarts.");
            voice::get().confirm()?;
        }
        let result = offer.apply(review);
        if let Some(text) = &loaded.text
            && !matches!(result, Err((Exit::Config, _)))
            && let Ok(ConfigStatus { active, .. }) = agent.report()
            && active.version >= counted
            && active.version != written
            && let Err((_, why)) = version::write_back(path, text, active.version)
        {
            remark(format_args!("{why}. Write version = {} into it.", active.version));
        }
        result
    }

    /// Refuses a change that would bypass setup, which also prepares each machine and its next boot.
    fn leave_to_setup(&self) -> Result<(), Failure> {
        let is_other_agent =
            self.socket.as_deref().is_some_and(|name| socket::path(name) != socket::path(socket::NAME));
        if self.running_only || self.dry_run || is_other_agent || !is_made_by_setup() {
            return Ok(());
        }
        let why = "This cluster was created by `quorate setup`. Make the change in /etc/quorate/cluster.toml, and run \
                   `quorate setup`. In an emergency without ssh, --running-only changes the running cluster, but not \
                   what its nodes boot with";
        Err((Exit::Config, why.into()))
    }
}
