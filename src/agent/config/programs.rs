//! Restricts the programs in configurations that arrive at run time. They may only name programs that the machine's
//! administrator has installed for this purpose, or that the agent already runs. Otherwise anyone with the cluster key
//! could run any program as root.
//!
//! Only heuristics and services are affected, because a node keeps the hooks, workload and mounts with which it was
//! started.

use std::fs::{File, Metadata};
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{Mode, OFlags};
use rustix::process::geteuid;

use super::refusal::{Refusal, because};
use crate::config::service::Kind;
use crate::config::{Cluster, Probe};

/// The directory for these programs.
const DIR: &str = "/etc/quorate/programs";
/// The file that lists the resources which services may use, one on each line.
const ALLOWED: &str = "/etc/quorate/allowed";
const ALLOWED_BYTES_MAX: usize = 16 * 1024;

/// Checks that every program of the next configuration is allowed on this machine. `restores`: its services are those
/// that this agent had before the last change.
pub fn in_place(running: &Cluster, next: &Cluster, restores: bool) -> Result<(), Refusal> {
    check(running, next, Path::new(DIR))?;
    if restores {
        return Ok(());
    }
    check_services(running, next, Path::new(DIR), Path::new(ALLOWED))
}

/// The refusal lists as many of the missing lines as it has room for.
fn check_services(running: &Cluster, next: &Cluster, dir: &Path, file: &Path) -> Result<(), Refusal> {
    let mut buffer = [0; ALLOWED_BYTES_MAX];
    let (mut read, mut refusal) = (None, None);
    for service in next.services.iter() {
        for ref kind in service.to_approve() {
            let (Some(name), word) = (needs_approval(kind, dir), kind.as_str()) else { continue };
            if running.services.has_approved(kind) {
                continue;
            }
            let length = read
                .get_or_insert_with(|| read_allowed(file, &mut buffer))
                .map_err(|why| because(format_args!("{} {why}", file.display())))?;
            let mut lines = buffer[..length].split(|byte| *byte == b'\n').filter_map(|line| str::from_utf8(line).ok());
            if lines.any(|line| line.trim().strip_prefix(word).is_some_and(|rest| rest.trim_start() == name)) {
                continue;
            }
            let refusal = refusal.get_or_insert_with(|| {
                because(format_args!(
                    "service {} has a resource that this node does not allow. On every node, add these lines to {}:",
                    service.name,
                    file.display()
                ))
            });
            let line = because(format_args!(" `{word} {name}`"));
            if !refusal.contains(line.as_str()) {
                // A line that does not fit is left out whole.
                let _ = refusal.push_str(&line);
            }
        }
    }
    refusal.map_or(Ok(()), Err)
}

/// The name under which a resource must be listed. A program in the directory need not be.
fn needs_approval<'a>(kind: &'a Kind, dir: &Path) -> Option<&'a str> {
    kind.approval().filter(|name| !(matches!(kind, Kind::Program(_)) && is_in(dir, name)))
}

/// Reads the list of allowed resources, and returns its length in bytes. A missing file is an empty list.
fn read_allowed(path: &Path, buffer: &mut [u8]) -> Result<usize, &'static str> {
    const UNTRUSTED: &str = "must be a readable file and not a link, and only root may write to it and its directory";
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let mut file = match rustix::fs::open(path, flags, Mode::empty()) {
        Err(rustix::io::Errno::NOENT) => return Ok(0),
        opened => File::from(opened.map_err(|_| UNTRUSTED)?),
    };
    path.parent().and_then(|dir| dir.metadata().ok()).filter(is_administrators).ok_or(UNTRUSTED)?;
    let about = file.metadata().ok().filter(|file| file.is_file() && is_administrators(file)).ok_or(UNTRUSTED)?;
    let text = buffer.get_mut(..about.len() as usize).ok_or("is larger than 16 KiB; remove unused lines")?;
    file.read_exact(text).map(|()| text.len()).map_err(|_| UNTRUSTED)
}

