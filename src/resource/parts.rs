//! The further devices of a file system: those of a btrfs, and an external journal or log.

use std::path::{Path, PathBuf};

use super::context::Context;
use super::device;
use crate::base::service::Fault;
use crate::drv::disk::label::Label;
use crate::drv::disk::place::Place;
use crate::drv::disk::scan;
use crate::drv::mount::trial::DEVICE_OPTIONS;

/// The devices that these mount options name.
pub fn in_options(options: &str) -> impl Iterator<Item = &str> {
    let pairs = options.split(',').filter_map(|option| option.split_once('='));
    pairs.filter(|(key, _)| DEVICE_OPTIONS.contains(key)).map(|(_, path)| path)
}

/// The fenced devices that belong to the file system on this one, and how many it needs. `None` if it needs no other.
pub fn on_data_disks(path: &Path, cx: &Context<'_>) -> Option<(Vec<PathBuf>, u64)> {
    // The mount tells of a device that cannot be read.
    let needs = Label::read(path).ok()?.needs?;
    let mut found: Vec<PathBuf> = Vec::new();
    for other in scan::all_devices().into_iter().filter(|other| device::is_fenced(other, cx)) {
        let is_new = !found.iter().any(|known| Place::of(known).overlaps(&Place::of(&other)));
        if is_new && Label::read(&other).is_ok_and(|label| label.id == Some(needs.id)) {
            found.push(other);
        }
    }
    Some((found, needs.count))
}

/// Fails unless fencing covers all further devices of the file system on this one.
pub fn require_fenced(path: &Path, options: &str, cx: &Context<'_>) -> Result<(), Fault> {
    for named in in_options(options).filter_map(device::find) {
        device::require_fenced(&named, cx)?;
    }
    let is_whole = on_data_disks(path, cx).is_none_or(|(found, needed)| found.len() as u64 >= needed);
    if is_whole || options.split(',').any(|option| option == "degraded") {
        return Ok(());
    }
    let name = path.display();
    Err(cx.fault(
        Fault::NotFenced,
        format_args!("a further device or the journal of {name} is not on its [[data]] disks"),
    ))
}
