//! Checks the file system with fsck.gfs2, after all nodes have unmounted it.

use std::path::Path;
use std::process::{Command, Output};

use anyhow::{Context, Result, bail, ensure};
use fs_err as fs;
use xtask::image::extras::gfs2_program;
use xtask::process;

use super::stage::Stage;

/// A kernel that replays a journal adds the dead node's pending changes to the totals of free blocks and inodes
/// (statfs). It does so without a lock (update_statfs_inode in fs/gfs2/recovery.c, since Linux 5.11) and with values
/// read earlier, so concurrent changes by other nodes are lost. Only `df` is affected, because nothing else reads the
/// totals.
const ADDS_WITHOUT_LOCK: &str = "Updated master statfs";

/// Runs fsck.gfs2. Fails if it reports any error except for totals that a kernel is known to have corrupted.
pub fn run(stage: &Stage<'_>, disk: &Path) -> Result<String> {
    let checked = check(disk)?;
    if checked.status.success() {
        return Ok("fsck.gfs2 -n finds no errors".into());
    }
    let complaint = String::from_utf8_lossy(&checked.stderr);
    let off = sums(&complaint).with_context(|| format!("fsck.gfs2 -n: {}\n{complaint}", checked.status))?;
    let added = stage.count_kernel_lines(ADDS_WITHOUT_LOCK)?;
    ensure!(added > 0, "the totals are wrong although no journal was replayed:\n{complaint}");
    // The words prove less than an exit code of 0, so the totals are repaired in a copy.
    let copy = stage.watch.lab.files().join("mended.disk");
    process::run(Command::new("cp").arg("--sparse=always").arg(disk).arg(&copy))?;
    gfs2_program("fsck.gfs2")?.args(["-y", "-q"]).arg(&copy).output().context("fsck.gfs2 -y")?;
    let again = check(&copy)?;
    fs::remove_file(&copy)?;
    if !again.status.success() {
        bail!("fsck.gfs2 -n after repairs by -y: {}\n{}", again.status, String::from_utf8_lossy(&again.stderr));
    }
    Ok(format!(
        "fsck.gfs2 -n finds no errors except for the totals of df, which kernels changed {added} times in a recovery: \
         {off}"
    ))
}

fn check(disk: &Path) -> Result<Output> {
    gfs2_program("fsck.gfs2")?.arg("-n").arg(disk).output().context("fsck.gfs2 -n")
}

/// The discrepancy in the totals, if fsck reports nothing else.
fn sums(complaint: &str) -> Option<String> {
    let lines: Vec<&str> = complaint.lines().filter(|line| !line.trim().is_empty()).collect();
    let [head, current, blocks, free, inodes, calculated, blocks_2, free_2, inodes_2, tail] = lines[..] else {
        return None;
    };
    let words = [
        (head, "The statfs file is wrong:"),
        (current, "Current statfs values:"),
        (calculated, "Calculated statfs values:"),
        (tail, "The statfs file was not fixed."),
    ];
    let value =
        |line: &str, name: &str| -> Option<i64> { line.strip_prefix(name)?.split_whitespace().next()?.parse().ok() };
    let known =
        words.iter().all(|(line, words)| line == words) && blocks == blocks_2 && value(blocks, "blocks:").is_some();
    let off = |current, calculated, name| Some(value(current, name)? - value(calculated, name)?);
    let (free, inodes) = (off(free, free_2, "free:")?, off(inodes, inodes_2, "dinodes:")?);
    known.then(|| format!("free blocks {free:+}, inodes {inodes:+}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const WRONG: &str = "The statfs file is wrong:\n\nCurrent statfs values:\nblocks:  131040 (0x1ffe0)\n\
        free:    119464 (0x1d2a8)\ndinodes: 31 (0x1f)\n\nCalculated statfs values:\nblocks:  131040 (0x1ffe0)\n\
        free:    119459 (0x1d2a3)\ndinodes: 33 (0x21)\nThe statfs file was not fixed.\n";

    #[test]
    fn wrong_totals_are_distinguished_from_other_errors() {
        assert_eq!(sums(WRONG).unwrap(), "free blocks +5, inodes -2");
        for other in [
            "",
            "Block 17 is lost.\n",
            &format!("{WRONG}Block 17 is lost.\n"),
            &WRONG.replacen("blocks:  131040", "blocks:  131041", 1),
            &WRONG.replace("The statfs file was not fixed.", "Block 17 is lost."),
        ] {
            assert_eq!(sums(other), None, "{other}");
        }
    }
}
