//! Restricts the programs in configurations that arrive at run time. They may only name programs that the machine's administrator has
//! installed for this purpose, or that the agent already runs. Otherwise anyone with the cluster key could run any program as root.
//!
//! Only heuristics are affected, because a node keeps the hooks, payload and mounts with which it was started.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::process::geteuid;

use super::refusal::{Refusal, because};
use crate::config::{Cluster, Probe};

/// The directory for these programs.
const FOLDER: &str = "/etc/quorate/programs";

/// Checks that every program of the next configuration is allowed on this machine.
pub fn in_place(running: &Cluster, next: &Cluster) -> Result<(), Refusal> {
    check(running, next, Path::new(FOLDER))
}

fn check(running: &Cluster, next: &Cluster, folder: &Path) -> Result<(), Refusal> {
    for (index, probe) in probes(next).enumerate() {
        let at = index + 1;
        let missing = match probe {
            Probe::Ping(_) | Probe::Tcp(_) | Probe::Link(_) | Probe::Disk(_) => false,
            _ if probes(running).any(|known| known == probe) => false,
            Probe::Program(words) => !is_in(folder, words.split('\0').next().unwrap_or_default()),
            Probe::Shell(_) => true,
        };
        if missing {
            let folder = folder.display();
            return Err(because(format_args!(
                "qdisk.heuristic[{at}].target: `{probe}` is not allowed: this node does not already run it, and it is \
                 not a file in {folder} that only root can write to. Install it there on every node, or boot all \
                 nodes with this configuration"
            )));
        }
    }
    Ok(())
}

fn probes(cluster: &Cluster) -> impl Iterator<Item = &Probe> {
    cluster.qdisk.iter().flat_map(|qdisk| &qdisk.heuristics).map(|heuristic| &heuristic.probe)
}

/// True if this is an executable file directly in the directory, and only an administrator can have put it there.
fn is_in(folder: &Path, program: &str) -> bool {
    // Compared as text, because `Path` ignores repeated slashes.
    let name = program.strip_prefix(folder.to_str().unwrap_or_default()).and_then(|rest| rest.strip_prefix('/'));
    name.is_some_and(|name| !name.contains('/'))
        && folder.symlink_metadata().is_ok_and(|folder| folder.is_dir() && is_administrators(&folder))
        // Reject symbolic links: the target may be writable by other users.
        && Path::new(program)
            .symlink_metadata()
            .is_ok_and(|file| file.is_file() && file.mode() & 0o111 != 0 && is_administrators(&file))
}

/// True if only root, or the user that the agent runs as, can modify the file.
fn is_administrators(file: &Metadata) -> bool {
    [0, geteuid().as_raw()].contains(&file.uid()) && file.mode() & 0o022 == 0
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;
    use crate::config::Heuristic;
    use crate::config::build::Loopback;

    fn cluster(probes: &[Probe]) -> Cluster {
        let plan = Loopback { name: "a", id: 1, nodes: 2, first_port: 9000, key: [7; 32], data: "d", qdisk: Some("q") };
        let mut cluster = plan.cluster().unwrap();
        let heuristic =
            |probe: &Probe| Heuristic { probe: probe.clone(), score: 1, interval_ms: 2000, timeout_ms: 2000, tko: 3 };
        cluster.qdisk.as_mut().unwrap().heuristics = probes.iter().map(heuristic).collect();
        cluster
    }

    fn program(words: &str) -> Probe {
        Probe::Program(words.try_into().unwrap())
    }

    #[test]
    fn only_installed_or_configured_programs_may_run() {
        let folder = std::env::temp_dir().join(format!("quorate-programs-{}", std::process::id()));
        std::fs::create_dir_all(folder.join("below")).unwrap();
        let allow = |path: &Path, mode| std::fs::set_permissions(path, PermissionsExt::from_mode(mode)).unwrap();
        let put = |name: &str, mode| {
            let path = folder.join(name);
            std::fs::write(&path, "").unwrap();
            allow(&path, mode);
            path.to_str().unwrap().to_owned()
        };
        allow(&folder, 0o755);
        let (there, text, below) = (put("uplink", 0o755), put("README", 0o644), put("below/uplink", 0o755));
        let (everybodys, groups) = (put("everybodys", 0o777), put("groups", 0o775));
        let at = folder.to_str().unwrap();
        std::os::unix::fs::symlink("/bin/sh", folder.join("link")).unwrap();
        let shell = |line: &str| Probe::Shell(line.try_into().unwrap());
        let running = cluster(&[program("/bin/check\0eth0"), shell("check && true")]);
        for (probe, allowed) in [
            (Probe::Link("eth0".try_into().unwrap()), true),
            (program(&there), true),
            (program(&format!("{there}\0any\0arguments")), true),
            (program("/bin/check\0eth0"), true),
            (shell("check && true"), true),
            (program("/bin/check\0eth1"), false),
            (program("/bin/sh\0-c\0reboot"), false),
            (shell(&there), false),
            (program(&text), false),
            (program(&below), false),
            (program(&everybodys), false),
            (program(&groups), false),
            (program(&format!("{at}/link")), false),
            (program(&format!("{at}/absent")), false),
            (program(&format!("{at}/below/../uplink")), false),
            (program(&format!("{at}/..")), false),
            (program(at), false),
            (program(&format!("{at}-other/uplink")), false),
        ] {
            let next = cluster(&[Probe::Ping([127, 0, 0, 1].into()), probe.clone()]);
            let refused = check(&running, &next, &folder);
            assert_eq!(refused.is_ok(), allowed, "{probe:?}: {refused:?}");
            if let Err(why) = refused {
                assert!(why.starts_with("qdisk.heuristic[2].target: ") && why.contains(&probe.to_string()), "{why}");
            }
        }
        allow(&folder, 0o777);
        assert!(check(&running, &cluster(&[program(&there)]), &folder).is_err(), "others can write to the folder");
        std::fs::remove_dir_all(folder).unwrap();
    }
}
