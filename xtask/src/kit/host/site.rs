//! A kit on this machine, and the steps that the verbs are made of.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use fs_err as fs;

use super::console::{BOOT_WITHIN, Console};
use super::hypervisor::{self, Hypervisor, Machine, Power, Role};
use super::libvirt::Libvirt;
use super::place::{self, Place};
use super::qemu::Qemu;
use super::record::{Inode, Made, Record};
use super::storage::{self, LUNS, Storage};
use super::switch::{PORTS, Switch};
use super::user::say;
use crate::image::unpacked::Unpacked;
use crate::kit::manifest::{self, Manifest};
use crate::qemu::Accelerator;
use crate::{process, wait};

/// The subfolder of a kit in which the host keeps its files.
pub const FOLDER: &str = "host";
/// The extension of a directory with the contents of an image.
const UNPACKED: &str = "unpacked";
/// Covers the stop of a service, and an unmount that waits for a fence.
const SHUTDOWN_WITHIN: Duration = Duration::from_secs(180);
const PROGRESS_EVERY: Duration = Duration::from_secs(10);
/// The pause between two attempts that cost the VMs time.
const RETRY_AFTER: Duration = Duration::from_millis(200);

pub struct Site {
    pub folder: PathBuf,
    pub manifest: Manifest,
    pub record: Record,
    pub place: Place,
    pub hypervisor: Box<dyn Hypervisor>,
}

impl Site {
    /// The VMs of the kit in this folder. `None` if none were made.
    pub fn find(folder: &Path) -> Result<Option<Self>> {
        let manifest = Manifest::read(folder)?;
        let folder = fs::canonicalize(folder)?;
        let files = folder.join(FOLDER);
        place::require_owner(&files, rustix::process::geteuid().as_raw())?;
        let Some(mut record) = Record::read(&files)? else { return Ok(None) };
        if record.inode != Inode::of(&files)? {
            say("This folder is a copy. Its VMs are its own, and they are off.");
            record.claim(&files)?;
        }
        Ok(Some(Self::new(folder, manifest, record)))
    }

    /// Like [`Site::find`], for VMs that must exist and have their sockets.
    pub fn open(folder: &Path) -> Result<Self> {
        let mut site = Self::find(folder)?.context("the kit has no VMs yet; `cargo xtask kit start` makes them")?;
        site.renew_lost_sockets()?;
        Ok(site)
    }

    /// Replaces the directory of the sockets, unless a VM runs, which would still listen in the old one.
    pub(super) fn renew_lost_sockets(&mut self) -> Result<()> {
        if self.place.owns_sockets() {
            return Ok(());
        }
        let is_off =
            self.nodes_with(Power::Off)? == self.names() && self.hypervisor.power(storage::NAME)? == Power::Off;
        ensure!(is_off, "{}; run `cargo xtask kit stop --force`, then `start`", self.sockets_are_lost());
        self.switch().daemon().kill()?;
        self.record.sockets = Place::create(&self.place.files)?.sockets;
        *self = Self::new(self.folder.clone(), self.manifest.clone(), self.record.clone());
        self.save()
    }

    fn sockets_are_lost(&self) -> String {
        format!("the VMs have lost their sockets in {}", self.place.sockets.display())
    }

    pub(super) fn new(folder: PathBuf, manifest: Manifest, record: Record) -> Self {
        let place = Place { files: folder.join(FOLDER), sockets: record.sockets.clone() };
        let hypervisor: Box<dyn Hypervisor> = match record.libvirt.clone() {
            Some(uri) => Box::new(Libvirt {
                place: place.clone(),
                uri,
                id: record.host_id.clone(),
                cluster: record.name.clone(),
            }),
            None => Box::new(Qemu(place.clone())),
        };
        Self { folder, manifest, record, place, hypervisor }
    }

    pub(super) fn save(&self) -> Result<()> {
        self.record.write(&self.place.files)
    }

