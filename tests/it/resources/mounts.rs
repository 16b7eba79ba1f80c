//! An ext4 on a loop device, which stands for a data disk.

use std::fs::File;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::os::unix::net::UnixListener;
use std::os::unix::process::ExitStatusExt;
use std::process::Command;

use quorate::base::service::Fault::{
    Busy, Errno, Exit, Misconfigured, MountRefused, MountUnderWay, NoDevice, NoJournal, NotFenced, NotInstalled,
    NotMounted, NotRunning, TooSmall, Unclean, Written,
};
use quorate::base::service::Operation::{Check, Probe, Start, Stop};
use quorate::base::service::Outcome::{Done, DoneWithErrorMark, Failed, Found, FoundExclusive, Warning};
use quorate::config::service::{Kind, Required};

use super::rig::{Background, Rig, exists, isolated, read, script, sh, text};

/// Attaches a file to a free loop device. Without the lock two tests may pick one device, and the loser then has it
/// open for writing, like a second writer.
const ATTACH: &str = "flock /dev/loop-control losetup --find --show";

/// A loop device on this file. It is kept open, as the agent keeps its disks.
pub struct Disk {
    pub path: String,
    _open: File,
}

impl Disk {
    pub fn new(file: &str) -> Disk {
        let path = sh(&format!("truncate -s '>16M' {file}; {ATTACH} {file}"));
        // The kernel keeps the flag of an earlier user of the loop device.
        sh(&format!("blockdev --setrw {path}"));
        Disk { _open: File::open(&path).unwrap(), path }
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        sh(&format!("losetup --detach {}", self.path));
    }
}

/// A data disk with an ext4, and its mount.
fn formatted(remove: &str) -> (Rig, Disk) {
    let disk = Disk::new("/run/image");
    sh(&format!("mkfs.ext4 -q {}", disk.path));
    (mount_of(&disk, remove), disk)
}

/// Gives the disk the name /run/disk, and returns its mount on /run/www.
pub fn mount_of(disk: &Disk, remove: &str) -> Rig {
    sh(&format!("ln -sfn {} /run/disk", disk.path));
    let (device, directory, options) = (text("/run/disk"), text("/run/www"), text("noatime"));
    let mut rig = Rig::new(Kind::Mount { device, directory, file_system: text(""), options, remove: text(remove) });
    rig.task.data.push(text(&disk.path)).unwrap();
    rig
}

#[test]
fn a_mount_is_started_checked_and_taken_from_its_users() {
    isolated(|| {
        let (rig, _disk) = formatted("db/pid\0absent/pid");
        for (operation, want) in [(Probe, Done), (Stop, Done), (Start, Done), (Check, Done), (Probe, Found)] {
            assert_eq!(rig.expect(operation, want), "");
        }
        sh("cd /run/www; mkdir db inner; touch db/pid; mount -t tmpfs none inner");
        rig.expect(Start, Done);
        assert!(exists("/run/www/db/pid"), "a daemon may be running");

        let mut polite = Background::sleep("cd /run/www; exec sleep 600");
        let mut deaf = Background::sleep("trap '' TERM; exec sleep 600 </run/www/db/pid");
        let elsewhere = "umount -R /run/www; cd /run/www; exec sleep 600";
        let mut container = Background::sleep(&format!("exec unshare --mount sh -ec '{elsewhere}'"));
        let lines = rig.expect_after(2_000, Stop, Done);
        for (user, signal) in [(&mut polite, 15), (&mut deaf, 9)] {
            assert!(lines.contains(&format!("killed {} (sleep), which uses /run/www", user.0.id())), "{lines}");
            assert_eq!(user.0.wait().unwrap().signal(), Some(signal));
        }
        assert_eq!(container.0.try_wait().unwrap(), None);
        rig.expect(Check, Failed(NotRunning));

        rig.expect(Start, Done);
        assert!(!exists("/run/www/db/pid"));
        sh("touch /run/pid; rmdir /run/www/db; ln -s .. /run/www/db; mount -o remount,ro /run/www");
        rig.expect(Check, Failed(Errno(libc::EROFS as u8)));
        rig.expect(Stop, Done);
        rig.expect(Start, Failed(Errno(libc::EXDEV as u8)));
        assert!(exists("/run/pid"));

        // udev removes the names of a disk that has failed.
        sh("rm /run/disk");
        rig.expect(Stop, Done);
        assert!(!exists("/run/www/inner"));
    });
}

#[test]
fn a_mount_is_not_stopped_while_anything_holds_it() {
    isolated(|| {
        let (mut rig, _disk) = formatted("");
        rig.expect(Start, Done);
        let limit_ms = std::mem::replace(&mut rig.limit_ms, 200);
        let container = Background::sleep("exec unshare --mount sleep 600");
        let by = format!("/run/www is kept in use by the mount namespace of {} (sleep)", container.0.id());
        assert_eq!(rig.expect(Stop, Failed(Busy)), by);
        rig.expect(Probe, Found);
        drop(container);
        rig.limit_ms = limit_ms;
        rig.expect(Stop, Done);

        rig.expect(Start, Done);
        let inner = Disk::new("/run/www/image");
        rig.limit_ms = 200;
        assert!(rig.expect(Stop, Failed(Busy)).contains("by the loop device /dev/loop"));
        drop(inner);
        // This process stands for the agent.
        let _file = File::open("/run/www").unwrap();
        assert!(rig.expect(Stop, Failed(Busy)).contains("must not be killed"));
    });
}

