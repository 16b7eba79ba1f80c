//! `quorate disk test` on a real target. One guest with two I_T nexuses plays both machines.

use std::time::Duration;

use anyhow::{Result, ensure};
use quorate_lab::story::Story;
use quorate_lab::vm::target::Kind;
use xtask::build;
use xtask::image::extras::Extras;

use super::{Run, pr};

const DONE_WITHIN: Duration = Duration::from_secs(300);

/// `only DEVICE COMMAND...` runs a command that finds no other disk by its WWID.
const ONLY: &str = r#"#!/bin/sh
disk=$(readlink -f "/sys/class/block/${1##*/}"); shift
exec unshare -m sh -c 'mount -t tmpfs none /sys/block && ln -s "$0" /sys/block/ && exec "$@"' "$disk" "$@"
"#;

const PRELUDE: &str = r#"mkdir -p /tmp; export a=$(nexus 0) b=$(nexus 1) REMOTE='only $b sh -c "$command"'"#;
const CHECK: &str = "only $a quorate check-disk $a --with other";
const STATE: &str = "dd if=$a bs=1M count=2 iflag=direct 2>/dev/null | md5sum; \
                     for what in keys reservation; do quorate pr $what $a | cut -d, -f2-; done";

/// Checks the verdict, that the disk is left as it was, and the refusals that need a kernel.
pub fn run(run: &Run, story: &mut Story) -> Result<()> {
    let extras = Extras::default()
        .with_program("bin/quorate", &build::binary()?)
        .with_script("bin/ssh", include_str!("../../../data/samples/ssh"))
        .with_script("bin/only", ONLY);
    pr::with_guest(run, story, &extras, |story, guest| {
        let shell = |line: &str| guest.shell(&format!("{PRELUDE}; {line} 2>&1"), DONE_WITHIN);
        let expect = |story: &mut Story, line: &str, code, wanted: &str| {
            let (status, text) = shell(line)?;
            story.saw(&text);
            let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
            ensure!(status == code && text.contains(wanted), "exit code {status}; expected {code} and `{wanted}`");
            Ok(())
        };
        // The kernel reports each refused write on the console.
        shell("dmesg -n 1; yes old | head -c 2097152 | dd of=$a bs=64k seek=1 conv=fsync")?;
        let before = shell(STATE)?;
        story.step("the verdict", |story| match run.target {
            Kind::Lio => expect(story, CHECK, 0, "Reservations can fence"),
            Kind::Tgt => expect(story, CHECK, 0, "[fencing] abort = \"preferred\""),
            Kind::Nvmet => expect(story, CHECK, 0, "[fencing] persist = \"preferred\""),
            Kind::Istgt => expect(story, CHECK, 1, "CANNOT fence"),
        })?;
        story.step("data and reservations are as before", |story| {
            let after = shell(STATE)?;
            story.saw(&after.1);
            ensure!(after == before, "before: {}", before.1);
            Ok(())
        })?;
        story.step("two paths to the disk are refused", |story| {
            expect(story, "quorate check-disk $a --with other", 6, "have this WWID")
        })?;
        story.step("data in a partition is refused", |story| {
            shell(r"printf 'o\nn\np\n1\n2048\n\nw\n' | fdisk -u $b; mkswap ${b}*1; sync; blockdev --rereadpt $a")?;
            expect(story, "only $a quorate check-disk ${a}*1 --with other", 1, "holds swap space")
        })?;
        story.step("a partition that the other machine uses is refused", |story| {
            expect(story, &format!("swapon ${{b}}*1; {CHECK} --force"), 1, "on other, the disk is in use")
        })
    })
}