    pub fn switch(&self) -> Switch<'_> {
        Switch(&self.place)
    }

    pub fn storage(&self) -> Storage<'_> {
        let disks = LUNS.map(|(name, _)| self.place.file(name, "raw"));
        Storage { place: &self.place, disks, tcp_port: self.record.storage_port }
    }

    /// The names of the nodes that have a VM.
    pub fn names(&self) -> Vec<String> {
        self.record.nodes.iter().map(|node| node.name.clone()).collect()
    }

    pub fn node(&self, name: &str) -> Result<&Made> {
        let found = self.record.nodes.iter().find(|node| node.name == name);
        found.with_context(|| format!("there is no node `{name}`; the nodes are {}", self.names().join(", ")))
    }

    /// The nodes whose VMs are in this state.
    pub fn nodes_with(&self, power: Power) -> Result<Vec<String>> {
        let mut found = Vec::new();
        for name in self.names() {
            if self.hypervisor.power(&name)? == power {
                found.push(name);
            }
        }
        Ok(found)
    }

    pub fn console_socket(&self, name: &str) -> PathBuf {
        self.place.socket(name, "tty")
    }

    /// The console of a node, at its prompt.
    pub fn console(&self, name: &str) -> Result<Console> {
        self.node(name)?;
        ensure!(self.place.owns_sockets(), self.sockets_are_lost());
        Console::open(&self.console_socket(name), name)
    }

    /// Runs a command in the root shell of a node, which must succeed, and returns its output.
    pub fn run(&self, name: &str, command: &str) -> Result<String> {
        self.console(name)?.run(command, BOOT_WITHIN)?.output()
    }

    pub(super) fn machine(&self, name: &str) -> Result<Machine> {
        let Made { mac, port, memory_mib, image_sha256, .. } = self.node(name)?.clone();
        let unpacked = Some(self.unpacked(&image_sha256)).filter(|files| files.0.exists());
        let (image, wire) = (self.place.file(name, "img"), self.switch().socket(port));
        let node = hypervisor::Node { image, unpacked, mac, wire, login: Some(self.storage().login(port)) };
        Ok(Machine { name: name.into(), memory_mib, console: self.console_socket(name), role: Role::Node(node) })
    }

    /// Gives a node of the kit the current image, and a VM if it has none. The VM must be off.
    pub(super) fn install(&mut self, node: &manifest::Node) -> Result<()> {
        let nodes = &self.record.nodes;
        let known = nodes.iter().position(|made| made.name == node.name);
        let free = (0..PORTS).find(|port| nodes.iter().all(|made| made.port != *port));
        let port = known.map(|at| nodes[at].port).or(free).context("the switch has no free port")?;
        let image = self.place.file(&node.name, "img");
        self.copy_disk(manifest::IMAGE, &image)?;
        self.unpack_for_emulation(&image)?;
        let (memory_mib, image_sha256) = (self.manifest.memory_mib, self.manifest.image_sha256.clone());
        let made = Made { name: node.name.clone(), mac: node.mac.clone(), port, memory_mib, image_sha256 };
        match known {
            Some(at) => self.record.nodes[at] = made,
            None => self.record.nodes.push(made),
        }
        self.save()?;
        self.remove_unused_images()?;
        self.hypervisor.define(&self.machine(&node.name)?)
    }

    fn unpacked(&self, image_sha256: &str) -> Unpacked {
        Unpacked(self.place.file(image_sha256, UNPACKED))
    }

    /// An emulated processor spends three quarters of a boot in the firmware and on decompressing the kernel.
    fn unpack_for_emulation(&self, image: &Path) -> Result<()> {
        let files = self.unpacked(&self.manifest.image_sha256);
        let is_emulated = matches!(hypervisor::accelerator(), Accelerator::Emulation);
        if is_emulated && self.record.libvirt.is_none() && !files.0.exists() {
            files.make(image)?;
        }
        Ok(())
    }

    fn remove_unused_images(&self) -> Result<()> {
        for entry in fs::read_dir(&self.place.files)? {
            let path = entry?.path();
            let is_used = self.record.nodes.iter().any(|node| self.unpacked(&node.image_sha256).0 == path);
            if path.extension().is_some_and(|extension| extension == UNPACKED) && !is_used {
                fs::remove_dir_all(path)?;
            }
        }
        Ok(())
    }

    /// Whether a node has a VM as the kit describes it.
    pub(super) fn is_current(&self, node: &manifest::Node) -> bool {
        let Manifest { image_sha256, memory_mib, .. } = &self.manifest;
        self.node(&node.name).is_ok_and(|made| made.image_sha256 == *image_sha256 && made.memory_mib == *memory_mib)
    }

    /// Converts a VHDX of the kit. The raw file appears only when it is complete.
    pub(super) fn copy_disk(&self, vhdx: &str, raw: &Path) -> Result<()> {
        let part = tempfile::NamedTempFile::new_in(&self.place.files)?;
        let mut convert = Command::new("qemu-img");
        convert.args(["convert", "-f", "vhdx", "-O", "raw"]).arg(self.folder.join(vhdx)).arg(part.path());
        process::output(&mut convert)?;
        part.persist(raw)?;
        Ok(())
    }

    /// The file that exists while a node lacks its shared disks.
    pub(super) fn detached_mark(&self, name: &str) -> PathBuf {
        self.place.file(name, "detached")
    }

    /// Boots those of the nodes that are off.
    pub fn power_on(&self, names: &[String]) -> Result<()> {
        at_once(names, |name| {
            if self.hypervisor.power(name)? != Power::Off {
                return Ok(());
            }
            place::remove_file(&self.detached_mark(name))?;
            self.hypervisor.power_on(&self.machine(name)?)?;
            self.switch().set_link(self.node(name)?.port, true)
        })
    }

    /// Cuts the power of these VMs.
    pub fn power_off(&self, names: &[String]) -> Result<()> {
        at_once(names, |name| self.hypervisor.power_off(name))
    }

    /// A paused node may have been fenced, and a storage that restarts may forget that. A silent one may be paused.
    pub(super) fn power_off_paused(&self) -> Result<()> {
        self.power_off(&[self.nodes_with(Power::Paused)?, self.nodes_with(Power::Silent)?].concat())
    }

    /// Shuts a node down in order, if it is on.
    pub fn shut_down(&self, name: &str) -> Result<()> {
        if matches!(self.hypervisor.power(name)?, Power::Off | Power::Paused) {
            return self.hypervisor.power_off(name);
        }
        let mut console = self.console(name)?;
        console.power_off()?;
        let is_off = || Ok(self.hypervisor.power(name)? == Power::Off);
        wait_for(&format!("{name} to switch itself off"), SHUTDOWN_WITHIN, is_off)
    }

    /// Waits until a node is a member and has mounted.
    pub fn wait_mounted(&self, name: &str) -> Result<()> {
        say(format_args!("Waiting for {name} to join and mount."));
        let timeout_s = BOOT_WITHIN.as_secs() / 2;
        self.run(name, &format!("quorate wait --mounted --timeout {timeout_s}")).map(drop)
    }

    /// Fails unless the VMs of all nodes run.
    pub(super) fn require_all_on(&self) -> Result<()> {
        let is_on = self.nodes_with(Power::On)? == self.names();
        ensure!(is_on, "not all nodes are running; run `cargo xtask kit start` first");
        Ok(())
    }
}