#[test]
fn a_mount_is_not_stopped_by_the_loss_of_its_name() {
    isolated(|| {
        let (mut rig, disk) = formatted("");
        let (other, limit_ms) = (Disk::new("/run/other"), rig.limit_ms);
        let rename = format!("ln -sfn {} /run/disk", other.path);
        for (is_found, change) in [(false, "rm /run/disk"), (true, "rm /run/disk"), (false, &rename)] {
            sh(&format!("ln -sfn {} /run/disk", disk.path));
            rig.task.data[0] = text("/run/disk");
            rig.expect(Start, Done);
            let container = Background::sleep("exec unshare --mount sleep 600");
            if is_found {
                sh("umount /run/www");
                rig.assume(false);
                rig.expect(Probe, Found);
            }
            sh(change);
            rig.limit_ms = 200;
            rig.expect(Stop, Failed(Busy));
            rig.expect(Stop, Failed(Busy));
            rig.expect(Probe, Found);
            drop(container);
            rig.limit_ms = limit_ms;
            rig.expect(Stop, Done);
        }
    });
}

#[test]
fn a_probe_tells_a_hidden_mount_from_another_user_of_the_device() {
    isolated(|| {
        let (rig, _disk) = formatted("");
        let claim = File::options().read(true).custom_flags(libc::O_EXCL).open("/run/disk").unwrap();
        rig.expect(Probe, Failed(Busy));
        drop(claim);
        sh("mkdir /run/www; mount /run/disk /run/www");
        let _user = Background::sleep("cd /run/www; exec sleep 600");
        sh("umount --lazy /run/www");
        rig.expect(Probe, Found);
    });
}

#[test]
fn a_btrfs_is_found_by_its_source() {
    isolated(|| {
        sh("truncate -s 120M /run/image; mkfs.btrfs -q /run/image");
        let disk = Disk::new("/run/image");
        let rig = mount_of(&disk, "");
        sh("mkdir /run/elsewhere; mount /run/disk /run/elsewhere");
        rig.expect(Probe, Found);
        rig.expect(Stop, Done);
    });
}

#[test]
fn a_later_device_with_the_same_number_is_left_alone() {
    isolated(|| {
        let (rig, _disk) = formatted("");
        rig.expect(Start, Done);
        sh("umount /run/www; mkdir /run/elsewhere; mount /run/disk /run/elsewhere; rm /run/disk");
        let mut memory = rig.memory.get();
        memory.device.as_mut().unwrap().inode += 1;
        rig.memory.set(memory);
        rig.expect(Stop, Done);
        assert!(exists("/run/elsewhere/lost+found"));
    });
}

#[test]
fn a_device_is_examined_before_it_is_mounted() {
    isolated(|| {
        let (mut rig, _disk) = formatted("");
        rig.expect(Probe, Done);
        // Writes to the file are those of another node: they bypass the cache of the device.
        sh("dd if=/dev/zero of=/run/image bs=4k count=1 conv=notrunc");
        rig.expect(Probe, Failed(Misconfigured));
        sh("mkfs.ext4 -qF /run/image; debugfs -wR 'clri <2>' /run/image; debugfs -wR 'ssv state 2' /run/image");
        let lines = rig.expect(Start, Failed(MountRefused));
        assert!(
            lines.contains("kernel: EXT4-fs") && lines.contains("root inode") && !lines.contains("fsck"),
            "{lines}"
        );
        rig.expect(Stop, Done);

        let other = Disk::new("/run/other");
        rig.task.data[0] = text(&other.path);
        sh("mkfs.ext4 -qF /run/disk; mkdir -p /run/www; mount /run/disk /run/www");
        rig.expect(Probe, Failed(NotFenced));
        rig.expect(Start, Failed(NotFenced));
        rig.expect(Stop, Done);
        assert!(exists("/run/www/lost+found"), "a disk of the system is left alone");

        sh("rm /run/disk");
        rig.expect(Probe, Failed(NoDevice));
        // udev may be about to create it.
        rig.expect_after(2_000, Start, Failed(NoDevice));
        rig.task.dependent = true;
        rig.expect(Probe, Done);
    });
}

#[test]
fn an_ext4_that_is_marked_as_having_errors_is_mounted_without_an_fsck() {
    isolated(|| {
        let (rig, _disk) = formatted("");
        for program in ["fsck", "fsck.ext4", "e2fsck"] {
            script(&format!("/usr/local/sbin/{program}"), "touch /run/fsck");
        }
        sh("tune2fs -E force_fsck /run/image");
        for (operation, want) in [(Probe, Done), (Start, Done), (Check, DoneWithErrorMark), (Stop, Done)] {
            rig.expect(operation, want);
        }
        assert!(!exists("/run/fsck"));
        sh("/sbin/e2fsck -fp /run/image");
        rig.expect(Start, Done);
        rig.expect(Check, Done);
    });
}

