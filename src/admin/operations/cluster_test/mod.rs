//! `quorate cluster test`: has faults caused, one after the other, and reports how the cluster and its storage bore
//! them. `crate::trial` has the terms, and the verdicts.

mod clients;
mod dialogue;
mod examiner;
mod gap;
mod report;
mod roll;
pub mod site;
mod state;
mod trials;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use self::dialogue::{Answer, Dialogue, Stopped};
use self::examiner::Examiner;
use self::report::Tally;
use self::site::{AGENT, DIRECTORY, LEASE, Site};
use self::state::{Entry, State};
use crate::admin::voice::{self, wrapped};
use crate::api::report::{Health, Nodes, Status};
use crate::api::{Exit, Failure};
use crate::base::nearest::{Meant, nearest};
use crate::drv::os::{clock, lock_file};
use crate::trial::Trial;
use crate::trial::call::{Note, Outcome, Task, note};
use crate::trial::verdict::{Observed, Verdict, judge};

const LOCK: &str = "/run/quorate/cluster-test.lock";
const NOT_IN_STRENGTH: &str = "the cluster is not in full strength";
const REPORT_FILE: &str = "cluster-test.txt";
/// The time that a script has for an answer without an action, and a node for the removal of the files.
const SHORT_WAIT: Duration = Duration::from_secs(30);

impl From<Stopped> for Failure {
    fn from(_: Stopped) -> Failure {
        (Exit::No, "Stopped; nothing was done.".into())
    }
}

fn cannot(what: &str) -> impl FnOnce(std::io::Error) -> Failure {
    move |why| (Exit::No, format!("Cannot {what}: {why}."))
}

/// `only` has lists of trials. With `is_script`, a script causes the faults.
pub fn test(only: &[String], timeout_s: u32, is_script: bool) -> Result<Exit, Failure> {
    let trials = chosen(only)?;
    let site = Site::learn()?;
    let lock = lock_file::take(Path::new(LOCK)).map_err(cannot("lock the test"))?;
    let _lock = lock.ok_or((Exit::No, "A test is already running on this node.".into()))?;
    let mut dialogue = Dialogue::new(is_script).map_err(cannot("catch signals"))?;
    let state = match interrupted(&site, &mut dialogue)? {
        Some(state) => state,
        None => {
            await_readiness(&mut dialogue)?;
            if !confirm(&site, &trials, "", &mut dialogue)? {
                return Err(Stopped.into());
            }
            let run = clock::random_u64() as u32;
            State { run, saved_s: 0, waiting: trials, current: None, results: Vec::new(), ledgers: BTreeMap::new() }
        }
    };
    let timeout = Duration::from_secs(timeout_s.into());
    let mut examiner = Examiner::start(&site, &mut dialogue, state, timeout).map_err(cannot("call the nodes"))?;
    let refusal = match examiner.run_all() {
        Ok(refusal) => refusal,
        Err(Stopped) => {
            examiner.break_off();
            None
        }
    };
    let leftovers = examiner.clean_up();
    let results = examiner.state.results;
    if let Some(why) = refusal {
        return Err((Exit::No, why));
    }
    Ok(conclude(&site, &results, &leftovers, &mut dialogue))
}

fn chosen(only: &[String]) -> Result<Vec<Trial>, Failure> {
    let words: Vec<&str> = only.iter().flat_map(|list| list.split(',')).map(str::trim).collect();
    let known = Trial::ALL.map(Trial::name);
    if let Some(word) = words.iter().find(|word| !known.contains(word)) {
        let meant = Meant(nearest(word, known));
        return Err((Exit::Usage, format!("There is no trial `{word}`{meant} The trials are {}.", known.join(", "))));
    }
    Ok(Trial::ALL.into_iter().filter(|trial| words.is_empty() || words.contains(&trial.name())).collect())
}

/// The state of a test that goes on. One from a disk may be old, so it needs a new consent.
fn interrupted(site: &Site, dialogue: &mut Dialogue) -> Result<Option<State>, Failure> {
    if dialogue.is_script {
        dialogue.ask("state", "The last state, if the test goes on.", Value::Null);
        match dialogue.answer(SHORT_WAIT * 2)? {
            Some(Answer::Done(text)) => {
                let damaged = (Exit::No, "The state is damaged, or of another test. Begin the test again.".into());
                return State::decode(&site.key, &text).map(Some).ok_or(damaged);
            }
            Some(Answer::Skip(_)) => return Ok(None),
            None => return Err((Exit::Timeout, "No script has answered. Without one, leave out --json.".into())),
        }
    }
    if site.is_image && site.place.service.is_none() && !site.place.open().is_ok_and(|top| top.is_some()) {
        return Err((Exit::No, format!("{} is not mounted. See `status`.", site.place.mount_point.display())));
    }
    let Some(state) = state::load(site) else { return Ok(None) };
    let preface = "A test was interrupted on this node, and now goes on. Type `skip` for a new test instead. ";
    Ok(confirm(site, &state.waiting, preface, dialogue)?.then_some(state))
}

