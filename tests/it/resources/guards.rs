//! The guards of an agent whose service has a loop device. A node on which the service is stopped stands for a standby.
//! The names of the tests are those of the rules in docs/internals/protocol/guards.md.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::process::Command;

use quorate::api::socket;
use quorate::config::service::{Kind, Required, Resource, Service, Services};
use quorate::resource::guard::client::announce_devices;

use super::agent::{resource, service};
use super::mounts::Disk;
use super::rig::{Background, exists, isolated, own_cgroup, read, script, sh, text};
use crate::support::lab::Lab;
use crate::support::process::{Agent, wait_for, wait_until};
use crate::support::text::unwrapped;

/// Lets LVM see loop devices, and keeps it out of /etc.
const LVM: &str = "--config 'devices { use_devicesfile=0 } backup { backup=0 archive=0 }'";

/// A cluster of one node.
struct Node {
    lab: Lab,
    agent: Agent,
}

impl Node {
    fn start(services: &[Service]) -> Node {
        let lab = Lab::new("guards", 1, |cluster| {
            cluster.services = Services::NONE;
            assert!(services.iter().all(|service| cluster.services.push(service)));
        });
        Node { agent: lab.start(1), lab }
    }

    /// Its service `web` has run on /run/disk, and is stopped.
    fn standby() -> Node {
        let mut node = Node::start(&[service(&[mount("/run/disk", "/run/www")])]);
        node.agent.wait_line("Service web is running");
        node.run("service stop web --yes");
        node
    }

    #[track_caller]
    fn run(&self, command: &str) -> String {
        let (code, out, err) = self.lab.quorate(1, &command.split(' ').collect::<Vec<_>>());
        assert_eq!(code, Some(0), "{out}{err}");
        unwrapped(&out)
    }

    #[track_caller]
    fn fails(&self, command: &str) -> String {
        let (code, out, err) = self.lab.quorate(1, &command.split(' ').collect::<Vec<_>>());
        assert_ne!(code, Some(0), "{out}{err}");
        unwrapped(&(out + &err))
    }

    fn wait_says(&self, command: &str, part: &str) {
        wait_for(part, || {
            let said = unwrapped(&self.lab.quorate(1, &[command]).1);
            if said.contains(part) { Ok(()) } else { Err(said) }
        });
    }

    fn keeper(&self) -> String {
        let find = format!("pgrep --parent {} --full guard-devices || true", self.agent.child.id());
        wait_for("a keeper", || Some(sh(&find)).filter(|pid| !pid.is_empty()).ok_or(()))
    }

    /// Returns after a whole round of the keeper.
    fn look(&self) {
        announce_devices(&socket::path(&self.lab.socket(1))).unwrap();
    }

    fn directory_of_keeper(&self) -> String {
        format!("{}.guards", socket::path(&self.lab.socket(1)).display())
    }

    fn apply(&self, services: &[Service]) -> (Option<i32>, String, String) {
        let mut next = self.lab.cluster.clone();
        next.version += 1;
        next.services = Services::NONE;
        assert!(services.iter().all(|service| next.services.push(service)));
        self.lab.quorate(1, &["config", "apply", "--yes", "--force", &self.lab.write_config("next", &next)])
    }
}

/// A disk that is writable again when the test ends. The kernel keeps the flag for the next user of the loop device.
struct Guarded(Disk);

impl Guarded {
    /// `format` gets the device as its last word. /run/NAME leads to it.
    fn new(name: &str, format: &str) -> Guarded {
        sh(&format!("truncate -s 300M /run/{name}.img"));
        let disk = Disk::new(&format!("/run/{name}.img"));
        sh(&format!("{format} {0} >/dev/null; ln -s {0} /run/{name}", disk.path));
        Guarded(disk)
    }

    fn ext4() -> Guarded {
        Guarded::new("disk", "mkfs.ext4 -q")
    }

    fn attribute(&self, name: &str) -> String {
        read(&format!("/sys/block/{}/{name}", self.0.path.trim_start_matches("/dev/")))
    }

    fn has_flag(&self) -> bool {
        self.attribute("ro") == "1"
    }

    fn has_claim(&self) -> bool {
        File::options().read(true).custom_flags(libc::O_EXCL).open(&self.0.path).is_err()
    }

    fn is_guarded(&self) -> bool {
        // In this order, so that the test's own claim does not get in the keeper's way.
        self.has_flag() && self.has_claim()
    }

    fn sectors_written(&self) -> String {
        self.attribute("stat").split_whitespace().nth(6).unwrap().into()
    }
}

impl Drop for Guarded {
    fn drop(&mut self) {
        // A keeper outlives its agent for a moment, in which it may set the flag again.
        let is_keeper = |pid: &&str| read(&format!("/proc/{pid}/cmdline")).contains("guard-devices");
        wait_until("the keepers of this test have ended", || {
            let all = read(&format!("/sys/fs/cgroup{}/cgroup.procs", own_cgroup()));
            let keepers: Vec<&str> = all.lines().filter(is_keeper).collect();
            keepers.iter().for_each(|pid| _ = succeeds(&format!("kill -KILL {pid}")));
            keepers.is_empty()
        });
        sh(&format!("blockdev --setrw {}", self.0.path));
    }
}