#[test]
fn a_probe_warns_of_an_inactive_logical_volume_that_is_smaller_than_its_file_system() {
    isolated(|| {
        let disk = Disk::new("/run/image");
        let mut rig = mount_of(&disk, "");
        rig.task.dependent = true;
        let Kind::Mount { device, .. } = &mut rig.task.kind else { unreachable!() };
        *device = text("/dev/my-vg/www");
        assert_eq!(rig.expect(Probe, Done), "", "no such volume");
        sh(&format!("mkfs.ext4 -q -E offset=5242880 {} 8M", disk.path));
        for (kind, mib, want) in [("linear", 8, Done), ("linear", 4, Warning(TooSmall)), ("striped", 4, Done)] {
            let line =
                format!("/dev/my-vg/www|/dev/mapper/my--vg-www|{kind}|0|{}|/run/disk|1048576|1|4194304", mib << 20);
            script("/usr/local/sbin/lvm", &format!("echo '  {line}'"));
            rig.expect(Probe, want);
        }
    });
}

#[test]
fn a_probe_warns_of_a_device_that_is_smaller_than_its_file_system() {
    isolated(|| {
        for kind in ["ext4", "xfs", "btrfs"] {
            sh(&format!("rm -f /run/image; truncate -s 320M /run/image; mkfs.{kind} -q /run/image"));
            let disk = Disk::new("/run/image");
            let rig = mount_of(&disk, "");
            rig.expect(Probe, Done);
            sh("truncate -s 319M /run/image; losetup --set-capacity /run/disk");
            let lines = rig.expect(Probe, Warning(TooSmall));
            assert_eq!(lines, "/run/disk has 334495744 bytes on this node, and its contents need 335544320", "{kind}");
        }
    });
}

#[test]
fn a_probe_warns_of_what_else_would_fail_a_mount() {
    isolated(|| {
        let (mut rig, disk) = formatted("");
        sh("touch /run/www");
        rig.expect(Probe, Warning(Misconfigured));
        sh("rm /run/www; ln -s /srv /run/www; chown --no-dereference 1 /run/www");
        rig.expect(Probe, Warning(Misconfigured));
        sh("rm /run/www");
        rig.expect(Probe, Done);

        let read_only = sh(&format!("{ATTACH} --read-only /run/image"));
        let protected = Disk { _open: File::open(&read_only).unwrap(), path: read_only };
        mount_of(&protected, "").expect(Probe, Warning(Errno(libc::EROFS as u8)));

        sh(&format!("ln -sfn {} /run/disk", disk.path));
        let Kind::Mount { file_system, .. } = &mut rig.task.kind else { unreachable!() };
        *file_system = text("rare");
        for (code, want) in [(1, Warning(NotInstalled)), (0, Done)] {
            script("/usr/local/sbin/modprobe", &format!("[ $2 = fs-rare ] && exit {code}"));
            rig.expect(Probe, want);
        }
    });
}

/// The three file systems have a map of blocks, one level of extents, and two levels.
#[test]
fn a_journal_that_the_mount_would_erase_is_kept() {
    isolated(|| {
        for (mkfs, size, by_agent) in [
            ("ext3", "16M", false),
            ("ext4", "16M", false),
            ("ext4 -b 1024 -J size=200", "512M", false),
            ("ext4", "16M", true),
        ] {
            sh(&format!("rm -f /run/image; mkfs.{mkfs} -q -E lazy_journal_init /run/image {size}"));
            let disk = Disk::new("/run/image");
            let own = mount_of(&disk, "");
            let rig = if by_agent { file_system_agent(&disk, "/run/www", "rw") } else { own };
            rig.expect(Start, Done);
            sh("touch /run/www/synced; sync /run/www/synced; xfs_io -xc shutdown /run/www; umount /run/www");
            sh("debugfs -w -R 'feature ^needs_recovery' /run/disk");
            assert!(rig.expect(Start, Failed(Unclean)).contains("would erase the journal"), "{mkfs}");
            sh("e2fsck -y /run/disk || [ $? = 1 ]");
            rig.expect(Start, Done);
            assert!(exists("/run/www/synced"), "{mkfs}");
            rig.expect(Stop, Done);
        }
    });
}

#[test]
fn an_external_journal_that_the_mount_would_erase_is_kept() {
    isolated(|| {
        for block_bytes in [1024, 4096] {
            sh("rm -f /run/image /run/journal");
            let [disk, journal] = ["/run/image", "/run/journal"].map(Disk::new);
            sh(&format!("mke2fs -q -b {block_bytes} -O journal_dev {}", journal.path));
            sh(&format!("mkfs.ext4 -q -b {block_bytes} -J device={} {}", journal.path, disk.path));
            let mut rig = mount_of(&disk, "");
            rig.task.data.push(text(&journal.path)).unwrap();
            rig.expect(Start, Done);
            sh("touch /run/www/synced; sync /run/www/synced; xfs_io -xc shutdown /run/www; umount /run/www");
            sh("debugfs -w -R 'feature ^needs_recovery' /run/disk");
            assert!(rig.expect(Start, Failed(Unclean)).contains("would erase the journal"), "{block_bytes}");
        }
    });
}

