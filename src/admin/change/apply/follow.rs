//! Follows a change that the agent has accepted, until its outcome is known.

use std::time::{Duration, Instant};

use crate::admin::voice::{remark, say};
use crate::admin::wait::{DONE_WITHIN_S, Wait, await_disks, poll_interval};
use crate::api::reply::{Activation, Fate};
use crate::api::report::{ConfigStatus, Outdated, Services};
use crate::api::{Client, Exit, Failure, Reply, State};
use crate::base::ConfigStamp;
use crate::config::Revision;
use crate::ui::input::query::SocketQuery;

/// A member that lacks the configuration for this long has probably refused it.
const REFUSED_AFTER: Duration = Duration::from_secs(3);
/// Steps of the agreement that follow each other faster are not shown.
const SHOW_EVERY: Duration = Duration::from_millis(250);
const TIMEOUT_S: u64 = 60;

/// The effects that a change is expected to have.
#[derive(Default)]
pub struct Effects {
    /// The services that it starts, restarts or moves.
    pub touched: Vec<String>,
    /// The services that ran before it.
    pub ran: Vec<String>,
    pub removes_services: bool,
    /// The lines that it may need in each node's list of allowed resources.
    pub approvals: String,
}

/// The wait for one change.
pub struct Follower<'a> {
    pub agent: Client<'a>,
    pub config: ConfigStamp,
    /// `None` with an agent of 0.2.0, which knows neither revisions nor probations.
    pub revision: Option<Revision>,
    pub effects: Effects,
    /// A quorum disk that cannot store it is only a warning.
    pub running_only: bool,
    pub timeout_s: Option<u64>,
    /// Is called once, as soon as the change is known to be or to have been active.
    pub on_active: &'a dyn Fn(),
}

/// The end of the wait for the members' agreement.
#[derive(Clone, Copy)]
enum Agreement {
    Reached,
    /// It is active, but not in order.
    Flawed(Exit),
    /// A configuration of the same or a later version is active.
    Passed,
    Pending,
}