fn mount(device: &str, directory: &str) -> Resource {
    let (device, directory) = (text(device), text(directory));
    resource(Kind::Mount { device, directory, file_system: text(""), options: text(""), remove: text("") })
}

fn succeeds(commands: &str) -> bool {
    Command::new("sh").args(["-c", commands]).output().unwrap().status.success()
}

#[test]
fn x1_all_physical_volumes_of_a_group_are_guarded_and_no_others() {
    isolated(|| {
        let disks = ["first", "second", "other"].map(|name| Guarded::new(name, "true"));
        let [first, second, other] = disks.each_ref().map(|disk| &disk.0.path);
        sh(&format!("vgcreate {LVM} --metadatacopies 1 guards-vg {first}; vgcreate {LVM} guards-vg2 {other}"));
        sh(&format!("vgextend {LVM} --pvmetadatacopies 0 guards-vg {second}"));
        let mut node = Node::start(&[service(&[obstacle(), resource(Kind::Lvm(text("guards-vg")))])]);
        node.agent.wait_line("gate");
        assert_eq!(disks.each_ref().map(Guarded::is_guarded), [true, true, false]);
        assert!(!succeeds(&format!("vgchange {LVM} --addtag mine guards-vg")));
    });
}

/// Keeps a service from starting.
fn obstacle() -> Resource {
    resource(Kind::Requires(Required::Unit(text("absent.service"))))
}

#[test]
fn x1_a_cluster_file_system_is_never_guarded() {
    isolated(|| {
        let disk = Guarded::new("disk", "true");
        // The magic number and the type of GFS2's superblock.
        sh(r"printf '\1\26\31\160\0\0\0\1' | dd of=/run/disk bs=64K seek=1 conv=fsync status=none");
        let node = Node::start(&[service(&[mount("/run/disk", "/run/www")])]);
        node.wait_says("services", "cannot run");
        assert!(!disk.has_flag() && !disk.has_claim());
    });
}

#[test]
fn x1_a_shared_group_is_never_guarded() {
    isolated(|| {
        let disks = ["own", "shared"].map(|name| Guarded::new(name, "true"));
        let [own, shared] = disks.each_ref().map(|disk| &disk.0.path);
        sh(&format!("vgcreate {LVM} own-vg {own}; vgcreate {LVM} --systemid dlm shared-vg {shared}"));
        // LVM makes a shared group only with a lock manager.
        sh("head -c 1M /run/shared | sed s/system_id/lock_type/ >/run/head");
        sh("dd if=/run/head of=/run/shared conv=fsync status=none");
        let [own, shared] = ["own-vg", "shared-vg"].map(|name| resource(Kind::Lvm(text(name))));
        let mut node = Node::start(&[service(&[obstacle(), own, shared])]);
        node.agent.wait_line("gate");
        assert_eq!(disks.each_ref().map(Guarded::has_flag), [true, false]);
    });
}

#[test]
fn x1_a_disk_with_partitions_is_never_guarded() {
    isolated(|| {
        let disk = Guarded::new("disk", "true");
        // The type of the first partition, and the magic number of an MBR.
        sh(r"printf '\203' | dd of=/run/disk bs=1 seek=450 conv=fsync status=none");
        sh(r"printf '\125\252' | dd of=/run/disk bs=1 seek=510 conv=fsync status=none");
        let mut node = Node::start(&[service(&[obstacle(), mount("/run/disk", "/run/www")])]);
        node.agent.wait_line("gate");
        assert!(!disk.has_flag());
        sh("dd if=/dev/zero of=/run/disk count=1 conv=fsync status=none");
        node.look();
        assert!(disk.has_flag());
    });
}

#[test]
fn x1_a_device_in_the_options_is_guarded() {
    isolated(|| {
        let (disk, log) = (Guarded::ext4(), Guarded::new("log", "true"));
        let mut mount = mount("/run/disk", "/run/www");
        let Kind::Mount { options, .. } = &mut mount.kind else { unreachable!() };
        *options = text("noatime,logdev=/run/log");
        let mut node = Node::start(&[service(&[obstacle(), mount])]);
        node.agent.wait_line("gate");
        assert!(disk.is_guarded() && log.is_guarded());
    });
}

#[test]
fn x1_an_external_journal_is_guarded() {
    isolated(|| {
        let journal = Guarded::new("journal", "mke2fs -q -b 4096 -O journal_dev");
        let disk = Guarded::new("disk", &format!("mkfs.ext4 -q -b 4096 -J device={}", journal.0.path));
        let _node = Node::standby();
        assert!(disk.is_guarded() && journal.is_guarded());
    });
}