#[test]
fn a_journal_that_cannot_be_read_is_not_taken_for_empty() {
    isolated(|| {
        let (rig, _disk) = formatted("");
        // The kernel does not use this copy of the journal's place, so it would mount.
        sh("debugfs -w -R 'ssv jnl_blocks[5] 99999999' /run/disk");
        assert!(rig.expect(Start, Failed(MountRefused)).contains("cannot read the journal"));
        sh("e2fsck -fy /run/disk || [ $? = 1 ]");
        rig.expect(Start, Done);
    });
}

#[test]
fn after_a_crash_only_a_file_system_with_a_journal_is_mounted() {
    isolated(|| {
        let (rig, _disk) = formatted("");
        for (feature, probed, want) in
            [("has_journal", Done, Done), ("^has_journal", Warning(NoJournal), Failed(Unclean))]
        {
            sh(&format!("mkfs.ext4 -qF -O {feature} /run/image"));
            rig.expect(Start, Done);
            sh("sync --file-system /run/www; cp /run/image /run/crashed");
            rig.expect(Stop, Done);
            sh("dd if=/run/crashed of=/run/image conv=notrunc");
            // While its owner has it mounted, it looks the same to a standby.
            rig.expect(Probe, probed);
            rig.expect(Start, want);
            rig.expect(Stop, Done);
        }
    });
}

/// Lets sysfs show a device of the device mapper with this uuid in the place of the disk. Only the VMs have real ones.
pub fn pretend_mapped(disk: &Disk, uuid: &str) {
    let dir = disk.path.replace("/dev", "/sys/block");
    sh(&format!("mount -t tmpfs none {dir}; mkdir {dir}/dm {dir}/slaves; echo {uuid} >{dir}/dm/uuid"));
}

#[test]
fn every_disk_below_a_volume_must_be_a_data_disk() {
    isolated(|| {
        let (mut rig, volume) = formatted("");
        let below = [Disk::new("/run/first"), Disk::new("/run/second")];
        pretend_mapped(&volume, "LVM-1");
        rig.expect(Probe, Failed(NotFenced));
        for disk in &below {
            sh(&format!("ln -s {} {}/slaves", disk.path, volume.path).replace("/dev", "/sys/block"));
        }
        for disk in &below {
            rig.task.data[0] = text(&disk.path);
            rig.expect(Probe, Failed(NotFenced));
            rig.expect(Start, Failed(NotFenced));
        }
        rig.task.data.push(text(&below[0].path)).unwrap();
        rig.expect(Probe, Done);
    });
}

#[test]
fn the_check_of_an_idle_mount_fails_when_the_disk_below_its_volume_is_removed() {
    isolated(|| {
        let ((mut rig, volume), below) = (formatted(""), Disk::new("/run/below"));
        let in_sysfs = |commands: String| sh(&commands.replace("/dev", "/sys/block"));
        pretend_mapped(&volume, "LVM-1");
        in_sysfs(format!("ln -s {} {}/slaves", below.path, volume.path));
        rig.task.data[0] = text(&below.path);
        rig.expect(Start, Done);
        rig.expect(Check, Done);
        // The kernel keeps the link to a disk that it has removed.
        in_sysfs(format!("cd {}/slaves; rm *; ln -s /dev/removed", volume.path));
        rig.expect(Check, Failed(NoDevice));
        rig.expect(Stop, Done);
    });
}

#[test]
fn the_protection_of_ext4_stops_a_second_mount() {
    isolated(|| {
        let (rig, _disk) = formatted("");
        let other_node = Disk::new("/run/image");
        sh(&format!("mkfs.ext4 -qF -O mmp /run/disk; mkdir /run/by-hand; mount {} /run/by-hand", other_node.path));
        assert_eq!(rig.expect(Probe, Done), "");
        let lines = rig.expect(Start, Failed(Busy));
        assert!(
            lines.starts_with("mmp: ") && lines.ends_with(&format!("{}; unmount it there", sh("uname -n"))),
            "{lines}"
        );
        rig.expect(Stop, Done);
    });
}

#[test]
fn the_protection_of_ext4_is_explained() {
    isolated(|| {
        let (mut rig, _disk) = formatted("");
        // The kernel refuses this option before it would wait.
        let Kind::Mount { options, .. } = &mut rig.task.kind else { unreachable!() };
        *options = text("unknown");
        sh("mkfs.ext4 -qF -b 1024 -O mmp /run/disk");
        let lines = rig.expect(Start, Failed(MountRefused));
        assert!(lines.contains("kernel: ext4: Unknown parameter 'unknown'") && lines.contains("-O ^mmp"), "{lines}");

        let block: u64 = sh("dumpe2fs -h /run/disk | sed -n 's/^MMP block number://p'").parse().unwrap();
        let image = File::options().write(true).open("/run/image").unwrap();
        let set_sequence = |sequence: u32| image.write_all_at(&sequence.to_le_bytes(), block * 1024 + 4).unwrap();
        set_sequence(1);
        assert!(rig.expect(Start, Failed(MountRefused)).contains("a wait of 22 s"));
        set_sequence(0xe24d_4d50);
        assert!(rig.expect(Start, Failed(Busy)).contains("clear_mmp"));
    });
}