/// Does something for all names at the same time. Returns the first error when all are done.
pub fn at_once(names: &[String], action: impl Fn(&str) -> Result<()> + Sync) -> Result<()> {
    std::thread::scope(|scope| {
        let threads: Vec<_> = names.iter().map(|name| scope.spawn(|| action(name))).collect();
        threads.into_iter().try_for_each(|thread| thread.join().expect("the thread does not panic"))
    })
}

/// Waits for a condition, and says so from time to time.
pub fn wait_for(what: &str, within: Duration, mut holds: impl FnMut() -> Result<bool>) -> Result<()> {
    let (started, mut next) = (Instant::now(), PROGRESS_EVERY);
    wait::until(what, within, || {
        if holds()? {
            return Ok(Some(()));
        }
        if started.elapsed() > next {
            say(format_args!("Still waiting for {what} ({} s).", next.as_secs()));
            next += PROGRESS_EVERY;
        }
        std::thread::sleep(RETRY_AFTER);
        Ok(None)
    })
}

#[cfg(test)]
pub(super) mod tests {
    use std::ops::{Deref, DerefMut};

    use super::super::hypervisor::OneNode;
    use super::*;

    /// A site that removes its sockets when it is dropped.
    pub struct Found(Site);

    impl Found {
        pub fn at(folder: &Path) -> Self {
            Self(Site::open(folder).unwrap())
        }