impl Follower<'_> {
    /// Waits for the agreement, the probation, the copy, the disks and the services.
    pub fn outcome(&self) -> Result<Exit, Failure> {
        let agreement = self.await_agreement()?;
        match (agreement, self.revision) {
            (Agreement::Pending, _) => return Ok(Exit::Timeout),
            (Agreement::Passed, None) => return Err(self.overtaken()),
            // Only the agent knows whether a later change has built on it.
            (Agreement::Passed, Some(revision)) => self.await_probation(revision).inspect(|()| (self.on_active)())?,
            (_, revision) => {
                (self.on_active)();
                revision.map_or(Ok(()), |revision| self.await_probation(revision))?;
            }
        }
        if let Agreement::Flawed(exit) = agreement {
            return Ok(exit);
        }
        self.await_copy()?;
        await_disks(self.agent, self.wait(DONE_WITHIN_S))?;
        self.await_services(&self.effects.touched)?;
        if self.effects.removes_services {
            self.await_removals()?;
        }
        Ok(Exit::Ok)
    }

    fn wait(&self, default_s: u64) -> Wait<'static> {
        Wait::new("quorate config", self.timeout_s.unwrap_or(default_s))
    }

    fn overtaken(&self) -> Failure {
        (Exit::Config, format!("configuration {} was replaced by another one; make the change again", self.config))
    }

    /// Reports the progress until the configuration is active here, and its heuristics are tested.
    fn await_agreement(&self) -> Result<Agreement, Failure> {
        let (begun, approvals) = (Instant::now(), &self.effects.approvals);
        let timeout = Duration::from_secs(self.timeout_s.unwrap_or(TIMEOUT_S));
        let mut has_hinted = approvals.is_empty();
        let (mut shown, mut shown_at) = (String::new(), begun);
        loop {
            let Reply { state, text, value } = self.agent.poll::<Activation>(SocketQuery::IsActive(self.config))?;
            if value.as_ref().is_some_and(|progress| progress.replaced) {
                return Ok(Agreement::Passed);
            }
            let is_late = begun.elapsed() >= timeout;
            if state != State::Waiting || is_late || shown_at.elapsed() >= SHOW_EVERY {
                text.lines().filter(|line| shown.lines().all(|old| old != *line)).for_each(say);
                (shown, shown_at) = (text, Instant::now());
            }
            match state {
                State::Done => return Ok(Agreement::Reached),
                // The text names the failed heuristics.
                State::Failed => return Ok(Agreement::Flawed(Exit::No)),
                State::Waiting if is_late => return self.give_up(),
                State::Waiting => {}
            }
            // A member that is silent has refused nothing.
            let lacking_ago = value.and_then(|progress| progress.lacking_ms_ago).map(Duration::from_millis);
            if !has_hinted && lacking_ago.is_some_and(|ago| begun.elapsed() >= REFUSED_AFTER + ago) {
                has_hinted = true;
                remark(format_args!(
                    "They have probably refused it; `quorate config status` there shows why. Every node needs these \
                     lines in /etc/quorate/allowed:{approvals}"
                ));
            }
            std::thread::sleep(poll_interval(begun));
        }
    }

    fn give_up(&self) -> Result<Agreement, Failure> {
        let ConfigStatus { active, .. } = self.agent.report()?;
        if (active.version, active.digest) == (self.config.version, self.config.digest) {
            remark("Gave up waiting. The configuration is active; the lines above say what is still due.");
            return Ok(Agreement::Flawed(Exit::Timeout));
        }
        if active.version >= self.config.version {
            return Ok(Agreement::Passed);
        }
        remark(
            "Gave up waiting. The change stays pending until it can become active, or you apply another change. Until \
             then, no node can begin to use a data disk that this change removes. `quorate config status` on each node \
             shows what it waits for, or why it refuses.",
        );
        Ok(Agreement::Pending)
    }

    /// Waits for the agent's verdict. Fails unless the change stands.
    fn await_probation(&self, revision: Revision) -> Result<(), Failure> {
        let mut wait = self.wait(DONE_WITHIN_S);
        loop {
            let Reply { state, text, value } = self.agent.poll::<Fate>(SocketQuery::ConfigFate(revision))?;
            match (state, value) {
                (State::Done, _) => return Ok(()),
                (State::Waiting, _) => {}
                (State::Failed, Some(Fate { taken_back_by: Some(by), .. })) => {
                    return Err(self.taken_back(&by, &text));
                }
                (State::Failed, Some(_)) => return Err(self.overtaken()),
                (State::Failed, None) => return Err((Exit::Timeout, format!("configuration {}: {text}", self.config))),
            }
            wait.pause(&self.state_of_services()?).map_err(|(exit, why)| {
                (exit, format!("{why} The configuration is active, and the agent takes it back if a service fails."))
            })?;
        }
    }

    /// The state of the first service that is not done yet.
    fn state_of_services(&self) -> Result<String, Failure> {
        for name in &self.effects.touched {
            let reply: Reply = self.agent.poll(SocketQuery::Settled(name))?;
            if reply.state != State::Done {
                return Ok(reply.text.trim_end().into());
            }
        }
        Ok("The services have not settled yet.".into())
    }

    /// Waits until the services that ran before the change run again.
    fn taken_back(&self, by: &str, cause: &str) -> Failure {
        remark(format_args!("The agent has taken the change of the services back, as revision {by}."));
        if let Err((_, why)) = self.await_copy() {
            remark(why);
        }
        let result = match self.await_services(&self.effects.ran) {
            Ok(()) => "All services run with their old configuration",
            Err(_) => "The services have their old configuration, but not all of them run yet",
        };
        let why = format!(
            "the change was taken back, because {cause}. {result}. `quorate events` on that service's node has the \
             details. Fix the cause, and repeat this command. If the change itself is the fix, run `quorate service \
             stop` first"
        );
        (Exit::No, why)
    }

    /// Waits until the quorum disk has the active configuration, and says what is left for the operator to do.
    fn await_copy(&self) -> Result<(), Failure> {
        let mut wait = self.wait(TIMEOUT_S);
        loop {
            let Reply { state, text, .. }: Reply = self.agent.poll(SocketQuery::ConfigStore)?;
            if state == State::Done {
                text.lines().for_each(say);
                return Ok(());
            }
            let why = format!("the configuration is active, but may not survive a power cut: {text}");
            // Setup installs it on each node next, and a broken disk must not keep it from that.
            if state == State::Failed && self.running_only {
                remark(format_args!("quorate config: {why}"));
                return Ok(());
            }
            wait.pause(&why)?;
        }
    }

    /// Waits until each of these services runs or has failed.
    fn await_services(&self, names: &[String]) -> Result<(), Failure> {
        let mut wait = self.wait(DONE_WITHIN_S);
        let mut failure: Option<Failure> = None;
        for name in names {
            match wait.until_done(self.agent, || SocketQuery::Settled(name)) {
                Ok::<Reply, _>(reply) => say(reply.text.trim_end()),
                Err((Exit::No, _)) if self.agent.report::<Services>()?.named(name).is_none() => {
                    say(format_args!("A later change has removed service {name}."));
                }
                // One service can hold up several others.
                Err(new) if failure.as_ref() == Some(&new) => {}
                Err(new) => remark(&failure.insert(new).1),
            }
        }
        let Some((exit, _)) = failure else { return Ok(()) };
        let why = match exit {
            Exit::Timeout => "the configuration is active, but its services were not confirmed in time.",
            _ => {
                "the configuration is active, but not all services run as configured. To fix that or to go back, \
                 apply another configuration."
            }
        };
        Err((exit, why.into()))
    }

    /// Waits until no member holds a service of an earlier configuration, and warns of one that does not stop. The
    /// change itself stands, so that setup goes on to install it.
    fn await_removals(&self) -> Result<(), Failure> {
        let mut wait = self.wait(DONE_WITHIN_S);
        loop {
            let Services { outdated, .. } = self.agent.report()?;
            let Some(Outdated { name, node, .. }) = outdated.iter().find(|old| !old.stuck) else {
                for Outdated { name, node, .. } in outdated {
                    remark(format_args!("WARNING: {name} is STILL ACTIVE on {node}. See `quorate service list`."));
                }
                return Ok(());
            };
            wait.pause(&format!("{name} has not stopped on {node} yet"))?;
        }
    }
}