#[test]
fn x2_no_tool_writes_to_a_guarded_device() {
    isolated(|| {
        let disk = Guarded::ext4();
        let _node = Node::standby();
        let before = disk.sectors_written();
        for tool in [
            "mount /run/disk /mnt",
            "mount -o ro /run/disk /mnt",
            "e2fsck -fy /run/disk",
            "mkfs.ext4 -F -F /run/disk",
            "tune2fs -L mine /run/disk",
            "dd if=/dev/zero of=/run/disk count=8 conv=fsync",
            "blkdiscard -f /run/disk",
            "qemu-io -f raw -c 'write 0 4k' -c flush /run/disk",
        ] {
            assert!(!succeeds(tool), "{tool}");
        }
        sh("qemu-io -r -f raw -c 'read 0 4k' /run/disk; e2fsck -fn /run/disk; blkid -p /run/disk; sync");
        assert_eq!(disk.sectors_written(), before);
    });
}

#[test]
fn x2_a_mount_that_came_first_gets_no_flag_and_is_adopted() {
    isolated(|| {
        let disk = Guarded::ext4();
        sh("mkdir /run/www; mount /run/disk /run/www");
        let mut node = Node::start(&[service(&[mount("/run/disk", "/run/www")])]);
        node.agent.wait_line("gate");
        assert!(!disk.has_flag());
        node.agent.wait_line("Service web is running");
        sh("touch /run/www/file; sync");
    });
}

#[test]
fn x2_a_guard_is_not_up_while_a_write_is_in_flight() {
    /// The file system with the disk's image.
    struct Frozen;
    impl Drop for Frozen {
        fn drop(&mut self) {
            sh("fsfreeze --unfreeze /run/images");
        }
    }
    isolated(|| {
        let _images = Guarded::new("images", "mkfs.ext4 -q");
        sh("mv /run/images /run/outer; mkdir /run/images; mount /run/outer /run/images");
        let disk = Guarded(Disk::new("/run/images/disk"));
        sh(&format!("mkfs.ext4 -q {0}; ln -s {0} /run/disk", disk.0.path));
        let node = Node::standby();
        let keeper = node.keeper();
        sh(&format!("kill -STOP {keeper}; blockdev --setrw /run/disk; fsfreeze --freeze /run/images"));
        let frozen = Frozen;
        sh("dd if=/dev/zero of=/run/disk bs=4k seek=4000 count=1 oflag=direct >/dev/null 2>&1 &");
        wait_until("the write hangs", || !disk.attribute("inflight").ends_with(" 0"));
        sh(&format!("kill -CONT {keeper}"));
        node.wait_says("status", "this node could write to a device of service web");
        drop(frozen);
        node.wait_says("check", "OK");
        assert!(disk.is_guarded());
    });
}

#[test]
fn x3_the_guard_is_up_before_the_agent_answers() {
    isolated(|| {
        let disk = Guarded::ext4();
        let node = Node::start(&[service(&[obstacle(), mount("/run/disk", "/run/www")])]);
        wait_until("the agent answers", || node.lab.quorate(1, &["status"]).0 != Some(3));
        assert!(disk.is_guarded());
    });
}

#[test]
fn x3_the_key_waits_for_a_slow_guard() {
    isolated(|| {
        let disk = Guarded::ext4();
        sh("mkdir -p /run/systemd/system");
        script("/usr/local/sbin/systemctl", "case $* in *What,Options*) sleep 2; echo What=/run/disk;; esac");
        let mut node = Node::start(&[service(&[obstacle(), resource(Kind::Unit(text("run-www.mount")))])]);
        node.agent.wait_line("Registered this node's reservation key");
        assert!(disk.is_guarded());
    });
}

#[test]
fn x3_a_guard_outlasts_its_keeper_its_flag_and_its_name() {
    isolated(|| {
        let disk = Guarded::ext4();
        let node = Node::standby();
        sh(&format!("rm /run/disk; kill -KILL {}", node.keeper()));
        assert!(disk.has_flag());
        wait_until("the claim is back", || disk.is_guarded());
        sh(&format!("blockdev --setrw {}", disk.0.path));
        wait_until("the flag is back", || disk.is_guarded());
    });
}

#[test]
fn x3_a_device_that_comes_late_is_guarded() {
    isolated(|| {
        let disk = Guarded::ext4();
        sh("mv /run/disk /run/hidden");
        let node = Node::start(&[service(&[mount("/run/disk", "/run/www")])]);
        node.wait_says("services", "no such device");
        node.run("service stop web --yes");
        let awaited = format!("{}/awaited", node.directory_of_keeper());
        assert!(exists(&awaited) && !disk.has_flag());
        sh("mv /run/hidden /run/disk");
        node.look();
        assert!(disk.is_guarded() && !exists(&awaited));
    });
}

