//! Which slow tests depend on which files. `--changed` runs the tests of the subjects that a change touches, and a
//! result of any other test stays valid. The tests of every commit depend on all shipped code.

use std::path::Path;

use super::Tier;
use crate::git;

/// A part of the product. Both lists have beginnings of names, with blanks between them. `vm::storage::`
/// names one scenario, while `vm::storage` also names `vm::storage-five`.
pub struct Subject {
    pub name: &'static str,
    paths: &'static str,
    tests: &'static str,
}

pub const SUBJECTS: &[Subject] = &[
    Subject {
        name: "core",
        paths: "src/base/ src/cluster/ src/config/ src/disk/ src/scsi/ src/wire/ tests/sim/ tests/mutants/ \
                tests/model/ src/health/",
        tests: "sim:: explore mutants policy model",
    },
    Subject {
        name: "parsers",
        paths: "src/config/ src/disk/ src/scsi/ src/wire/ src/ui/console/ src/ui/input/query tests/fuzz/ \
                tests/system/src/local/releases tests/system/src/released",
        tests: "fuzz local::releases",
    },
    Subject {
        name: "membership",
        paths: "src/cluster/node/ src/cluster/policy/ src/cluster/rules/ src/cluster/state/ src/disk/ src/heuristics/ \
                src/agent/net/ src/agent/probes src/drv/probe src/drv/disk/qdisk tests/system/src/vm/qdisk/ \
                tests/system/src/vm/outage tests/system/src/vm/rounds tests/system/src/vm/same_lun",
        tests: "local::split containers::acceptance containers::two-nodes vm::qdisk vm::split vm::outage vm::same-lun",
    },
    Subject {
        name: "fencing",
        paths: "src/cluster/rules/ src/cluster/state/disks/ src/scsi/ src/drv/disk/ src/agent/storage/ src/cli/disk/ \
                src/admin/run/disk_test/ tests/lab/src/vm/target/ tests/scsi_differential/ tests/system/src/vm/lio/ \
                tests/system/src/vm/multipath/ tests/system/src/vm/check_disk tests/system/src/vm/input \
                tests/system/src/vm/late_write tests/system/src/vm/pr tests/system/src/vm/selftest",
        tests: "vm::lab vm::smoke vm::five-on vm::input vm::late-write vm::lio vm::check-disk vm::pr vm::multipath",
    },
    Subject {
        name: "file systems",
        paths: "src/cluster/lockspaces/ src/cluster/plocks/ src/agent/dlm/ src/agent/workload/ src/drv/dlm/ \
                src/drv/mount src/cli/mount src/cli/fstab/ tests/system/src/vm/gfs2/ tests/system/src/vm/volumes/",
        tests: "vm::gfs2 vm::formed vm::fstab vm::storage vm::locks vm::volumes",
    },
    Subject {
        name: "services",
        paths: "src/cluster/services/ src/agent/services/ src/resource/ tests/system/src/accidents/ \
                tests/system/src/vm/services/ dist/debian/root/usr/lib/quorate/docker-container",
        tests: "containers::web containers::accidents containers::engines containers::guards vm::services vm::guards \
                vm::thin-pool vm::nfs",
    },
    Subject {
        name: "reconfiguration",
        paths: "src/config/change src/agent/config/ src/agent/storage/ src/cli/config/ src/admin/change/ \
                src/admin/text/ src/admin/run/rolling tests/system/src/vm/new_disk",
        tests: "local::rivals vm::growth vm::new-disk",
    },
    Subject {
        name: "health",
        paths: "src/api/ src/ui/ src/agent/operator/ src/cli/control/ tests/system/src/accidents/ \
                tests/system/src/vm/health src/health/",
        tests: "containers::health vm::health",
    },
    Subject {
        name: "setup",
        paths: "src/admin/ src/cli/setup src/cli/ports tests/system/src/vm/setup/ tests/system/src/vm/setup/guest.rs \
                docs/guide/quick-start.md",
        tests: "vm::setup vm::iscsi-target vm::upkeep vm::formed vm::web-server vm::operations vm::kvm-hosts vm::nfs",
    },
    Subject {
        name: "commands",
        paths: "src/admin/ src/cli/operations/ tests/system/src/vm/life/ tests/system/src/released",
        tests: "vm::life vm::upgrade vm::upgrade-and-back vm::newest-gfs2 vm::newest-service",
    },
    Subject {
        name: "packages",
        paths: "dist/debian/ dist/quorate.spec xtask/src/package/ src/agent/host/ src/agent/net/cards src/drv/net/ \
                src/cli/child src/cli/system tests/system/src/containers",
        tests: "release containers::package vm::debian vm::fstab vm::networks vm::own-card vm::open-iscsi \
                vm::like-rhel vm::newest-gfs2 vm::newest-service",
    },
    Subject {
        name: "images",
        paths: "boards/ xtask/src/image/ xtask/src/release src/agent/init src/agent/operator/system_shell \
                src/agent/workload/recovery src/ui/console/ tests/system/src/vm/uefi tests/system/src/vm/appliance",
        tests: "release vm::uefi vm::release-image vm::appliance",
    },
    Subject {
        name: "cluster-test",
        paths: "src/trial/ src/admin/operations/cluster_test/ src/cli/witness/ src/agent/net/witness \
                tests/system/src/vm/formed/platform",
        tests: "vm::cluster-test vm::cluster-test-ext4",
    },
    Subject {
        name: "kit",
        paths: "boards/kit.toml xtask/src/kit/ xtask/src/qemu/ tests/system/src/vm/kit/",
        tests: "vm::kit",
    },
    Subject {
        name: "agent",
        paths: "src/agent/run/ src/agent/machine src/agent/worker src/agent/host/ src/drv/os/ src/drv/sys \
                src/drv/arena xtask/src/build xtask/src/static.ld tests/system/src/vm/long_run/",
        tests: "bench vm::health vm::long-run",
    },
    Subject { name: "benchmarks", paths: "tests/bench/", tests: "bench" },
    Subject {
        name: "saved cluster",
        paths: "tests/system/src/vm/formed/",
        tests: "vm::formed vm::fstab vm::storage vm::guards vm::thin-pool",
    },
    Subject { name: "fstab trials", paths: "tests/system/src/vm/formed/fstab/", tests: "vm::fstab" },
    Subject { name: "storage trials", paths: "tests/system/src/vm/formed/storage", tests: "vm::storage" },
    Subject { name: "a full queue", paths: "tests/system/src/vm/formed/storage/saturated", tests: "vm::storage::" },
    Subject { name: "guard trials", paths: "tests/system/src/vm/formed/guards", tests: "vm::guards" },
    Subject { name: "thin pool trials", paths: "tests/system/src/vm/formed/thin-pool/", tests: "vm::thin-pool" },
    Subject { name: "lock trials", paths: "tests/system/src/vm/locks/", tests: "vm::locks" },
    Subject { name: "boots of Debian", paths: "tests/system/src/vm/debian", tests: "vm::debian" },
    Subject {
        name: "procedures",
        paths: "tests/system/src/vm/setup/operations.rs docs/guide/gfs2.md docs/guide/nodes.md docs/guide/disks.md \
                docs/guide/stop-and-uninstall.md docs/guide/disaster-recovery.md",
        tests: "vm::operations",
    },
    Subject {
        name: "upkeep",
        paths: "docs/guide/monitoring.md docs/guide/settings.md docs/guide/stop-and-uninstall.md",
        tests: "vm::upkeep",
    },
    Subject { name: "page on services", paths: "docs/guide/services.md", tests: "vm::web-server" },
    Subject { name: "page on NFS", paths: "docs/guide/nfs.md", tests: "vm::nfs" },
    Subject { name: "page on a target", paths: "docs/guide/iscsi-target.md", tests: "vm::iscsi-target" },
    Subject { name: "mistakes", paths: "tests/system/src/vm/setup/mistakes.rs", tests: "vm::setup-mistakes" },
    Subject {
        name: "guest trials",
        paths: "tests/system/src/vm/setup/guest/ tests/system/src/vm/setup/guest.rs",
        tests: "vm::networks vm::own-card vm::kvm-hosts vm::open-iscsi vm::like-rhel vm::nfs vm::growth",
    },
    Subject { name: "boots that go wrong", paths: "tests/system/src/vm/setup/guest/boots", tests: "vm::open-iscsi" },
    Subject { name: "the rpm", paths: "tests/system/src/vm/setup/guest/rpm", tests: "vm::like-rhel" },
    Subject { name: "growth", paths: "tests/system/src/vm/setup/guest/growth", tests: "vm::growth" },
    Subject {
        name: "hypervisors",
        paths: "tests/system/src/vm/setup/guest/kvm-hosts tests/system/src/vm/setup/guest/unplug",
        tests: "vm::kvm-hosts",
    },
    Subject { name: "comments", paths: "src/", tests: "rustdoc" },
    Subject { name: "dependencies", paths: "Cargo.", tests: "sim:: fuzz release local:: containers:: vm::" },
];

