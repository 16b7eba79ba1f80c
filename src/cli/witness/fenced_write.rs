//! Lets the cluster fence this node, and then tries to write.
//!
//! An agent resets its machine as soon as it learns of its fence, so it is frozen meanwhile, like one that hangs. The
//! write bypasses the file system, which would touch its journal, and aims at a block of a file of the test.

use std::error::Error;
use std::fs::File;
use std::io::Write;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::fs::{major, minor};
use rustix::io::Errno;

use crate::admin::operations::cluster_test::site::{AGENT, Directory, Site};
use crate::api::report::{Keys, Status};
use crate::base::{Incarnation, PrKey};
use crate::cli::disk::pr;
use crate::drv::disk::block::{Access, AlignedBuf, BlockFile};
use crate::drv::os::boot::resolve_device;
use crate::drv::os::{clock, process};
use crate::drv::sys;
use crate::resource::cgroup::Cgroup;
use crate::trial::call::Outcome;

/// A multiple of every sector size, and too large for a file system to keep it in the inode.
const BLOCK_BYTES: usize = 4096;
const POLL: Duration = Duration::from_millis(50);

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// A block of the device that belongs to a file of the test.
struct OwnBlock {
    /// While it is open, the block cannot go to another file.
    _file: File,
    device: BlockFile,
    offset: u64,
    content: AlignedBuf,
}

fn drawn_content() -> AlignedBuf {
    let mut block = AlignedBuf::zeroed(BLOCK_BYTES);
    let word = clock::random_u64().to_le_bytes();
    block.as_chunks_mut().0.fill(word);
    block
}

impl OwnBlock {
    fn create(directory: &Directory, open_device: impl FnOnce(u64) -> Result<BlockFile>) -> Result<OwnBlock> {
        let content = drawn_content();
        let mut file = File::create_new(directory.path(&format!("block-{:016x}", clock::random_u64())))?;
        file.write_all(&content)?;
        file.sync_all()?;
        let offset = sys::extent::first(file.as_fd(), BLOCK_BYTES as u64)?;
        let offset = offset.ok_or("the file system does not say where a file lies")?;
        let block = OwnBlock { device: open_device(file.metadata()?.dev())?, _file: file, offset, content };
        // Only the drawn content proves that the offset means what we think.
        if !block.is_unchanged()? {
            return Err("the block of the test is not where the file system says".into());
        }
        // A refusal proves the fence only if the same write has worked before.
        block.device.write_at(&block.content, offset)?;
        Ok(block)
    }

    fn is_unchanged(&self) -> Result<bool> {
        let mut found = AlignedBuf::zeroed(BLOCK_BYTES);
        self.device.read_at(&mut found, self.offset)?;
        Ok(*found == *self.content)
    }

    fn overwrite(&self) -> Result<Outcome> {
        match self.device.write_at(&drawn_content(), self.offset) {
            Ok(()) => Ok(Outcome::Accepted),
            Err(_) if !self.is_unchanged()? => Ok(Outcome::Accepted),
            Err(error) if error.errno() == Some(Errno::BADE) => Ok(Outcome::Refused),
            Err(error) => Err(error.into()),
        }
    }
}

fn open_device(number: u64) -> Result<BlockFile> {
    let directory = Path::new("/sys/dev/block").join(format!("{}:{}", major(number), minor(number))).canonicalize()?;
    Ok(BlockFile::open(&Path::new("/dev").join(directory.file_name().unwrap_or_default()), Access::Write)?)
}

/// Passes the outcome to `tell` while the agent is still frozen. The machine resets when it thaws.
pub fn attempt(site: &Site, top: &Directory, tell: impl FnOnce(Outcome)) -> Result<()> {
    let status: Status = AGENT.report().map_err(|(_, why)| why)?;
    let own = PrKey::new(site.cluster.id, site.me, Incarnation(status.incarnation));
    let keys: Keys = AGENT.report().map_err(|(_, why)| why)?;
    let active = keys.disks.iter().filter(|disk| disk.role == "active");
    let disks: Option<Vec<PathBuf>> = active.map(|disk| resolve_device(&disk.device).ok().flatten()).collect();
    let disks = disks.unwrap_or_default();
    // A disk without any key has forgotten them, which is no fence.
    let has_fenced = |disk: &PathBuf| pr::keys_of(disk).is_some_and(|keys| !keys.is_empty() && !keys.contains(&own));
    if disks.is_empty() || !disks.iter().all(|disk| pr::keys_of(disk).is_some_and(|keys| keys.contains(&own))) {
        return Err("the node cannot find its key on the data disks".into());
    }
    let block = OwnBlock::create(&top.of_test()?, open_device)?;
    rustix::fs::syncfs(&top.0)?;
    let timing = &site.cluster.timing;
    let tolerated_ms = timing.suspect_ms().max(timing.max_learned_pause_ms.unwrap_or(0).into());
    let deadline = Instant::now() + Duration::from_millis(tolerated_ms + 2 * u64::from(timing.fence_timeout_ms));
    // Only this process thaws the agent.
    let _ = process::oom_score(-1000);
    let _frozen = Cgroup::freeze_parent().map_err(|why| format!("cannot freeze the agent: {why}"))?;
    while !disks.iter().all(has_fenced) {
        if Instant::now() >= deadline {
            return Err("the node's key has stayed on the disk".into());
        }
        sleep(POLL);
    }
    tell(block.overwrite().unwrap_or_else(super::failed));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::operations::cluster_test::site::tests::scratch;

    #[test]
    fn a_device_without_the_content_of_the_block_is_never_written() {
        let (directory, path) = scratch("own-block");
        let other = path.join("other-device");
        // Large enough for any offset, and sparse.
        File::create(&other).unwrap().set_len(1 << 43).unwrap();
        let block = OwnBlock::create(&directory, |_| Ok(BlockFile::open(&other, Access::Write)?));
        let written = other.metadata().unwrap().blocks();
        std::fs::remove_dir_all(path).unwrap();
        assert!(block.is_err_and(|why| why.to_string().contains("file system") || why.is::<std::io::Error>()));
        assert_eq!(written, 0);
    }
}
