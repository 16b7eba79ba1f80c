//! Compares the target model with a real target: runs tests/scsi_differential/main.rs in a guest with four I_T nexuses
//! to one disk.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use quorate_lab::machines::BOOT_WITHIN;
use quorate_lab::story::Story;
use quorate_lab::vm::initiator::attach_nexuses;
use quorate_lab::vm::node::{Guest, Node};
use quorate_lab::vm::qemu::{Accelerator, Vm};
use quorate_lab::vm::target::{DATA_BYTES, Kind, Layout, Place, Target, nvmet};
use quorate_lab::vm::toolbox;
use xtask::board::Board;
use xtask::image::extras::Extras;
use xtask::paths::RunDir;
use xtask::{apt, build};

use super::Run;

/// Three nexuses that send commands, and one that observes.
const NEXUSES: u8 = 4;
/// The timeout for four thousand commands with three reads after each, emulated on a busy host.
const DONE_WITHIN: Duration = Duration::from_secs(900);

/// Waits for all nexuses, and lists them in the order of their SCSI ids.
const SETUP: &str = r#"
nexus() { for disk in /sys/block/sd*; do
    case $(readlink -f "$disk/device") in *:0:"$1":0) echo "/dev/${disk##*/}";; esac
done; }
until [ -b "$(nexus 0)" ] && [ -b "$(nexus 1)" ] && [ -b "$(nexus 2)" ] && [ -b "$(nexus 3)" ]; do usleep 10000; done
nexuses=$(nexus 0),$(nexus 1),$(nexus 2),$(nexus 3)
"#;

/// On NVMe each nexus is a host of its own.
const NVME_SETUP: &str = r#"
dmesg -n 1
nexus() { echo "/dev/nvme${1}n1"; }
nexuses=$(nexus 0),$(nexus 1),$(nexus 2),$(nexus 3)
"#;

/// Runs the comparison and prints its report.
pub fn run(run: &Run, story: &mut Story) -> Result<()> {
    let program = Extras::default().with_program("bin/program", &build::static_test("scsi_differential")?);
    with_guest(run, story, &program, |story, guest| {
        story.step("the same commands to the target and to the model", |story| {
            let line = format!(
                "QUORATE_PR_DISKS=$nexuses QUORATE_PR_TARGET={} QUORATE_PR_SEED={} QUORATE_PR_ROUNDS={} \
             /bin/program --nocapture --test-threads=1",
                run.target, run.seed, run.commands
            );
            let (status, report) = guest.shell(&line, DONE_WITHIN)?;
            story.saw(&report);
            if status != 0 {
                bail!("the comparison failed");
            }
            Ok(())
        })
    })
}

/// Boots the target, and a guest with these programs in which `nexus N` prints the device of a nexus.
pub fn with_guest(
    run: &Run,
    story: &mut Story,
    programs: &Extras,
    act: impl FnOnce(&mut Story, &Node) -> Result<()>,
) -> Result<()> {
    apt::ensure_for_vms()?;
    run.target.ensure_installed()?;
    let board = Board::for_qemu(&run.board)?;
    let kernel = run.options(1, None).fetch_kernels(&board)?.remove(0);
    let files = RunDir::create()?;
    let accelerator = Accelerator::choose(run.kvm);
    let place = Place { board: &board, kernel: &kernel, accelerator, run: &files, data_bytes: DATA_BYTES, saved: None };
    let target = story.step("the target starts", |_| Target::start(run.target, Layout::TwoLuns, &place))?;
    let initrd = files.file("initiators.cpio");
    let mut vm = Vm::describe("initiators", &board, &kernel, &initrd, &[], accelerator, &files);
    let (programs, setup) = if run.target == Kind::Nvmet {
        nvmet::attach(&mut vm, &target, &Vec::from_iter(1..=NEXUSES));
        (nvmet::with_initiator(programs.clone()), NVME_SETUP)
    } else {
        attach_nexuses(&mut vm, &board, &target, NEXUSES);
        (programs.clone(), SETUP)
    };
    toolbox::initramfs_with(&programs, &board, &kernel, &[], setup, &initrd)?;
    let guest = Node::new(vm, Guest::Toolbox);
    story.step("four nexuses to one disk", |_| {
        guest.boot()?;
        guest.wait_ready(BOOT_WITHIN)
    })?;
    act(story, &guest).with_context(|| format!("files in {}", files.files().display()))
}