fn has(beginnings: &str, name: &str) -> bool {
    beginnings.split_whitespace().any(|beginning| name.starts_with(beginning))
}

impl Subject {
    pub fn has_test(&self, test: &str) -> bool {
        has(self.tests, &format!("{test}::"))
    }

    /// A file of a scenario belongs only to the subjects that name it most closely.
    fn has_file(&self, file: &str) -> bool {
        let closeness = |subject: &Subject| {
            subject.paths.split_whitespace().filter(|beginning| file.starts_with(beginning)).map(str::len).max()
        };
        let closest = SUBJECTS.iter().filter_map(closeness).max();
        closeness(self).is_some() && (!file.starts_with("tests/system/") || closeness(self) == closest)
    }

    /// The entries of its list that begin none of these names.
    pub fn unknown_tests(&self, all: &[String]) -> Vec<&str> {
        let is_known = |entry: &str| all.iter().any(|name| format!("{name}::").starts_with(entry));
        self.tests.split_whitespace().filter(|entry| !is_known(entry)).collect()
    }
}

/// The subjects of these files.
pub fn touched(files: &[String]) -> impl Iterator<Item = &'static Subject> {
    SUBJECTS.iter().filter(|subject| files.iter().any(|file| subject.has_file(file) && !is_unit_test(file)))
}