#[test]
fn x3_a_missing_guard_is_critical() {
    isolated(|| {
        let disk = Guarded::ext4();
        let claim = File::options().read(true).custom_flags(libc::O_EXCL).open(&disk.0.path).unwrap();
        let node = Node::start(&[service(&[obstacle(), mount("/run/disk", "/run/www")])]);
        node.wait_says("check", "CRITICAL");
        node.wait_says("status", "this node could write to a device of service web");
        drop(claim);
        wait_until("the guard is up", || disk.is_guarded());
    });
}

#[test]
fn x3_without_a_keeper_only_the_owned_devices_count_as_safe() {
    isolated(|| {
        let _disks = (Guarded::ext4(), Guarded::new("other", "mkfs.ext4 -q"));
        let other = Service { name: text("db"), ..service(&[obstacle(), mount("/run/other", "/run/db")]) };
        let mut node = Node::start(&[service(&[mount("/run/disk", "/run/www")]), other]);
        node.agent.wait_line("Service web is running");
        // No further keeper can make its directory.
        sh(&format!("mv {0} /run/records; touch {0}; kill -KILL {1}", node.directory_of_keeper(), node.keeper()));
        let says = |part| unwrapped(&node.lab.quorate(1, &["status", "-v"]).1).contains(part);
        wait_until("the alert", || says("could write to a device of service db"));
        assert!(!says("could write to a device of service web"));
    });
}

#[test]
fn x3_the_device_of_a_mount_unit_is_awaited_until_systemd_names_it() {
    isolated(|| {
        let mut node = Node::start(&[service(&[obstacle(), resource(Kind::Unit(text("run-www.mount")))])]);
        node.agent.wait_line("gate");
        assert!(exists(&format!("{}/awaited", node.directory_of_keeper())));
    });
}

#[test]
fn x3_a_device_that_a_program_has_claimed_is_a_finding() {
    isolated(|| {
        let disk = Guarded::ext4();
        let _claim = File::options().read(true).custom_flags(libc::O_EXCL).open(&disk.0.path).unwrap();
        let mut node = Node::start(&[service(&[obstacle(), mount("/run/disk", "/run/www")])]);
        node.agent.wait_line("gate");
        node.wait_says("services", "web found");
    });
}

#[test]
fn x4_a_stop_ends_the_writes_of_a_program_on_the_owner() {
    isolated(|| {
        let disk = Guarded::ext4();
        let node = owner_without_its_mount();
        let mut program = File::options().write(true).open(&disk.0.path).unwrap();
        // The keeper's read of the label would write the first blocks back.
        let at = 1 << 20;
        program.write_all_at(b"left in the cache", at).unwrap();
        node.run("system down");
        assert!(program.write_all(b"late").is_err());
        assert!(fs::read("/run/disk.img").unwrap()[at as usize..].starts_with(b"left in the cache"));
    });
}

#[test]
fn x4_a_stop_fails_without_its_guard() {
    isolated(|| {
        let disk = Guarded::ext4();
        let mount = Resource { stop_ms: 2_000, ..mount("/run/disk", "/run/www") };
        let mut node = Node::start(&[service(&[mount])]);
        node.agent.wait_line("Service web is running");
        // The keeper sets no flag that it cannot record.
        let records = node.directory_of_keeper();
        sh(&format!("mount --bind -o ro {records} {records}"));
        node.fails("service stop web --yes");
        node.wait_says("events", "cannot guard");
        assert!(!disk.has_flag());
        sh(&format!("umount --lazy {records}"));
        node.wait_says("services", "web stopped");
        assert!(disk.is_guarded());
    });
}

#[test]
fn x5_a_program_that_waits_at_the_flag_fails_the_start() {
    isolated(|| {
        let disk = Guarded::ext4();
        let node = Node::standby();
        let program = Background::sleep("exec sleep 600 3<>/run/disk");
        node.fails("service start web");
        node.wait_says("events", "(sleep) has");
        assert!(disk.is_guarded());
        drop(program);
        node.run("service start web");
        sh("touch /run/www/file; sync");
    });
}

/// A mount looks for writers too, but only once the flag is gone, and a repair has no mount.
#[test]
fn x5_the_flag_stays_while_a_program_or_a_loop_device_waits_at_it() {
    isolated(|| {
        let disk = Guarded::ext4();
        let node = Node::standby();
        let program = Background::sleep("exec sleep 600 3<>/run/disk");
        node.fails("service repair web");
        node.wait_says("events", "(sleep) has");
        drop(program);
        node.run("service repair web");
        // One that is made under the flag may be read-only.
        let upper = sh(&format!("flock /dev/loop-control losetup --find --show {}", disk.0.path));
        let _open = File::open(&upper).unwrap();
        sh(&format!("losetup --detach {upper}"));
        node.fails("service stop web --yes --timeout 2");
        assert!(!disk.has_flag());
    });
}

#[test]
fn x5_a_release_drops_what_the_standby_has_read() {
    isolated(|| {
        let _disk = Guarded::ext4();
        let node = Node::standby();
        let first_word = || sh("head -c 5 /run/disk | tr -d '\\0'");
        assert_eq!(first_word(), "");
        sh("printf owner | dd of=/run/disk.img conv=notrunc status=none");
        // The keeper's own reads go past the cache, and a probe would drop it too.
        assert_eq!(first_word(), "");
        node.run("service repair web");
        assert_eq!(first_word(), "owner");
    });
}

