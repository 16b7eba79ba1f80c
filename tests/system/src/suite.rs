//! The list of all tests on clusters.

use std::sync::{Arc, OnceLock};

use anyhow::Result;
use argh::FromArgs;
use libtest_mimic::{Arguments, Failed, Trial};
use quorate_lab::story::Story;
use xtask::test::Tier::{self, Always, Subject};

use crate::vm::{Run, Scenario};
use crate::{accidents, containers, local};

type Test = fn() -> Result<()>;

const WITHOUT_VMS: &[(&str, Tier, Test)] = &[
    ("local::acceptance", Always, local::acceptance),
    ("local::apply", Always, local::apply::run),
    ("local::play", Always, local::play::run),
    ("local::rivals", Subject, local::rivals::run),
    ("local::split-short", Always, || local::splits(3)),
    ("local::split", Subject, || local::splits(10)),
    ("local::releases", Subject, local::releases::run),
    ("containers::acceptance", Subject, containers::acceptance),
    ("containers::package", Subject, containers::package),
    ("containers::web", Subject, containers::web),
    ("containers::accidents", Subject, accidents::services),
    ("containers::engines", Subject, accidents::engines),
    ("containers::guards", Subject, accidents::guards),
    ("containers::health", Subject, accidents::health),
    ("containers::two-nodes", Subject, accidents::two_nodes),
];

/// The name of a test, and its arguments for `cargo xtask vm run`. A scenario with trials has a test for each.
const IN_VMS: &[(&str, Tier, &str)] = &[
    ("vm::five", Always, "five"),
    ("vm::gfs2-short", Always, "gfs2 --nodes 3 --lock posix --only form --only outside --only pause --only config"),
    ("vm::services-short", Always, "services-short"),
    // Four writes leave the default drain a margin on a busy machine, and land late without it.
    ("vm::lio-queued-short", Always, "lio-queued --only cut-holder --rounds 1 --writes 4"),
    ("vm::kit-short", Always, "kit --only hyperv-short"),
    ("vm::lab", Subject, "lab --target istgt"),
    ("vm::smoke-on-tgt", Subject, "smoke --target tgt"),
    ("vm::five-on-nvmet", Subject, "five --target nvmet"),
    ("vm::same-lun", Subject, "same-lun"),
    ("vm::health", Subject, "health"),
    ("vm::input", Subject, "input"),
    ("vm::qdisk", Subject, "qdisk"),
    ("vm::split", Subject, "split --rounds 1"),
    ("vm::outage", Subject, "outage --rounds 1"),
    ("vm::late-write", Subject, "late-write --rounds 1"),
    ("vm::late-write-on-nvmet", Subject, "late-write --rounds 1 --target nvmet"),
    ("vm::lio-queued", Subject, "lio-queued --rounds 1"),
    ("vm::lio-evidence", Subject, "evidence --rounds 3"),
    (
        "vm::lio-evidence-on-6.12",
        Subject,
        "evidence --rounds 3 --target-kernel trixie --only one-path --only two-paths",
    ),
    ("vm::lio-restart", Subject, "lio-restart"),
    ("vm::check-disk", Subject, "check-disk"),
    ("vm::check-disk-on-tgt", Subject, "check-disk --target tgt"),
    ("vm::check-disk-on-istgt", Subject, "check-disk --target istgt"),
    ("vm::pr", Subject, "pr"),
    ("vm::pr-on-tgt", Subject, "pr --target tgt"),
    ("vm::pr-on-istgt", Subject, "pr --target istgt"),
    // In these three the rounds differ: the victim has another role, or another path is cut.
    ("vm::gfs2", Subject, "gfs2 --rounds 3 --minutes 5"),
    ("vm::gfs2-on-evidence", Subject, "gfs2 --nodes 3 --open-iscsi --only fences --rounds 9"),
    ("vm::multipath", Subject, "multipath --rounds 2"),
    ("vm::multipath-same-lun", Subject, "multipath-same-lun --rounds 2"),
    ("vm::appliance", Subject, "appliance"),
    ("vm::kit", Subject, "kit"),
    ("vm::uefi", Subject, "uefi"),
    ("vm::release-image", Subject, "release-image"),
    ("vm::debian", Subject, "debian --suite bookworm"),
    ("vm::debian-with-dracut", Subject, "debian --dracut --suite bookworm"),
    ("vm::multipath-debian", Subject, "multipath-debian --suite bookworm"),
    ("vm::volumes", Subject, "volumes --suite bookworm"),
    ("vm::locks", Subject, "locks --minutes 2 --suite bookworm"),
    // Its kernel cancels a wait, and passes those of NFS clients on. It takes minutes to boot.
    ("vm::locks-on-debian-13", Subject, "locks --only signals --only nfs"),
    ("vm::formed", Subject, "formed"),
    ("vm::fstab", Subject, "fstab --rounds 1"),
    ("vm::storage", Subject, "storage --rounds 1"),
    ("vm::storage-mpath", Subject, "storage-mpath --rounds 1"),
    ("vm::storage-five", Subject, "storage-five --rounds 1 --suite bookworm"),
    ("vm::guards-on-a-partition", Subject, "guards"),
    ("vm::guards-on-lvm", Subject, "guards-lvm"),
    ("vm::guards-neighbours", Subject, "guards-neighbours"),
    ("vm::guards-on-nvmet", Subject, "services-short --target nvmet"),
    ("vm::cluster-test", Subject, "cluster-test"),
    ("vm::cluster-test-ext4", Subject, "cluster-test-ext4"),
    ("vm::thin-pool", Subject, "thin-pool"),
    ("vm::thin-pool-on-debian-12", Subject, "thin-pool --suite bookworm"),
    ("vm::setup", Subject, "setup --open-iscsi"),
    ("vm::setup-on-debian-12", Subject, "setup --suite bookworm"),
    ("vm::iscsi-target", Subject, "iscsi-target"),
    ("vm::upkeep", Subject, "upkeep"),
    ("vm::setup-mistakes", Subject, "setup-mistakes --suite bookworm"),
    ("vm::web-server", Subject, "web-server --suite bookworm"),
    ("vm::web-server-on-gfs2", Subject, "web-server-on-gfs2 --suite bookworm"),
    ("vm::operations", Subject, "operations --suite bookworm"),
    ("vm::networks", Subject, "networks --suite bookworm"),
    ("vm::life", Subject, "life"),
    ("vm::upgrade", Subject, "upgrade"),
    ("vm::upgrade-and-back", Subject, "upgrade-and-back"),
    ("vm::newest-gfs2", Subject, "newest-gfs2"),
    ("vm::newest-service", Subject, "newest-service"),
    ("vm::growth", Subject, "growth"),
    ("vm::new-disk-on-nvmet", Subject, "new-disk --target nvmet"),
    ("vm::own-card", Subject, "own-card"),
    ("vm::open-iscsi", Subject, "open-iscsi"),
    ("vm::like-rhel", Subject, "like-rhel"),
    ("vm::kvm-hosts", Subject, "kvm-hosts"),
    ("vm::nfs", Subject, "nfs"),
    ("vm::services", Subject, "services"),
    ("vm::services-postgres", Subject, "services-postgres --minutes 5"),
    ("vm::long-run", Subject, "long-run --minutes 60 --seed 3"),
];