fn check(running: &Cluster, next: &Cluster, dir: &Path) -> Result<(), Refusal> {
    for (index, probe) in probes(next).enumerate() {
        let at = index + 1;
        let missing = match probe {
            Probe::Ping(_) | Probe::Tcp(_) | Probe::Link(_) | Probe::Disk(_) => false,
            _ if probes(running).any(|known| known == probe) => false,
            Probe::Program(argv) => !is_in(dir, argv.split('\0').next().unwrap_or_default()),
            Probe::Shell(_) => true,
        };
        if missing {
            let dir = dir.display();
            return Err(because(format_args!(
                "qdisk.heuristic[{at}].target: this program is not allowed: this node does not already run it, and \
                 it is not a file in {dir} that only root can write to. Install it there on every node, or boot all \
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
fn is_in(dir: &Path, program: &str) -> bool {
    // Compared as text, because `Path` ignores repeated slashes.
    let name = program.strip_prefix(dir.to_str().unwrap_or_default()).and_then(|rest| rest.strip_prefix('/'));
    name.is_some_and(|name| !name.contains('/'))
        && dir.symlink_metadata().is_ok_and(|dir| dir.is_dir() && is_administrators(&dir))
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

    fn program(argv: &str) -> Probe {
        Probe::Program(argv.try_into().unwrap())
    }

    fn with_resources(resources: &str) -> Cluster {
        let text = include_str!("../../../configs/two-node.toml");
        crate::config::schema::text::cluster(&format!("{text}[[service]]\nname = 's'\nresource = [{resources}]"))
            .unwrap()
    }

    #[test]
    fn new_resources_that_can_run_code_must_be_listed() {
        let dir = std::env::temp_dir().join(format!("quorate-allowed-{}", std::process::id()));
        std::fs::create_dir_all(&dir).unwrap();
        let chmod = |path: &Path, mode| std::fs::set_permissions(path, PermissionsExt::from_mode(mode)).unwrap();
        let put = |path: &Path, text: &str, mode| {
            std::fs::write(path, text).unwrap();
            chmod(path, mode);
        };
        let (file, installed) = (dir.join("allowed"), dir.join("installed"));
        chmod(&dir, 0o755);
        put(&installed, "", 0o755);
        let running = with_resources("{ kind = 'program', program = '/bin/x' }");
        let check = |next: &Cluster| check_services(&running, next, &dir, &file);
        let free = with_resources(&format!(
            "{{ kind = 'lvm', group = 'g' }}, {{ kind = 'port', port = 1 }}, {{ kind = 'address', address = \
             '10.0.0.9/8' }}, \
             {{ kind = 'program', program = '/bin/x', stop_ms = 999 }}, {{ kind = 'program', program = {installed:?} }}"
        ));
        assert_eq!(check(&free), Ok(()));

        let checked = with_resources("{ kind = 'program', program = '/bin/x', check = ['/bin/ask', '-q'] }");
        assert!(check(&checked).unwrap_err().ends_with("allowed: `program /bin/ask`"));
        assert_eq!(check_services(&checked, &checked, &dir, &file), Ok(()));

        let next = with_resources(
            "{ kind = 'mount', device = 'lun:0', directory = '/w' }, { kind = 'unit', unit = 'a.service' }, \
             { kind = 'agent', agent = 'p:t' }, { kind = 'program', program = '/bin/x', arguments = ['new'] }",
        );
        let missing = "allowed: `mount /w` `unit a.service` `agent p:t` `program /bin/x`";
        assert!(check(&next).unwrap_err().ends_with(missing));
        put(&file, "mount /www\n# unit a.service\nunit p:t\nprogram /bin\n", 0o644);
        assert!(check(&next).unwrap_err().ends_with(missing));
        // The file is read anew each time, so a node that refused in its initramfs accepts in the real root.
        let lines = "# web\nmount /w\r\n  unit\ta.service\nagent p:t\nprogram /bin/x";
        put(&file, lines, 0o644);
        assert_eq!(check(&next), Ok(()));

        let is_untrusted = || check(&next).unwrap_err().contains("only root may write");
        chmod(&dir, 0o777);
        assert!(is_untrusted());
        chmod(&dir, 0o755);
        chmod(&file, 0o664);
        assert!(is_untrusted() && check(&free).is_ok());
        put(&file, &lines.repeat(1000), 0o644);
        assert!(check(&next).unwrap_err().contains("larger than"));
        put(&installed, lines, 0o644);
        std::fs::remove_file(&file).unwrap();
        std::os::unix::fs::symlink(&installed, &file).unwrap();
        assert!(is_untrusted());
        std::fs::remove_dir_all(&dir).unwrap();
    }

    #[test]
    fn only_installed_or_configured_programs_may_run() {
        let dir = std::env::temp_dir().join(format!("quorate-programs-{}", std::process::id()));
        std::fs::create_dir_all(dir.join("below")).unwrap();
        let allow = |path: &Path, mode| std::fs::set_permissions(path, PermissionsExt::from_mode(mode)).unwrap();
        let put = |name: &str, mode| {
            let path = dir.join(name);
            std::fs::write(&path, "").unwrap();
            allow(&path, mode);
            path.to_str().unwrap().to_owned()
        };
        allow(&dir, 0o755);
        let (there, text, below) = (put("uplink", 0o755), put("README", 0o644), put("below/uplink", 0o755));
        let (everybodys, groups) = (put("everybodys", 0o777), put("groups", 0o775));
        let at = dir.to_str().unwrap();
        std::os::unix::fs::symlink("/bin/sh", dir.join("link")).unwrap();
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
            let refused = check(&running, &next, &dir);
            assert_eq!(refused.is_ok(), allowed, "{probe:?}: {refused:?}");
            if let Err(why) = refused {
                assert!(why.starts_with("qdisk.heuristic[2].target: "), "{why}");
            }
        }
        allow(&dir, 0o777);
        assert!(check(&running, &cluster(&[program(&there)]), &dir).is_err(), "others can write to the folder");
        std::fs::remove_dir_all(dir).unwrap();
    }
}
