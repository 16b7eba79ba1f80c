//! The list of all tests on clusters.

use std::sync::{Arc, OnceLock};

use anyhow::Result;
use argh::FromArgs;
use libtest_mimic::{Arguments, Failed, Trial};
use quorate_lab::story::Story;

use crate::vm::{Run, Scenario};
use crate::{accidents, containers, local};
use When::{Always, Full};

/// Which test command runs a test.
#[derive(Clone, Copy, PartialEq)]
enum When {
    /// `cargo xtask test`.
    Always,
    /// Only `cargo xtask test --full`.
    Full,
}

type Test = fn() -> Result<()>;

const WITHOUT_VMS: &[(&str, When, Test)] = &[
    ("local::acceptance", Always, local::acceptance),
    ("local::apply", Always, local::apply::run),
    ("local::play", Always, local::play::run),
    ("local::split-short", Always, || local::splits(3)),
    ("local::split", Full, || local::splits(40)),
    ("local::releases", Full, local::releases::run),
    ("containers::acceptance", Full, containers::acceptance),
    ("containers::package", Full, containers::package),
    ("containers::web", Full, containers::web),
    ("containers::accidents", Full, accidents::services),
    ("containers::health", Full, accidents::health),
    ("containers::two-nodes", Full, accidents::two_nodes),
];

/// The name of a test, and its arguments for `cargo xtask vm run`. A scenario with trials has a test for each.
const IN_VMS: &[(&str, When, &str)] = &[
    ("vm::five", Always, "five"),
    ("vm::gfs2-short", Always, "gfs2 --nodes 3 --lock posix --only form --only outside --only pause --only config"),
    ("vm::services-short", Always, "services-short"),
    // Four writes leave the default drain a margin on a busy machine, and land late without it.
    ("vm::lio-queued-short", Always, "lio-queued --only cut-holder --rounds 1 --writes 4"),
    ("vm::lab", Full, "lab --target istgt"),
    ("vm::smoke-on-tgt", Full, "smoke --target tgt"),
    ("vm::five-on-nvmet", Full, "five --target nvmet"),
    ("vm::same-lun", Full, "same-lun"),
    ("vm::watchdog", Full, "watchdog"),
    ("vm::health", Full, "health"),
    ("vm::input", Full, "input"),
    ("vm::qdisk", Full, "qdisk"),
    ("vm::split", Full, "split --rounds 10"),
    ("vm::outage", Full, "outage --rounds 3"),
    ("vm::late-write", Full, "late-write --rounds 3"),
    ("vm::late-write-on-nvmet", Full, "late-write --rounds 3 --target nvmet"),
    ("vm::lio-queued", Full, "lio-queued --rounds 2"),
    ("vm::lio-restart", Full, "lio-restart"),
    ("vm::check-disk", Full, "check-disk"),
    ("vm::check-disk-on-tgt", Full, "check-disk --target tgt"),
    ("vm::check-disk-on-istgt", Full, "check-disk --target istgt"),
    ("vm::pr", Full, "pr"),
    ("vm::pr-on-tgt", Full, "pr --target tgt"),
    ("vm::pr-on-istgt", Full, "pr --target istgt"),
    ("vm::gfs2", Full, "gfs2 --rounds 3 --minutes 5"),
    ("vm::multipath", Full, "multipath --rounds 2"),
    ("vm::multipath-same-lun", Full, "multipath-same-lun --rounds 2"),
    ("vm::uefi", Full, "uefi"),
    ("vm::release-image", Full, "release-image"),
    ("vm::debian", Full, "debian --suite bookworm"),
    ("vm::debian-with-dracut", Full, "debian --dracut --suite bookworm"),
    ("vm::multipath-debian", Full, "multipath-debian --suite bookworm"),
    ("vm::volumes", Full, "volumes --suite bookworm"),
    ("vm::locks", Full, "locks --minutes 10 --suite bookworm"),
    // Its kernel cancels a wait, and passes those of NFS clients on. It takes minutes to boot.
    ("vm::locks-on-debian-13", Full, "locks --only signals --only nfs"),
    ("vm::setup", Full, "setup --open-iscsi"),
    ("vm::setup-on-debian-12", Full, "setup --suite bookworm"),
    ("vm::setup-mistakes", Full, "setup-mistakes --suite bookworm"),
    ("vm::web-server", Full, "web-server --suite bookworm"),
    ("vm::web-server-on-gfs2", Full, "web-server-on-gfs2 --suite bookworm"),
    ("vm::operations", Full, "operations --suite bookworm"),
    ("vm::networks", Full, "networks --suite bookworm"),
    ("vm::growth", Full, "growth"),
    ("vm::new-disk-on-nvmet", Full, "new-disk --target nvmet"),
    ("vm::own-card", Full, "own-card"),
    ("vm::open-iscsi", Full, "open-iscsi"),
    ("vm::like-rhel", Full, "like-rhel"),
    ("vm::kvm-hosts", Full, "kvm-hosts"),
    ("vm::nfs", Full, "nfs"),
    ("vm::services", Full, "services"),
    ("vm::services-postgres", Full, "services-postgres --minutes 5"),
    ("vm::long-run-1", Full, "long-run --minutes 60 --seed 3"),
    ("vm::long-run-2", Full, "long-run --minutes 60 --seed 4"),
    ("vm::race", Full, "race --rounds 1"),
];