/// Only `unit` compiles such a file.
fn is_unit_test(file: &str) -> bool {
    file.starts_with("src/") && file.ends_with("/tests.rs")
}

/// Everything but documents and tests.
fn is_shipped(file: &str) -> bool {
    let is_top_document = file.ends_with(".md") && !file.contains('/');
    !is_top_document && !has("docs/ tests/ .github/", file)
}

/// Does a change of these files void the result of a test?
fn voids(files: &[String], test: &str, tier: Tier) -> bool {
    match tier {
        Tier::Always => files.iter().any(|file| is_shipped(file)),
        Tier::Subject | Tier::OnRequest => touched(files).any(|subject| subject.has_test(test)),
    }
}

/// Does a result from this commit count for the checkout? Not if the commit is marked with `+`, for changes that were
/// not committed.
pub fn is_valid(root: &Path, commit: &str, test: &str, tier: Tier) -> bool {
    let is_hash = commit.len() >= 8 && commit.chars().all(|digit| digit.is_ascii_hexdigit());
    is_hash && git::changed_since(root, commit).is_ok_and(|files| !voids(&files, test, tier))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::paths;

    #[test]
    fn a_change_voids_only_what_depends_on_it() {
        let tests = [("unit", Tier::Always), ("sim::seeds", Tier::Subject), ("vm::thin-pool", Tier::Subject)];
        for (file, want) in [
            ("README.md", [false, false, false]),
            ("dist/cockpit/root/main.js", [true, false, false]),
            ("src/resource/mount.rs", [true, false, true]),
            ("src/cluster/rules/paxos.rs", [true, true, false]),
            ("src/agent/services/tests.rs", [true, false, false]),
            ("tests/sim/src/check/keys.rs", [false, true, false]),
            ("tests/system/src/vm/formed/trial.rs", [false, false, true]),
            ("tests/system/src/vm/formed/fstab/off.txt", [false, false, false]),
            ("Cargo.lock", [true, true, true]),
        ] {
            assert_eq!(tests.map(|(test, tier)| voids(&[file.into()], test, tier)), want, "{file}");
        }
    }

    /// Otherwise a file that is moved would silently leave its subject.
    #[test]
    fn every_path_exists() {
        for beginning in SUBJECTS.iter().flat_map(|subject| subject.paths.split_whitespace()) {
            let (dir, name) = beginning.rsplit_once('/').unwrap_or(("", beginning));
            let mut entries = fs_err::read_dir(paths::workspace().join(dir)).unwrap();
            assert!(entries.any(|entry| entry.unwrap().file_name().to_string_lossy().starts_with(name)), "{beginning}");
        }
    }
}