/// A cluster that has just been started gets a moment.
fn await_readiness(dialogue: &mut Dialogue) -> Result<(), Failure> {
    let started = Instant::now();
    let mut said = String::new();
    while let Some(why) = obstacle()? {
        if started.elapsed() > SHORT_WAIT * 2 {
            return Err((Exit::No, format!("{why} Nothing was done.")));
        }
        if why != said {
            dialogue.say(&format!("Waiting for up to a minute: {why}"));
            said = why;
        }
        dialogue.listen(Duration::from_secs(1))?;
    }
    Ok(())
}

fn obstacle() -> Result<Option<String>, Failure> {
    let (status, nodes): (Status, Nodes) = (AGENT.report()?, AGENT.report()?);
    if let Some(node) = nodes.machines().find(|node| !node.member) {
        return Ok(Some(format!("{} is not a member. The test needs all nodes.", node.name)));
    }
    let is_other = |version: &String| *version != status.version;
    if let Some(node) = nodes.machines().find(|node| node.version.as_ref().is_some_and(is_other)) {
        return Err((Exit::No, format!("{} runs another version of quorate. Finish the upgrade first.", node.name)));
    }
    let critical = status.health.reasons.iter().find(|reason| reason.health == Health::Critical);
    Ok(critical.map(|reason| format!("The cluster is not healthy ({}). See `quorate status`.", reason.kind)))
}

/// False after `skip`.
fn confirm(site: &Site, trials: &[Trial], preface: &str, dialogue: &mut Dialogue) -> Result<bool, Failure> {
    let Site { cluster, place, .. } = site;
    let mut text = wrapped(format_args!(
        "{preface}All nodes of {} will write to {}. The file systems and services stop for a while in each of these \
         trials, and a storage that fails one may damage your data:",
        cluster.name,
        place.mount_point.join(DIRECTORY).display()
    ));
    text.extend(trials.iter().map(|trial| format!("  {:<16} {}\n", trial.name(), trial.downtime())));
    if !dialogue.is_script {
        text += "You are asked for each fault. `skip` leaves one out, and Ctrl-C ends the test.\n";
    }
    dialogue.ask("confirm", &(text + "Type the cluster's name to begin:"), Value::Null);
    match dialogue.answer(Duration::MAX)? {
        Some(Answer::Done(name)) if name == cluster.name.as_str() => Ok(true),
        Some(Answer::Skip(_)) => Ok(false),
        _ => Err((Exit::No, format!("The name is {}. Nothing was done.", cluster.name))),
    }
}