#[test]
fn a_protected_ext4_is_mounted() {
    isolated(|| {
        let (rig, _disk) = formatted("");
        sh("mkfs.ext4 -qF -O mmp /run/disk");
        assert!(rig.expect(Start, Done).starts_with("mmp delays each failover"));
        for operation in [Check, Stop] {
            assert_eq!(rig.expect(operation, Done), "");
        }
    });
}

#[test]
fn only_links_of_root_lead_to_a_mount_point() {
    isolated(|| {
        let (rig, _disk) = formatted("");
        sh("cd /run; mkdir -m 755 etc app; ln -s app/link/new www; ln -s ../etc app/link");
        for opening in ["chown 1 app", "chmod 775 app", "chown -h 1 www"] {
            sh(&format!("cd /run; {opening}"));
            assert!(rig.expect(Start, Failed(Misconfigured)).contains("symbolic link"));
            assert!(!exists("/run/etc/new"));
            sh("cd /run; chown -h 0 app www; chmod 755 app");
        }
        rig.expect(Start, Done);
        assert!(exists("/run/etc/new/lost+found"));
        rig.expect(Stop, Done);
    });
}

#[test]
fn a_stop_spares_the_originals_of_what_is_bound_inside() {
    isolated(|| {
        let (rig, _disk) = formatted("");
        sh("cd /run; mount --make-shared .; for d in dev dev/shm; do mkdir $d; mount -t tmpfs none $d; done");
        let _sandboxed = Background::sleep("exec unshare --mount --propagation slave sleep 600");
        rig.expect(Start, Done);
        sh("cd /run; touch dev/shm/precious; mkdir www/dev; mount --rbind dev www/dev");
        rig.expect(Stop, Done);
        assert!(exists("/run/dev/shm/precious"));
    });
}

#[test]
fn a_stop_removes_a_busy_inner_mount_whose_name_is_not_utf8() {
    isolated(|| {
        let (rig, _disk) = formatted("");
        rig.expect(Start, Done);
        let inner = r"d=$(printf '/run/www/caf\351'); mkdir $d; mount -t tmpfs none $d; cd $d";
        let _user = Background::sleep(&format!("{inner}; exec sleep 600"));
        assert!(rig.expect(Stop, Done).contains("(sleep), which uses /run/www/caf"));
        assert!(!exists("/run/www/lost+found"));
    });
}

#[test]
fn a_mount_is_stopped_although_it_is_covered_frozen_and_has_a_socket() {
    isolated(|| {
        let (rig, _disk) = formatted("");
        rig.expect(Start, Done);
        sh("ln -s www /run/alias");
        let socket = OwnedFd::from(UnixListener::bind("/run/alias/socket").unwrap());
        let _server = Background(Command::new("sleep").arg("600").stdin(socket).spawn().unwrap());
        sh("fsfreeze --freeze /run/www; mount -t tmpfs none /run/www");
        assert_eq!(rig.expect(Check, Failed(NotRunning)), "another mount covers /run/www");
        let lines = rig.expect(Stop, Done);
        assert!(lines.contains("fsfreeze") && lines.contains("(sleep), which uses"), "{lines}");
    });
}

#[test]
fn a_script_without_its_file_system_leaves_the_proof_to_the_mount() {
    isolated(|| {
        let (mount, _disk) = formatted("");
        let mut rig = Rig::new(Kind::Program(text("/run/init")));
        rig.task.mounts.push([text("/run/disk"), text("/run/www")]).unwrap();
        rig.task.data = mount.task.data.clone();
        rig.assume(true);
        script("/run/init", "exit 4");
        mount.expect(Start, Done);
        sh("fsfreeze --freeze /run/www");
        assert!(rig.expect(Stop, Failed(Exit(4))).starts_with("ended the fsfreeze of /run/www"));
        sh("umount /run/www");
        rig.expect(Stop, Done);
    });
}