#[test]
fn x6_a_repair_ends_only_after_its_last_writer() {
    isolated(|| {
        let disk = Guarded::ext4();
        let node = Node::standby();
        node.run("service repair web");
        sh("e2fsck -fy /run/disk; tune2fs -L mended /run/disk");
        assert!(node.fails("leave --yes --now").contains("repair"));
        let program = Background::sleep("exec sleep 600 3<>/run/disk");
        node.fails("service start web --timeout 2");
        assert!(!disk.has_flag() && !succeeds("mountpoint /run/www"));
        drop(program);
        wait_until("the service runs", || succeeds("mountpoint /run/www"));
    });
}

#[test]
fn x6_a_group_that_cannot_be_activated_can_be_repaired() {
    isolated(|| {
        let [first, second] = ["first", "second"].map(|name| Guarded::new(name, "true"));
        sh(&format!("vgcreate {LVM} broken-vg {} {}; wipefs -a /run/second", first.0.path, second.0.path));
        let node = Node::start(&[service(&[resource(Kind::Lvm(text("broken-vg")))])]);
        node.wait_says("services", "cannot run");
        node.run("service stop web --yes");
        assert!(first.is_guarded());
        node.run("service repair web");
        sh(&format!("vgreduce {LVM} --removemissing broken-vg"));
    });
}

#[test]
fn x7_one_device_under_two_names_has_no_mount() {
    isolated(|| {
        let disk = Guarded::ext4();
        sh("ln -s disk /run/alias");
        let other = Service { name: text("db"), ..service(&[mount("/run/alias", "/run/db")]) };
        let node = Node::start(&[service(&[mount("/run/disk", "/run/www")]), other]);
        node.wait_says("events", "is also a device of service web");
        node.wait_says("events", "is also a device of service db");
        assert!(disk.is_guarded() && !succeeds("mountpoint /run/www || mountpoint /run/db"));
    });
}

#[test]
fn x7_a_second_name_is_refused_and_the_service_goes_on() {
    isolated(|| {
        let _disk = Guarded::ext4();
        let web = service(&[mount("/run/disk", "/run/www")]);
        let mut node = Node::start(std::slice::from_ref(&web));
        node.agent.wait_line("Service web is running");
        let both = [web, Service { name: text("db"), ..service(&[mount("/run/alias", "/run/db")]) }];
        sh("ln -s disk /run/alias");
        let (code, _, error) = node.apply(&both);
        assert!(code != Some(0) && unwrapped(&error).contains("both have"), "{error}");
        sh("touch /run/www/file; sync");
    });
}

#[test]
fn x7_a_device_of_two_services_is_not_released() {
    isolated(|| {
        let disk = Guarded::ext4();
        sh("ln -s disk /run/alias");
        let other = Service { name: text("db"), ..service(&[mount("/run/alias", "/run/db")]) };
        let node = Node::start(&[service(&[mount("/run/disk", "/run/www")]), other]);
        node.wait_says("events", "is also a device of service web");
        node.run("service stop db --yes");
        node.fails("service repair db");
        assert!(disk.is_guarded());
    });
}

#[test]
fn x7_a_later_name_does_not_guard_a_device_that_is_released() {
    isolated(|| {
        let disk = Guarded::ext4();
        let other = Service { name: text("db"), ..service(&[mount("/run/alias", "/run/db")]) };
        let mut node = Node::start(&[service(&[mount("/run/disk", "/run/www")]), other]);
        node.agent.wait_line("Service web is running");
        node.run("service stop web --yes");
        node.run("service repair web");
        sh("ln -s disk /run/alias");
        node.look();
        assert!(!disk.has_flag());
    });
}

#[test]
fn x8_a_device_that_leaves_the_configuration_is_writable() {
    isolated(|| {
        let disk = Guarded::ext4();
        let node = Node::standby();
        let (code, _, error) = node.apply(&[]);
        assert_eq!(code, Some(0), "{error}");
        wait_until("the guard is gone", || !disk.has_flag() && !disk.has_claim());
        wait_until("the mount point is writable", || succeeds("touch /run/www/file"));
    });
}

#[test]
fn x8_a_leave_lifts_our_flags_and_no_others() {
    isolated(|| {
        let (disk, locked) = (Guarded::ext4(), Guarded::new("locked", "mkfs.ext4 -q"));
        sh("blockdev --setro /run/locked");
        let mounts = [mount("/run/disk", "/run/www"), mount("/run/locked", "/run/locked.d")];
        let mut node = Node::start(&[service(&[&[obstacle()], &mounts[..]].concat())]);
        node.wait_says("services", "cannot run");
        assert!(disk.is_guarded() && locked.is_guarded());
        node.run("leave --yes --now");
        node.agent.wait_end();
        assert_eq!([disk.has_flag(), disk.has_claim(), locked.has_flag()], [false, false, true]);
    });
}

