//! ext4, xfs and btrfs on a loop device that fails. Its file lies on another file system, which refuses the writes.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::process::Command;

use quorate::base::service::Fault::{self, Busy, Damaged, Errno, Io};
use quorate::base::service::Operation::{Check, Probe, Start, Stop};
use quorate::base::service::Outcome::{Done, DoneAfterIoError, DoneWithErrorMark, Failed};

use super::mounts::{Disk, file_system_agent, mount_of};
use super::rig::{Background, Rig, alone, isolated, read, sh};
use crate::support::process::wait_until;

const TYPES: [&str; 3] = ["ext4", "xfs", "btrfs"];
const READ_ONLY: Fault = Errno(libc::EROFS as u8);

/// The smallest xfs has 300 MiB. The files are sparse.
fn formatted(kind: &str) -> (Rig, Disk) {
    sh("mkdir -p /run/san; ! mountpoint -q /run/san || umount --lazy /run/san; rm -f /run/outer
        truncate -s 1G /run/outer; mkfs.ext4 -q -O ^has_journal /run/outer; mount /run/outer /run/san");
    sh(&format!("truncate -s 300M /run/san/image; mkfs.{kind} -q /run/san/image"));
    let disk = Disk::new("/run/san/image");
    (mount_of(&disk, ""), disk)
}

fn started(kind: &str) -> (Rig, Disk) {
    let (rig, disk) = formatted(kind);
    rig.expect(Start, Done);
    sh("head -c 64k /dev/zero >/run/www/file; sync --file-system /run/www");
    (rig, disk)
}

fn fail_writes() {
    sh("chattr +i /run/san/image");
}

fn recover() {
    sh("chattr -i /run/san/image");
}

/// Lets reads fail too, as a path does that is gone. There is no way back.
fn unplug() {
    sh("truncate -s 0 /run/san/image; losetup --set-capacity /run/disk");
}

#[track_caller]
fn must_fail(commands: &str) {
    assert!(!Command::new("sh").args(["-ec", commands]).output().unwrap().status.success(), "{commands}");
}

/// Until this time is over, a failed request of mkfs or of another test could hide a later one from the kernel's log.
fn outlast_the_rate_limit() {
    std::thread::sleep(std::time::Duration::from_secs(7));
}

/// Makes ext4 count an error as it does for damage.
fn damage(disk: &Disk) {
    let dir = disk.path.replace("/dev", "/sys/fs/ext4");
    let before = read(&format!("{dir}/errors_count"));
    sh(&format!("echo test >{dir}/trigger_fs_error"));
    wait_until("the error is counted", || read(&format!("{dir}/errors_count")) != before);
}

/// This fault tells the agent that the probe has searched for a writer, which an errno would not.
#[test]
fn a_probe_of_a_device_that_cannot_be_read_reports_an_io_error() {
    isolated(|| {
        let (rig, _disk) = formatted("ext4");
        sh("xfs_io -x -c shutdown /run/san");
        assert!(rig.expect(Probe, Failed(Io)).starts_with("cannot read /run/disk"));
    });
}

#[test]
fn a_failed_commit_fails_the_check_and_is_reported_by_the_stop() {
    isolated(|| {
        for kind in TYPES {
            let (rig, _disk) = started(kind);
            fail_writes();
            must_fail("mkdir /run/www/new; sync /run/www/new");
            // ext4 notices its aborted journal at the next change.
            must_fail("mkdir /run/www/next");
            recover();
            assert!(rig.expect(Check, Failed(Io)).starts_with("I/O error: "), "{kind}");
            rig.expect(Check, Failed(Io));
            rig.expect(Stop, DoneAfterIoError);

            // The counters on the disk are old news for the next mount.
            for operation in [Stop, Probe, Start] {
                rig.expect(operation, Done);
            }
            let is_marked = kind == "ext4" && sh("dumpe2fs -h /run/disk").contains("with errors");
            rig.expect(Check, if is_marked { DoneWithErrorMark } else { Done });
            rig.expect(Stop, Done);
        }
    });
}

#[test]
fn a_failed_write_of_data_is_reported_although_the_disk_has_recovered() {
    isolated(|| {
        for kind in TYPES {
            let (mut rig, _disk) = started(kind);
            let file = File::options().write(true).open("/run/www/file").unwrap();
            file.write_at(&[1; 4096], 0).unwrap();
            fail_writes();
            file.sync_data().unwrap_err();
            recover();
            // The write-back comes last, when no user is left who could write more.
            let limit_ms = std::mem::replace(&mut rig.limit_ms, 200);
            rig.expect(Stop, Failed(Busy));
            assert!(!rig.memory.get().io_error);
            drop(file);
            rig.expect(Check, if kind == "btrfs" { Failed(Io) } else { Done });
            // The first attempt unmounts it here, and uses up the kernel's report.
            let container = Background::sleep("exec unshare --mount sleep 600");
            rig.expect(Stop, Failed(Busy));
            drop(container);
            rig.limit_ms = limit_ms;
            rig.expect(Stop, DoneAfterIoError);
        }
    });
}

#[test]
fn a_mount_by_another_program_reports_its_failed_writes_too() {
    isolated(|| {
        for kind in TYPES {
            let (_, disk) = formatted(kind);
            let rig = file_system_agent(&disk, "/run/www", "rw");
            for (operation, want) in [(Start, Done), (Check, Done), (Stop, Done), (Start, Done)] {
                rig.expect(operation, want);
            }
            sh("head -c 64k /dev/zero >/run/www/file; sync --file-system /run/www");
            fail_writes();
            must_fail("dd if=/dev/zero of=/run/www/file bs=4k count=1 conv=notrunc,fdatasync");
            recover();
            rig.expect(Stop, DoneAfterIoError);
        }
    });
}

#[test]
fn a_failed_last_write_back_is_reported() {
    isolated(|| {
        for kind in TYPES {
            let (rig, _disk) = started(kind);
            let _user = Background::sleep("cd /run/www; echo more >>file; exec sleep 600");
            fail_writes();
            rig.expect(Stop, DoneAfterIoError);
        }
    });
}

#[test]
fn a_failed_write_of_the_unmount_itself_is_reported() {
    isolated(|| {
        for (kind, fail) in [("ext4", fail_writes as fn()), ("xfs", unplug)] {
            let (mut rig, _disk) = started(kind);
            // The container's mount is the last one.
            let container = Background::sleep("exec unshare --mount sleep 600");
            let limit_ms = std::mem::replace(&mut rig.limit_ms, 200);
            rig.expect(Stop, Failed(Busy));
            assert!(!rig.memory.get().io_error);
            fail();
            drop(container);
            rig.limit_ms = limit_ms;
            assert!(rig.expect(Stop, DoneAfterIoError).contains("are not confirmed"), "{kind}");
        }
    });
}

#[test]
fn a_start_whose_writes_fail_is_reported() {
    isolated(|| {
        for kind in ["ext4", "xfs"] {
            let (rig, _disk) = formatted(kind);
            fail_writes();
            rig.expect(Start, Failed(Io));
            recover();
            rig.expect(Stop, DoneAfterIoError);
        }
    });
}

/// A full pool takes writes to the blocks that it has allocated, such as the journal's, and refuses all others.
#[test]
fn synced_files_outlast_a_start_on_a_full_thin_pool() {
    isolated(|| {
        sh(&format!("pool=/run/san\n{}", include_str!("../../data/samples/thin-pool.sh")));
        let disk = Disk::new("/run/san/lun");
        let rig = mount_of(&disk, "");
        rig.expect(Start, Done);
        must_fail("cat /dev/zero >/run/san/other-customer");
        sh("cd /run/www; for n in $(seq 40); do mkdir d$n; touch d$n/file; done; sync d*/file d* .");
        rig.expect(Stop, DoneAfterIoError);

        let (outcome, lines) = rig.begin(Start).finish();
        rig.begin(Stop).finish();
        sh("rm /run/san/other-customer");
        rig.expect(Start, Done);
        assert_eq!(sh("find /run/www -name file | wc -l"), "40", "{lines}");
        assert_eq!(outcome, Failed(Io), "{lines}");
        assert!(lines.contains("kernel: EXT4-fs") && !lines.contains("fsck"), "{lines}");
    });
}

#[test]
fn a_full_or_read_only_file_system_has_no_io_error() {
    isolated(|| {
        for kind in TYPES {
            let (rig, _disk) = started(kind);
            must_fail(
                "for size in 64M 4M 256k 16k; do while fallocate -l $size $(mktemp -p /run/www); do :; done; done
                       cat /dev/zero >/run/www/full",
            );
            rig.expect(Check, Done);
            rig.expect(Stop, Done);
            rig.expect(Start, Done);
            sh("mount -o remount,ro /run/www");
            rig.expect(Check, Failed(READ_ONLY));
            // It writes no more, so its disk may go.
            unplug();
            rig.expect(Stop, Done);
        }
    });
}

#[test]
fn errors_from_before_the_mount_and_without_one_do_not_count() {
    isolated(|| {
        let (rig, _disk) = formatted("xfs");
        fail_writes();
        sh("dd if=/dev/zero of=/run/disk count=1; blockdev --flushbufs /run/disk");
        recover();
        rig.expect(Start, Done);
        rig.expect(Stop, Done);
        rig.expect(Start, Done);
        sh("umount /run/www");
        unplug();
        rig.expect(Stop, Done);
    });
}

#[test]
fn damage_fails_the_check_only_if_it_has_stopped_the_file_system() {
    alone(|| {
        let (rig, disk) = formatted("ext4");
        outlast_the_rate_limit();
        rig.expect(Start, Done);
        sh("mount -o remount,errors=continue /run/www");
        damage(&disk);
        rig.expect(Check, DoneWithErrorMark);
        sh("mount -o remount,ro /run/www");
        rig.expect(Check, Failed(READ_ONLY));
        sh("mount -o remount,rw,errors=remount-ro /run/www");
        damage(&disk);
        rig.expect(Check, Failed(Damaged));
        rig.expect(Stop, Done);
    });
}

/// No reset would help, unless the disk has failed too.
#[test]
fn an_xfs_that_damage_has_shut_down_has_no_io_error() {
    alone(|| {
        for disk_fails in [false, true] {
            let (rig, _disk) = started("xfs");
            rig.expect(Stop, Done);
            sh("for n in 0 1 2 3; do xfs_db -x -c \"agf $n\" -c 'addr bnoroot' -c 'write -c magic 0' /run/disk; done");
            outlast_the_rate_limit();
            rig.expect(Start, Done);
            // Linux 7.3 logs so many bad blocks for a larger file that the mount drops out of a small log.
            must_fail("cd /run/www; rm file; sync --file-system .; head -c 4K /dev/zero >new; sync new");
            wait_until("it shuts down", || std::fs::metadata("/run/www/.").is_err());
            rig.expect(Check, Failed(Damaged));
            if disk_fails {
                // The kernel may refuse to open a mounted device for writing, and the failure of any disk counts.
                let other = Disk::new("/run/san/other");
                sh("chattr +i /run/san/other");
                must_fail(&format!("dd if=/dev/zero of={} oflag=direct bs=4k count=1", other.path));
            }
            rig.expect(Stop, if disk_fails { DoneAfterIoError } else { Done });
        }
    });
}