        /// A kit whose only node, anna, is off.
        pub fn new(folder: &Path) -> Self {
            let manifest = serde_json::json!({
                "id": "1", "name": "acme", "version": 1, "image_sha256": "", "memory_mib": 512, "gateway": "10.0.0.1",
                "prefix": 24, "directory": "/storage", "data_bytes": 0, "nodes": [],
            });
            fs::create_dir(folder).unwrap();
            fs::write(folder.join(manifest::FILE), manifest.to_string()).unwrap();
            let anna = Made { name: "anna".into(), mac: "".into(), port: 0, memory_mib: 512, image_sha256: "".into() };
            Record { nodes: vec![anna], ..Record::default() }.claim(&folder.join(FOLDER)).unwrap();
            Self::at(folder)
        }
    }

    impl Deref for Found {
        type Target = Site;

        fn deref(&self) -> &Site {
            &self.0
        }
    }

    impl DerefMut for Found {
        fn deref_mut(&mut self) -> &mut Site {
            &mut self.0
        }
    }

    impl Drop for Found {
        fn drop(&mut self) {
            let _ = fs::remove_dir_all(&self.place.sockets);
        }
    }

    #[test]
    fn only_the_owner_may_use_the_vms() {
        let (dir, user) = (tempfile::tempdir().unwrap(), rustix::process::geteuid().as_raw());
        place::require_owner(dir.path(), user).unwrap();
        assert!(place::require_owner(dir.path(), user + 1).unwrap_err().to_string().contains("as that user"));
    }

    #[test]
    fn lost_sockets_are_replaced_only_when_no_vm_runs() {
        let dir = tempfile::tempdir().unwrap();
        let mut site = Found::new(&dir.path().join("kit"));
        let lost = site.place.sockets.clone();
        fs::remove_dir(&lost).unwrap();
        site.hypervisor = Box::new(OneNode(Power::Silent.into()));
        assert!(site.renew_lost_sockets().unwrap_err().to_string().contains("--force"));
        assert_eq!(Record::read(&site.place.files).unwrap().unwrap().sockets, lost);
        site.power_off_paused().unwrap();
        site.renew_lost_sockets().unwrap();
        assert!(site.place.owns_sockets() && site.place.sockets != lost);
    }

    #[test]
    fn a_copy_has_its_own_vms_and_a_moved_folder_keeps_them() {
        let dir = tempfile::tempdir().unwrap();
        let [first, copied, moved] = ["first", "copied", "moved"].map(|name| dir.path().join(name));
        let original = Found::new(&first);
        fs::write(original.place.file("anna", "pid"), "").unwrap();
        process::output(Command::new("cp").arg("-al").arg(&first).arg(&copied)).unwrap();
        fs::rename(&first, &moved).unwrap();
        let (copy, same) = (Found::at(&copied), Found::at(&moved));
        assert_ne!(copy.record.host_id, original.record.host_id);
        assert_ne!(copy.place.sockets, original.place.sockets);
        assert!(!copy.place.file("anna", "pid").exists() && same.place.file("anna", "pid").exists());
        assert_eq!((&same.record.host_id, &same.place.sockets), (&original.record.host_id, &original.place.sockets));
        assert_eq!(Found::at(&copied).record.host_id, copy.record.host_id);
    }
}