#[test]
fn x8_a_leave_keeps_the_flag_at_which_a_program_waits() {
    isolated(|| {
        let disk = Guarded::ext4();
        let mut node = Node::standby();
        let _program = Background::sleep("exec sleep 600 3<>/run/disk");
        node.run("leave --yes --now");
        node.agent.wait_end();
        assert_eq!([disk.has_flag(), disk.has_claim()], [true, false]);
    });
}

#[test]
fn x8_the_death_of_the_agent_keeps_the_flag() {
    isolated(|| {
        let disk = Guarded::ext4();
        let mut node = Node::standby();
        node.agent.child.kill().unwrap();
        wait_until("the keeper ends", || !disk.has_claim());
        assert!(disk.has_flag());
    });
}

#[test]
fn x8_a_shutdown_drops_the_claim_and_keeps_the_flag() {
    isolated(|| {
        let disk = Guarded::ext4();
        let node = Node::standby();
        node.run("system down");
        assert_eq!([disk.has_flag(), disk.has_claim()], [true, false]);
    });
}

#[test]
fn a_bare_mount_point_takes_no_writes() {
    isolated(|| {
        let _disk = Guarded::ext4();
        sh("mkdir -p /run/www/html; echo old | tee /run/www/html/index /run/outside; ln /run/outside /run/www/link");
        let node = Node::standby();
        for write in ["touch /run/www/new", "touch /run/www/html/new", "echo new >/run/www/html/index"] {
            assert!(!succeeds(write), "{write}");
        }
        sh("echo new >/run/outside");
        node.wait_says("status", "a mount point of service web has files on this node's root disk");
        node.run("service start web");
        sh("touch /run/www/new");
    });
}

#[test]
fn a_bare_mount_point_belongs_to_the_user_whose_home_it_is() {
    isolated(|| {
        let _disk = Guarded::ext4();
        sh("mount -t tmpfs none /var/lib; mkdir /var/lib/db; ln -s /var/lib/db /run/www");
        sh("{ cat /etc/passwd; echo db:x:4711:4712::/var/lib/db:/bin/sh; } >/run/passwd");
        sh("mount --bind /run/passwd /etc/passwd");
        let _node = Node::standby();
        assert_eq!(sh("stat -c %u:%g /var/lib/db"), "4711:4712");
        assert!(!succeeds("touch /run/www/new"));
    });
}

#[test]
fn a_mount_point_that_stays_writable_is_a_notice() {
    isolated(|| {
        let _disk = Guarded::ext4();
        let node = Node::standby();
        let records = sh(&format!("dirname $(find {} -name run-www)", node.lab.dir.display()));
        sh(&format!("mount --bind -o ro {records} {records}; chattr -i /run/www"));
        node.wait_says("status", "cannot make a mount point of service web immutable");
        node.run("check");
        sh(&format!("umount {records}"));
        node.look();
        assert!(!succeeds("touch /run/www/new"));
        wait_until("the notice is gone", || !node.run("status").contains("immutable"));
    });
}

#[test]
fn a_line_of_fstab_is_found_by_its_device() {
    isolated(|| {
        let disk = Guarded::ext4();
        sh(&format!(
            "printf '# none\\n{} /mnt ext4 defaults 0 2\\n' >/run/fstab; mount --bind /run/fstab /etc/fstab",
            disk.0.path
        ));
        let node = Node::standby();
        node.wait_says("check", "line 2 of /etc/fstab would fail the next boot");
    });
}

#[test]
fn x1_a_disk_is_guarded_although_this_kernel_lists_an_old_partition() {
    isolated(|| {
        let disk = Guarded::ext4();
        sh("addpart /run/disk 1 2048 2048");
        let _node = Node::standby();
        let is_guarded = disk.is_guarded();
        sh("delpart /run/disk 1");
        assert!(is_guarded);
    });
}

#[test]
fn x3_a_keeper_that_hangs_is_replaced() {
    isolated(|| {
        let disk = Guarded::ext4();
        let node = Node::standby();
        sh(&format!("kill -STOP {}; blockdev --setrw {}", node.keeper(), disk.0.path));
        wait_until("the flag is back", || disk.is_guarded());
    });
}

#[test]
fn x3_a_name_that_moves_takes_no_guard_along() {
    isolated(|| {
        let (disk, copy) = (Guarded::ext4(), Guarded::new("copy", "mkfs.ext4 -q"));
        let node = Node::standby();
        sh(&format!("ln -sfn {} /run/disk", copy.0.path));
        announce_devices(&socket::path(&node.lab.socket(1))).unwrap();
        assert!(disk.is_guarded() && copy.is_guarded());
    });
}