/// A script stands in for lvm, and a directory for the device mapper. The VMs have the real ones.
#[test]
fn a_volume_group_is_taken_over_before_it_is_activated() {
    isolated(|| {
        let (_, disk) = formatted("");
        let lvm = r#"/sbin/lvm "$@" --help >/dev/null || exit; case "$*" in
            vgs*) echo "  my-vm2|1|/run/disk|4096|$(cat /run/size || echo 4096)"; exit;;
            *'--activate y'*) mkdir -p /sys/block/x/dm; cd /sys/block/x/dm; echo my--vg-www >name; echo LVM-1 >uuid;;
            esac; echo "$*" >>/run/calls"#;
        script("/usr/local/sbin/lvm", lvm);
        script("/usr/local/sbin/dmsetup", "exit 1");
        let mut rig = Rig::new(Kind::Lvm(text("my-vg")));
        rig.expect(Start, Failed(NotFenced));
        sh("mount -t tmpfs none /sys/block; mount --bind /sys/block /sys/class/block");
        rig.task.data.push(text(&disk.path)).unwrap();
        sh("echo 2048 >/run/size");
        rig.expect(Probe, Warning(TooSmall));
        sh("echo 8192 >/run/size");
        for (operation, want) in [(Probe, Done), (Stop, Done), (Start, Done), (Check, Done), (Probe, Found)] {
            rig.expect(operation, want);
        }
        for (open, target, want) in [(0, "linear", Found), (1, "linear", FoundExclusive), (0, "raid", FoundExclusive)] {
            script("/usr/local/sbin/dmsetup", &format!("[ $1 = info ] && echo {open} || echo 0 8 {target} 8:0 0"));
            rig.expect(Probe, want);
        }
        let calls = read("/run/calls");
        let verbs: Vec<_> = calls.lines().map(|call| call.split_once(" --config").unwrap().0).collect();
        assert_eq!(
            verbs,
            ["vgchange --yes --systemid my-vm1", "vgchange --setautoactivation n", "vgchange --activate y"]
        );
        assert!(calls.contains(r#"system_id="my-vm1" extra_system_ids=["my-vm2"]"#), "{calls}");
        sh("mkdir /sys/block/x/slaves; ln -s gone /sys/block/x/slaves/sdb");
        assert_eq!(rig.expect(Check, Failed(NoDevice)), "the disks of my-vg were removed");
        let limit_ms = std::mem::replace(&mut rig.limit_ms, 100);
        rig.expect(Stop, Failed(Busy));
        script("/usr/local/sbin/dmsetup", "rm -r /sys/block/x");
        rig.limit_ms = limit_ms;
        rig.expect(Stop, Done);
        rig.expect(Check, Failed(NotRunning));
    });
}

#[test]
fn a_mount_that_another_namespace_has_kept_from_its_stop_is_started_again() {
    isolated(|| {
        let (mut rig, _disk) = formatted("");
        rig.expect(Start, Done);
        let _sandbox = Background::sleep("echo kept >/run/www/file; exec unshare --mount sleep 600");
        rig.limit_ms = 300;
        rig.expect(Stop, Failed(Busy));
        assert_eq!(read("/run/www/file"), "");
        // A file system that was only found out of sight may have a daemon of its own there.
        let own = rig.memory.take();
        rig.expect(Probe, Found);
        rig.expect(Start, Failed(Busy));
        rig.memory.set(own);
        rig.expect(Start, Done);
        rig.expect(Check, Done);
        assert_eq!(read("/run/www/file"), "kept");
    });
}

#[test]
fn the_agent_filesystem_finds_a_conflict_only_if_its_device_is_in_use() {
    isolated(|| {
        let (mount, disk) = formatted("");
        script("/run/ocf/resource.d/heartbeat/Filesystem", "exit 0");
        let parameters = text(&format!("device={}", disk.path));
        let mut rig = Rig::new(Kind::Agent { agent: text("heartbeat:Filesystem"), name: text(""), parameters });
        rig.task.exclusive = true;
        rig.task.data.push(text(&disk.path)).unwrap();
        rig.expect(Probe, Found);
        mount.expect(Start, Done);
        rig.expect(Probe, FoundExclusive);
    });
}

#[test]
fn the_agent_filesystem_mounts_only_what_a_fence_covers() {
    isolated(|| {
        let (_, disk) = formatted("");
        sh("truncate -s 1M /run/other");
        let other = Disk::new("/run/other");
        let mut rig = file_system_agent(&disk, "/mnt", "rw");
        rig.task.data[0] = text(&other.path);
        rig.expect(Probe, Warning(NotFenced));
        rig.expect(Start, Failed(NotFenced));
        rig.task.exclusive = false;
        rig.expect(Start, Done);
        rig.expect(Stop, Done);
    });
}

/// As fsck does, and as dd does.
#[test]
fn nothing_is_mounted_beside_a_writer_of_the_device() {
    isolated(|| {
        let (rig, disk) = formatted("");
        let agent = file_system_agent(&disk, "/mnt", "");
        for mode in ["O_RDWR | O_EXCL", "O_WRONLY"] {
            let open = format!("$^F = 9; sysopen(F, \"{}\", {mode}) or die; exec qw(sleep 600)", disk.path);
            let _program = Background::sleep(&format!("exec perl -MFcntl -e '{open}'"));
            rig.expect(Start, Failed(Written));
            agent.expect(Start, Failed(Written));
        }
        // This process stands for the agent, which opens its disks for writing.
        let _own = File::options().write(true).open(&disk.path).unwrap();
        rig.expect(Start, Done);
        rig.expect(Stop, Done);
    });
}

#[test]
fn all_devices_of_a_file_system_must_be_fenced() {
    isolated(|| {
        for format in [
            "mkfs.btrfs -qf $first $second",
            "mke2fs -qF -b 4096 -O journal_dev $second; mkfs.ext4 -qF -b 4096 -J device=$second $first",
        ] {
            sh("rm -f /run/first /run/second; truncate -s 200M /run/first /run/second");
            let [first, second] = ["/run/first", "/run/second"].map(Disk::new);
            sh(&format!("first={}; second={}; {format}", first.path, second.path));
            let mut rig = mount_of(&first, "");
            rig.expect(Probe, Failed(NotFenced));
            rig.expect(Start, Failed(NotFenced));
            rig.task.data.push(text(&second.path)).unwrap();
            rig.expect(Probe, Done);
        }
    });
}