/// All tests. `arguments` tell which of them will run, so that the trials of a scenario can share one boot.
pub fn tests(arguments: &Arguments) -> Vec<Trial> {
    let plain =
        WITHOUT_VMS.iter().map(|&(name, when, run)| test(name, when, move || telling_skips(run()).map_err(failed)));
    plain.chain(IN_VMS.iter().flat_map(|&(name, when, args)| in_vms(name, when, args, arguments))).collect()
}

fn test(name: &str, when: When, run: impl FnOnce() -> Result<(), Failed> + Send + 'static) -> Trial {
    Trial::test(name, run).with_ignored_flag(when == Full)
}

fn telling_skips(result: Result<()>) -> Result<()> {
    if let Err(error) = &result {
        xtask::test::skips::tell(error)?;
    }
    result
}

fn failed(error: impl std::fmt::Display) -> Failed {
    format!("{error:#}").into()
}

fn parse(args: &str) -> (Run, &'static Scenario) {
    let args: Vec<&str> = args.split_whitespace().collect();
    let run = Run::from_args(&["run"], &args).expect("the table has valid options");
    let scenario = Scenario::of(&run).expect("the table names scenarios and trials that exist");
    (run, scenario)
}

/// The tests of one row. The first one that runs plays the scenario with all chosen trials, and the others find their
/// results.
fn in_vms(name: &str, when: When, args: &str, arguments: &Arguments) -> Vec<Trial> {
    let (mut run, scenario) = parse(args);
    let trials: Vec<&str> = (scenario.trials)().into_iter().filter(|trial| run.wants(trial)).collect();
    if trials.is_empty() {
        return vec![test(name, when, move || Played::play(scenario, &run).of_all())];
    }
    let is_chosen = |trial: &&&str| {
        let test = test(&format!("{name}::{trial}"), when, || Ok(()));
        !arguments.is_filtered_out(&test) && !arguments.is_ignored(&test)
    };
    run.only = trials.iter().filter(is_chosen).map(|trial| trial.to_string()).collect();
    let shared = Arc::new((run, OnceLock::new()));
    let of_trial = |trial: &'static str| {
        let shared = Arc::clone(&shared);
        let result = move || shared.1.get_or_init(|| Played::play(scenario, &shared.0)).of_trial(trial);
        test(&format!("{name}::{trial}"), when, result)
    };
    trials.into_iter().map(of_trial).collect()
}

/// A scenario that has ended.
struct Played {
    story: Story,
    /// The result of all that is outside the trials, such as the boot and the last check of a file system.
    result: Result<()>,
}

impl Played {
    fn play(scenario: &Scenario, run: &Run) -> Self {
        let mut story = Story::begin();
        let result = telling_skips(scenario.play(run, &mut story));
        story.table();
        if let Err(error) = &result {
            println!("the scenario has failed: {error:#}");
        }
        Self { story, result }
    }

    fn of_all(&self) -> Result<(), Failed> {
        self.result.as_ref().copied().map_err(failed)
    }

    /// A failure outside the trials fails all of them, unless it follows one that has failed.
    fn of_trial(&self, name: &str) -> Result<(), Failed> {
        let Some(trial) = self.story.trials.iter().find(|trial| trial.name == name) else {
            return self.of_all().and(Err(failed("the scenario has left this trial out")));
        };
        trial.result.as_ref().map_err(failed)?;
        if self.story.trials.iter().any(|trial| trial.result.is_err()) { Ok(()) } else { self.of_all() }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use anyhow::anyhow;

    use super::*;
    use crate::vm::SCENARIOS;

    #[test]
    fn every_scenario_is_run_with_all_its_trials() {
        for scenario in SCENARIOS {
            let is_whole = |run: Run| run.scenario == scenario.name && run.only.is_empty();
            assert!(IN_VMS.iter().any(|(.., args)| is_whole(parse(args).0)), "no test runs {}", scenario.name);
        }
    }

    #[test]
    fn names_are_unique() {
        let tests = tests(&Arguments::default());
        assert_eq!(tests.iter().map(Trial::name).collect::<BTreeSet<_>>().len(), tests.len());
    }

    #[test]
    fn a_trial_passes_only_if_it_ran_and_every_failure_has_an_owner() {
        let passes = |trials: &[(&str, bool)], rest: bool| {
            let (mut story, result) = (Story::begin(), |ok: bool| ok.then_some(()).ok_or(anyhow!("it broke")));
            for (name, ok) in trials {
                story.trial(name, |_| result(*ok));
            }
            let played = Played { story, result: result(rest) };
            ["a", "b"].map(|name| played.of_trial(name).is_ok())
        };
        assert_eq!(passes(&[("a", true), ("b", true)], true), [true, true]);
        assert_eq!(passes(&[("a", true), ("b", true)], false), [false, false]);
        assert_eq!(passes(&[("a", true), ("b", false)], false), [true, false]);
        assert_eq!(passes(&[("a", false), ("b", true)], true), [false, true]);
        assert_eq!(passes(&[("a", true)], true), [true, false]);
    }
}