#[test]
fn x4_a_stop_waits_for_a_write_that_has_begun() {
    isolated(|| {
        let disk = Guarded::ext4();
        let node = owner_without_its_mount();
        let mut program = writer("$b = 'A' x 290e6; mkdir '/run/begun' while sysseek(F, 0, 0) and syswrite(F, $b)");
        node.run("system down");
        let at_stop = disk.sectors_written();
        program.0.wait().unwrap();
        sh("blockdev --flushbufs /run/disk");
        assert_eq!(disk.sectors_written(), at_stop);
    });
}

/// The service has run and is frozen, and its file system is unmounted: some kernels let nobody write to a mounted one.
fn owner_without_its_mount() -> Node {
    let mut node = Node::start(&[service(&[mount("/run/disk", "/run/www")])]);
    node.agent.wait_line("Service web is running");
    node.run("service freeze web --yes");
    sh("umount /run/www");
    node
}

/// A program that opens /run/disk for writing as `F`, and runs this Perl, which has to create /run/begun.
fn writer(perl: &str) -> Background {
    let program = format!("open(F, '+<', '/run/disk') or die; {perl}");
    let writer = Background(Command::new("perl").args(["-e", &program]).spawn().unwrap());
    wait_until("the program has begun", || exists("/run/begun"));
    writer
}