#[test]
fn a_stop_names_the_repair_that_it_waits_for() {
    isolated(|| {
        let (mut rig, disk) = formatted("");
        rig.expect(Start, Done);
        let open = format!("$^F = 9; sysopen(F, \"{}\", O_RDWR | O_EXCL) or die; exec qw(sleep 600)", disk.path);
        let _fsck = Background::sleep(&format!("umount /run/www; exec perl -MFcntl -e '{open}'"));
        rig.limit_ms = 300;
        rig.expect(Stop, Failed(Written));
    });
}

/// A stand-in for the agent Filesystem, which mounts the disk with these options.
pub fn file_system_agent(disk: &Disk, directory: &str, options: &str) -> Rig {
    let actions = r#"cd /; at=$OCF_RESKEY_directory; mkdir -p $at; case $1 in
        start) mount -o "$OCF_RESKEY_options" $OCF_RESKEY_device $at;;
        stop) ! grep -q " $at " /proc/mounts || umount $at;;
        monitor) grep -q " $at " /proc/mounts || exit 7;; esac"#;
    script("/run/ocf/resource.d/heartbeat/Filesystem", actions);
    let parameters = text(&format!("device={}\0directory={directory}\0options={options}", disk.path));
    let mut rig = Rig::new(Kind::Agent { agent: text("heartbeat:Filesystem"), name: text(""), parameters });
    rig.task.exclusive = true;
    rig.task.data.push(text(&disk.path)).unwrap();
    rig
}

/// The subvolumes of a btrfs share their device, and so do bind mounts.
#[test]
fn only_an_earlier_resource_excuses_another_mount_of_the_device() {
    isolated(|| {
        sh("truncate -s 120M /run/image; mkfs.btrfs -q /run/image");
        let disk = Disk::new("/run/image");
        let mut rig = file_system_agent(&disk, "/mnt", "rw");
        rig.task.dependent = true;
        for earlier in ["/run/elsewhere", "/run/top", "run-top.mount"] {
            rig.task.earlier_mount_points = [text(earlier)].into_iter().collect();
            rig.expect(Start, Done);
            sh(&format!("mkdir -p /run/top; mount {} /run/top", disk.path));
            let limit_ms = std::mem::replace(&mut rig.limit_ms, 1_000);
            rig.expect(Stop, if earlier.contains("top") { Done } else { Failed(Busy) });
            rig.limit_ms = limit_ms;
            sh("umount /run/top");
            rig.expect(Stop, Done);
        }
    });
}

/// The agent and systemd look only into their own mount table.
#[test]
fn a_container_keeps_what_another_program_has_unmounted() {
    isolated(|| {
        let (_, disk) = formatted("");
        let actions = format!(
            "start) mount {} /mnt;; stop) ! mountpoint -q /mnt || umount /mnt;;
             monitor) mountpoint -q /mnt || exit 7;;",
            disk.path
        );
        script("/run/ocf/resource.d/heartbeat/Filesystem", &format!("case $1 in {actions} esac"));
        let state = "$(mountpoint -q /mnt || echo in)active";
        let show = format!("show) printf 'LoadState=loaded\\nActiveState=%s\\nWhat={}\\n' {state};;", disk.path);
        script("/usr/local/sbin/systemctl", &format!("case $2 in {actions} {show} esac"));
        sh("mkdir -p /run/systemd/system");
        let parameters = text(&format!("device={}", disk.path));
        let agent = Kind::Agent { agent: text("heartbeat:Filesystem"), name: text(""), parameters };
        for kind in [agent, Kind::Unit(text("mnt.mount"))] {
            let [mut rig, mut next_agent] = [Rig::new(kind.clone()), Rig::new(kind)];
            for task in [&mut rig.task, &mut next_agent.task] {
                task.exclusive = true;
                task.data.push(text(&disk.path)).unwrap();
            }
            rig.expect(Start, Done);
            let container = Background::sleep("exec unshare --mount --propagation private sleep 999");
            let limit_ms = std::mem::replace(&mut rig.limit_ms, 300);
            assert!(rig.expect(Stop, Failed(Busy)).contains("the mount namespace of"));
            rig.limit_ms = limit_ms;
            rig.expect(Probe, FoundExclusive);
            next_agent.expect(Probe, FoundExclusive);
            drop(container);
            rig.expect(Stop, Done);
            rig.expect(Probe, Done);
        }
    });
}

/// With FUSE any user chooses that text.
#[test]
fn the_name_of_the_device_as_the_source_of_another_mount_is_no_finding() {
    isolated(|| {
        let (rig, disk) = formatted("");
        sh(&format!("mkdir /run/home; mount -t tmpfs {} /run/home", disk.path));
        rig.expect(Probe, Done);
    });
}