/// All tests. `arguments` tell which of them will run, so that the trials of a scenario can share one boot.
pub fn tests(arguments: &Arguments) -> Vec<Trial> {
    let plain =
        WITHOUT_VMS.iter().map(|&(name, tier, run)| test(name, tier, move || telling_skips(run()).map_err(failed)));
    plain.chain(IN_VMS.iter().flat_map(|&(name, tier, args)| in_vms(name, tier, args, arguments))).collect()
}

fn test(name: &str, tier: Tier, run: impl FnOnce() -> Result<(), Failed> + Send + 'static) -> Trial {
    Trial::test(name, run).with_ignored_flag(tier != Always)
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
fn in_vms(name: &str, tier: Tier, args: &str, arguments: &Arguments) -> Vec<Trial> {
    let (mut run, scenario) = parse(args);
    let trials: Vec<&str> = (scenario.trials)().into_iter().filter(|trial| run.wants(trial)).collect();
    if trials.is_empty() {
        return vec![test(name, tier, move || Played::play(scenario, &run).of_all())];
    }
    let is_chosen = |trial: &&&str| {
        let test = test(&format!("{name}::{trial}"), tier, || Ok(()));
        !arguments.is_filtered_out(&test) && !arguments.is_ignored(&test)
    };
    run.only = trials.iter().filter(is_chosen).map(|trial| trial.to_string()).collect();
    let shared = Arc::new((run, OnceLock::new()));
    let of_trial = |trial: &'static str| {
        let shared = Arc::clone(&shared);
        let result = move || shared.1.get_or_init(|| Played::play(scenario, &shared.0)).of_trial(trial);
        test(&format!("{name}::{trial}"), tier, result)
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
    use xtask::test::subjects::SUBJECTS;

    use super::*;
    use crate::vm::SCENARIOS;

    #[test]
    fn every_scenario_is_run_with_all_its_trials() {
        let measurements = ["race", "fence-time"];
        for scenario in SCENARIOS.iter().filter(|scenario| !measurements.contains(&scenario.name)) {
            let is_whole = |run: Run| run.scenario == scenario.name && run.only.is_empty();
            assert!(IN_VMS.iter().any(|(.., args)| is_whole(parse(args).0)), "no test runs {}", scenario.name);
        }
    }

    #[test]
    fn every_slow_test_has_a_subject_and_every_subject_names_real_tests() {
        let on_clusters = WITHOUT_VMS.iter().map(|it| (it.0, it.1)).chain(IN_VMS.iter().map(|it| (it.0, it.1)));
        let all = xtask::test::without_clusters().chain(on_clusters.map(|(name, tier)| (name.into(), tier)));
        let slow: Vec<String> = all.filter(|(_, tier)| *tier == Subject).map(|(name, _)| name).collect();
        // A change of the dependencies runs all scenarios, and so would hide one that was forgotten.
        let specific = || SUBJECTS.iter().filter(|subject| subject.name != "dependencies");
        for name in &slow {
            assert!(specific().any(|subject| subject.has_test(name)), "add {name} to xtask/src/test/subjects.rs");
        }
        SUBJECTS.iter().for_each(|subject| assert_eq!(subject.unknown_tests(&slow), [""; 0]));
    }

    #[test]
    fn names_are_unique() {
        let tests = tests(&Arguments::default());
        assert_eq!(tests.iter().map(Trial::name).collect::<BTreeSet<_>>().len(), tests.len());
    }

    #[test]
    fn a_trial_passes_only_if_it_ran_and_every_failure_has_an_owner() {
        let passes = |trials: &[(&str, bool)], rest: bool| {
            let (mut story, result) = (Story::begin(), |ok: bool| ok.ok_or(anyhow!("it broke")));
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