#[test]
fn x4_a_stop_kills_only_a_program_that_may_still_write() {
    isolated(|| {
        let _disk = Guarded::ext4();
        let (aio_context, shared_mapping) =
            (r#"$id = "\0" x 8; syscall(206, 8, $id)"#, "syscall(9, 0, 4096, 3, 1, fileno(F), 0)");
        let node = owner_without_its_mount();
        let mut writers = [("", "sleep"), (aio_context, "sleep"), (shared_mapping, "sleep"), ("", "1 while 1")].map(
            |(first, last)| {
                sh("rm -rf /run/begun");
                writer(&format!("{first}; mkdir '/run/begun'; {last}"))
            },
        );
        node.run("system down");
        let [idle, others @ ..] = &mut writers;
        others.iter_mut().for_each(|other| wait_until("it is killed", || other.0.try_wait().unwrap().is_some()));
        assert_eq!(idle.0.try_wait().unwrap(), None);
        node.wait_says("events", "(perl), which could still write to");
    });
}

#[test]
fn x4_a_new_keeper_guards_a_used_device_whose_name_has_vanished() {
    isolated(|| {
        let disk = Guarded::ext4();
        let node = owner_without_its_mount();
        sh(&format!("rm /run/disk; kill -KILL {}", node.keeper()));
        node.run("system down");
        assert!(disk.has_flag());
    });
}

#[test]
fn x5_a_writer_is_found_without_its_rights_and_without_its_first_thread() {
    isolated(|| {
        let disk = Guarded::ext4();
        let node = Node::standby();
        let first_thread_ends =
            "use threads; async { sleep 1 until `ps -o s= $$` =~ /Z/; mkdir '/run/begun'; sleep }; syscall(60, 0)";
        let drops_rights = "use POSIX; chmod 0777, '/run'; setgid(65534); $) = '65534 65534'; setuid(65534); \
                            mkdir '/run/begun'; sleep";
        for perl in [first_thread_ends, drops_rights] {
            sh("rm -rf /run/begun");
            let program = writer(perl);
            node.fails("service repair web");
            node.wait_says("events", &format!("{} (perl) has", program.0.id()));
            assert!(disk.is_guarded());
        }
    });
}

#[test]
fn x5_a_standby_warns_of_a_program_that_would_fail_its_start() {
    isolated(|| {
        let _disk = Guarded::ext4();
        let _program = Background::sleep("exec sleep 600 3<>/run/disk");
        let node = Node::start(&[service(&[obstacle(), mount("/run/disk", "/run/www")])]);
        node.wait_says("events", "(sleep) has");
    });
}

#[test]
fn x6_the_end_of_a_repair_kills_no_user_of_a_mount() {
    isolated(|| {
        let _disk = Guarded::ext4();
        let node = Node::standby();
        node.run("service repair web");
        let mut restore = Background::sleep("mount /run/disk /mnt; cd /mnt; exec sleep 600");
        node.fails("service start web --timeout 4");
        assert!(restore.0.try_wait().unwrap().is_none());
        drop(restore);
        wait_until("the service runs", || succeeds("mountpoint /run/www"));
    });
}

#[test]
fn x7_a_refused_repair_leaves_the_other_service_alone() {
    isolated(|| {
        let _disk = Guarded::ext4();
        let other = Service { name: text("db"), ..service(&[mount("/run/alias", "/run/db")]) };
        let mut node = Node::start(&[service(&[mount("/run/disk", "/run/www")]), other]);
        node.agent.wait_line("Service web is running");
        let mut daemon = Background::sleep("cd /run/www; exec sleep 600");
        node.run("service stop db --yes");
        sh("ln -s disk /run/alias");
        node.fails("service repair db");
        node.run("service stop db --yes");
        assert!(daemon.0.try_wait().unwrap().is_none());
        sh("touch /run/www/file; mountpoint /run/www");
    });
}

#[test]
fn a_node_that_cannot_run_the_service_keeps_its_own_directory() {
    isolated(|| {
        let disk = Guarded::ext4();
        let lab = Lab::new("unlisted", 2, |cluster| {
            let nodes = [cluster.nodes[1].id].into_iter().collect();
            super::agent::configure(cluster, &Service { nodes, ..service(&[mount("/run/disk", "/run/www")]) });
        });
        sh("mkdir /run/www");
        let _agent = lab.start(1);
        wait_until("the agent answers", || lab.quorate(1, &["status"]).0 != Some(3));
        assert!(disk.is_guarded());
        sh("touch /run/www/own");
    });
}

/// Two nodes. The service runs on the second one, for which the name of its device leads to another loop device.
fn with_an_owner() -> (Node, Agent, [Guarded; 2]) {
    let disks = ["first", "second"].map(|name| Guarded::new(name, "mkfs.ext4 -q"));
    sh("mkdir /run/names; ln -s /run/first /run/names/disk");
    let lab = Lab::new("owner", 2, |cluster| {
        let nodes = [cluster.nodes[1].id].into_iter().collect();
        super::agent::configure(cluster, &Service { nodes, ..service(&[mount("/run/names/disk", "/run/www")]) });
        crate::support::lab::tolerate_stalls(cluster);
    });
    let (agent, mut second) = (lab.agent(2), Command::new("unshare"));
    second.args([
        "--mount",
        "sh",
        "-ec",
        "mount -t tmpfs none /run/names; ln -s /run/second /run/names/disk; exec \"$@\"",
        "-",
    ]);
    second.arg(agent.get_program()).args(agent.get_args()).arg("--emulate").arg(&lab.dir);
    let mut owner = Agent::start(&mut second);
    let node = Node { agent: lab.start(1), lab };
    owner.wait_line("Service web is running");
    node.wait_says("services", "web running");
    (node, owner, disks)
}

#[test]
fn x8_a_guard_stays_while_another_node_holds_a_removed_service() {
    isolated(|| {
        let (node, owner, [disk, _]) = &with_an_owner();
        // A mount namespace of root's keeps the owner from stopping.
        let enter = format!("exec nsenter --mount --target {} unshare --mount sleep 600", owner.child.id());
        let container = Background::sleep(&enter);
        let mut next = node.lab.cluster.clone();
        (next.version, next.services) = (next.version + 1, Services::NONE);
        let file = node.lab.write_config("next", &next);
        node.lab.quorate(1, &["config", "apply", "--yes", "--force", "--timeout", "3", &file]);
        node.wait_says("services", "with its old configuration");
        announce_devices(&socket::path(&node.lab.socket(1))).unwrap();
        assert!(disk.is_guarded());
        drop(container);
        wait_until("the guard is gone", || !disk.has_flag());
    });
}

#[test]
fn x8_a_flag_stays_for_as_long_as_the_key_may() {
    isolated(|| {
        let (node, owner, [disk, _]) = &mut with_an_owner();
        sh(&format!("kill -STOP {}", owner.child.id()));
        node.lab.quorate(1, &["leave", "--yes", "--now"]);
        node.agent.wait_end();
        sh(&format!("kill -KILL {}", owner.child.id()));
        assert!(disk.has_flag());
    });
}

#[test]
fn x9_a_device_is_gained_and_lost_beside_a_mount_that_stays() {
    isolated(|| {
        let (first, second) = (Guarded::ext4(), Guarded::new("second", "mkfs.ext4 -q"));
        let (www, db) = (mount("/run/disk", "/run/www"), mount("/run/second", "/run/db"));
        let apart =
            [service(std::slice::from_ref(&www)), Service { name: text("db"), ..service(&[obstacle(), db.clone()]) }];
        let mut node = Node::start(&apart);
        node.agent.wait_line("Service web is running");
        let mut user = Background::sleep("exec sleep 600 3>/run/www/open");
        assert!(second.is_guarded());

        let (code, out, error) = node.apply(&[service(&[www, db])]);
        assert_eq!(code, Some(0), "{out}{error}");
        sh("mountpoint /run/db && touch /run/db/file && sync /run/db/file");

        // No service has the device afterwards, so only its restore writes this cache back.
        node.run("service freeze web --yes");
        sh("umount /run/db");
        let (program, at) = (File::options().write(true).open(&second.0.path).unwrap(), 1 << 20);
        program.write_all_at(b"left in the cache", at).unwrap();
        node.lab.cluster.version += 1;
        node.apply(&apart[..1]);
        node.run("service thaw web");
        node.wait_says("services", "web running");
        assert!(fs::read("/run/second.img").unwrap()[at as usize..].starts_with(b"left in the cache"));
        wait_until("its guard ends", || !second.has_flag());
        assert!(!first.has_flag());
        assert!(user.0.try_wait().unwrap().is_none(), "the first file system was unmounted");
    });
}