#[test]
fn a_users_namespace_does_not_keep_a_mount() {
    isolated(|| {
        let (mut rig, disk) = formatted("");
        rig.expect(Start, Done);
        let _user = Background::sleep("exec setpriv --reuid 65534 --regid 65534 --clear-groups unshare -Urm sleep 999");
        rig.limit_ms = 30_000;
        assert!(rig.expect(Stop, Done).contains("(sleep) of user 65534"));
        let agent = file_system_agent(&disk, "/mnt", "rw");
        agent.expect(Start, Done);
        let _user = Background::sleep("exec setpriv --reuid 65534 --regid 65534 --clear-groups unshare -Urm sleep 999");
        assert!(agent.expect(Stop, Done).contains("(sleep) of user 65534"));
    });
}

/// `quorate setup` runs this script on a node before it removes that node.
#[test]
fn setup_finds_the_users_of_a_disk() {
    isolated(|| {
        let (_, disk) = formatted("");
        let uses = || sh("sh src/admin/machines/in-use.sh /run/absent /run/disk");
        assert_eq!(uses(), "");
        for (user, want) in [
            ("exec sleep 600 3<>/run/disk", "open for writing"),
            ("exec unshare --mount sh -ec 'mount /run/disk /mnt; exec sleep 600'", "is mounted"),
            ("mount /run/disk /mnt; cd /mnt; umount --lazy /mnt; exec sleep 600", "is mounted"),
        ] {
            let _user = Background::sleep(user);
            assert!(uses().ends_with(want), "{}", uses());
        }
        let path = sh(&format!("{ATTACH} {}", disk.path));
        let _above = Disk { _open: File::open(&path).unwrap(), path };
        assert!(uses().ends_with("below a loop device"), "{}", uses());
    });
}

#[test]
fn a_required_mount_that_is_under_way_excuses_only_a_probe() {
    isolated(|| {
        let mut rig = Rig::new(Kind::Requires(Required::Mount { directory: text("/run/www"), file_system: text("") }));
        rig.expect(Probe, Failed(NotMounted));
        rig.task.mounts_are_under_way = true;
        rig.expect(Probe, Failed(MountUnderWay));
        rig.expect(Start, Failed(NotMounted));
        rig.expect(Check, Failed(NotMounted));
    });
}

#[test]
fn the_own_options_of_mount_have_their_effect() {
    isolated(|| {
        let (mut rig, _disk) = formatted("");
        for (list, want) in [
            ("defaults,nouser,auto,nofail,_netdev,x-a.b=c,X-d,comment=e,noowner,iversion", "rw,relatime private 0 755"),
            ("users,exec,shared,ro,rw", "rw,nosuid,nodev,relatime shared 0 755"),
            ("X-mount.owner=7,X-mount.mode=0700,user", "rw,nosuid,nodev,noexec,relatime private 7 700"),
        ] {
            let Kind::Mount { options, .. } = &mut rig.task.kind else { unreachable!() };
            *options = text(list);
            rig.expect(Start, Done);
            rig.expect(Check, Done);
            assert_eq!(sh("echo $(findmnt -no VFS-OPTIONS,PROPAGATION /run/www; stat -c '%u %a' /run/www)"), want);
            rig.expect(Stop, Done);
        }
    });
}

/// The objections to a change from a mount with the keys `old` to one with the keys `new`.
fn objections(old: &str, new: &str) -> Vec<String> {
    let cluster = |keys: &str| {
        let mount = format!("{{ kind = 'mount', device = '/run/disk', directory = '/run/www', {keys} }}");
        let text = read("configs/five-node.toml") + &format!("\n[[service]]\nname = 'web'\nresource = [{mount}]");
        Box::new(quorate::config::schema::text::cluster(&text).unwrap())
    };
    quorate::admin::text::mount_options::mistakes(Some(&cluster(old)), &cluster(new))
}

#[test]
fn the_kernel_is_asked_about_new_options_without_a_device() {
    isolated(|| {
        let (rig, _disk) = formatted("");
        let old = "options = 'noatime'";
        for (new, words) in [
            ("type = 'ext4', options = 'noatime,data=orderd'", "option `data=orderd` (ext4: Bad value for 'data')"),
            ("type = 'ext4', options = 'noatiem'", "could not mount /run/www: the kernel refuses the option `noatiem`"),
            ("options = 'X-mount.subdir=a'", "cannot guard a mount with the option `X-mount.subdir=a`"),
        ] {
            let found = objections(old, new);
            assert!(found.len() == 1 && found[0].contains(words), "{found:?}");
            assert!(objections(new, new).is_empty(), "the change is not about this mount");
        }
        let of_xfs = "options = 'logbufs=8'";
        for new in [
            "type = 'ext4', options = 'nouser,users,nofail,comment=a,data=ordered,journal_path=/dev/absent'",
            "type = 'f2fs-absent', options = 'noatiem'",
        ] {
            assert_eq!(objections(old, new), [""; 0]);
        }
        if sh("modprobe -q xfs || :; grep -w xfs /proc/filesystems || :").contains("xfs") {
            assert_eq!(objections(old, of_xfs), [""; 0], "a standby does not know the type");
        }
        rig.expect(Start, Done);
        assert_eq!(objections(old, of_xfs).len(), 1);
        rig.expect(Stop, Done);
    });
}
