//! The further devices of a file system: those of a btrfs, and an external journal or log.

use std::path::Path;

use super::context::Context;
use super::device;
use crate::base::service::Fault;
use crate::drv::disk::label::Label;
use crate::drv::disk::place::Place;
use crate::drv::disk::scan;

/// The devices that these mount options name.
pub fn in_options(options: &str) -> impl Iterator<Item = &str> {
    let pairs = options.split(',').filter_map(|option| option.split_once('='));
    pairs.filter(|(key, _)| ["device", "journal_path", "logdev", "rtdev"].contains(key)).map(|(_, path)| path)
}

/// Fails unless fencing covers all further devices of the file system on this one.
pub fn require_fenced(path: &Path, options: &str, cx: &Context<'_>) -> Result<(), Fault> {
    for named in in_options(options).filter_map(device::find) {
        device::require_fenced(&named, cx)?;
    }
    // The mount tells of a device that cannot be read.
    let Ok(Label { needs: Some(needs), .. }) = Label::read(path) else { return Ok(()) };
    let mut found: Vec<Place> = Vec::new();
    for other in scan::all_devices().iter().filter(|other| device::is_fenced(other, cx)) {
        let place = Place::of(other);
        let is_new = !found.iter().any(|known| known.overlaps(&place));
        if is_new && Label::read(other).is_ok_and(|label| label.id == Some(needs.id)) {
            found.push(place);
        }
    }
    if found.len() as u64 >= needs.count || options.split(',').any(|option| option == "degraded") {
        return Ok(());
    }
    let why =
        format_args!("a further device or the journal of {} is missing, or not on its [[data]] disks", path.display());
    Err(cx.fault(Fault::NotFenced, why))
}