impl Examiner<'_> {
    /// Returns the reason if the test cannot begin.
    fn run_all(&mut self) -> Result<Option<String>, Stopped> {
        let saved_s = self.state.saved_s;
        self.look();
        if let Some(current) = self.state.current.clone() {
            self.dialogue.say(&format!("Going on with the trial {}.", current.entry.trial.name()));
            self.go_on(&current, saved_s)?;
            self.close_trial();
        } else if !self.state.results.is_empty() {
            self.recover()?;
            if !self.seen().came_back {
                self.leave_out_the_rest(NOT_IN_STRENGTH);
            }
        } else if let Some(why) = self.await_writers()? {
            return Ok(Some(why));
        }
        while !self.state.waiting.is_empty() {
            if let Some(why) = self.state.results.last().and_then(reason_to_end) {
                self.leave_out_the_rest(why);
                break;
            }
            let trial = self.state.waiting.remove(0);
            let number = self.state.results.len() + 1;
            let count = number + self.state.waiting.len();
            self.dialogue.say(&format!("Trial {number} of {count}, {}: {}.", trial.name(), trial.downtime()));
            self.run(trial)?;
            self.close_trial();
        }
        Ok(None)
    }

    fn await_writers(&mut self) -> Result<Option<String>, Stopped> {
        let (mark, all) = (self.mark(), self.all());
        // The witnesses of a test that was killed have to end first.
        let do_work = self.until("all nodes to write", LEASE + SHORT_WAIT, |it| it.work_since(all, &mark))?;
        let own = self.site.place.checksum();
        let strays = self.roll.heard().those(|_, entry| entry.report.as_ref().is_some_and(|it| it.place != own));
        if !strays.is_empty() {
            let names = self.names(strays).join(", ");
            return Ok(Some(format!(
                "The shared file systems of {names} differ from this node's. See `quorate fs list`."
            )));
        }
        if do_work {
            return Ok(None);
        }
        let (idle, heard) = (all.without(self.writers_since(&mark)), self.roll.heard());
        let reasons = idle.iter().zip(self.names(idle)).map(|(node, name)| match &heard.nodes[&node].report {
            None => format!("{name} does not answer; is another test running?"),
            Some(report) => format!("{name} does not write: {}.", report.trouble.as_deref().unwrap_or("it is blocked")),
        });
        Ok(Some(format!("The test cannot begin. {}", reasons.collect::<Vec<_>>().join(" "))))
    }

    fn close_trial(&mut self) {
        let Some(current) = self.state.current.take() else { return };
        self.dialogue.say(report::lines(&self.site.cluster, &current.entry).trim_end());
        self.state.results.push(current.entry);
        // The tested storage may be blocked if the cluster has not come back.
        if !self.site.is_image || self.dialogue.is_script {
            let _ = self.save();
        }
    }

    fn leave_out_the_rest(&mut self, why: &str) {
        let seen = Observed { skipped: Some(note(why)), ..Observed::default() };
        let entries = self.state.waiting.drain(..).map(|trial| Entry { trial, seen: seen.clone(), note: Note::new() });
        self.state.results.extend(entries);
    }

    fn break_off(&mut self) {
        self.skip("the test was stopped");
        if let Some(Entry { trial, seen, .. }) = self.state.current.as_ref().map(|current| &current.entry) {
            let names = self.names(seen.victims).join(", ");
            let ends: Vec<String> = trials::safe_end(*trial).iter().map(|action| action.words(&names).1).collect();
            if !ends.is_empty() {
                self.dialogue.say(&format!("If the fault is still there: {}", ends.join(" ")));
            }
        }
        self.close_trial();
        self.leave_out_the_rest("the test was stopped");
    }

    /// Stops all writers, and then lets them remove the files. Returns a sentence if files may be left.
    fn clean_up(&mut self) -> String {
        state::forget();
        self.dialogue.wind_up();
        let present =
            self.roll.heard().those(|_, entry| entry.report.is_some() && entry.reports.last.elapsed() < SHORT_WAIT);
        let nodes = present.intersection(self.sight.members);
        let mut is_clean = self.roll.heard().ledgers.is_empty();
        'tasks: for task in [Task::Stop, Task::Remove] {
            for node in nodes.iter() {
                // A blocked file system would keep each node waiting.
                let Ok(Some(outcome)) = self.task("the removal of the files", node, task.clone(), SHORT_WAIT) else {
                    break 'tasks;
                };
                // The standbys of a service cannot reach the files.
                is_clean |= task == Task::Remove && outcome == Outcome::Done;
            }
        }
        if is_clean {
            return String::new();
        }
        let path = self.site.place.mount_point.join(DIRECTORY);
        wrapped(format_args!("\n{} could not be removed. You can delete it.", path.display()))
    }
}

/// Why no further fault may follow this trial.
fn reason_to_end(Entry { trial, seen, .. }: &Entry) -> Option<&'static str> {
    if matches!(judge(*trial, seen), Verdict::Fail(failure) if failure.endangers_data()) {
        return Some("further faults could damage data on this storage");
    }
    (!seen.came_back).then_some(NOT_IN_STRENGTH)
}

fn conclude(site: &Site, results: &[Entry], leftovers: &str, dialogue: &mut Dialogue) -> Exit {
    let text = format!("{}\n{}{leftovers}", report::platform(site), report::conclusion(&site.cluster, results));
    let Tally { passed, failed, not_run } = Tally::of(results);
    if dialogue.is_script {
        dialogue.ask("report", &text, json!({ "passed": passed, "failed": failed, "not_run": not_run }));
        // The exit code tells the result in any case.
        let _ = dialogue.answer(SHORT_WAIT);
    } else {
        voice::get().put(&format!("\n{text}"));
    }
    let path = Path::new(state::LOCAL_DIRECTORY).join(REPORT_FILE);
    if !site.is_image && fs::write(&path, &text).is_ok() {
        dialogue.say(&format!("It is saved in {}.", path.display()));
    }
    if failed == 0 && passed > 0 { Exit::Ok } else { Exit::No }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chosen_trials_keep_their_order_and_a_typo_is_named() {
        assert_eq!(chosen(&[]).unwrap(), Trial::ALL);
        assert_eq!(chosen(&["pause, path".into(), "pause".into()]).unwrap(), [Trial::Path, Trial::Pause]);
        let (exit, why) = chosen(&["puase".into()]).unwrap_err();
        assert!(exit == Exit::Usage && why.starts_with("There is no trial `puase`; did you mean `pause`?"), "{why}");
    }

    #[test]
    fn no_fault_follows_a_danger_to_the_data_or_a_node_that_may_still_be_paused() {
        let entry = |seen| Entry { trial: Trial::Pause, seen, note: Note::new() };
        let sound = Observed { came_back: true, ..Observed::default() };
        assert_eq!(reason_to_end(&entry(sound.clone())), None);
        assert!(reason_to_end(&entry(Observed { fenced_write: Some(Outcome::Accepted), ..sound })).is_some());
        assert!(reason_to_end(&entry(Observed { skipped: Some(note("skipped")), ..Observed::default() })).is_some());
    }
}
