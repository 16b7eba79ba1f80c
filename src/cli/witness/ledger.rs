//! The ledgers: one file for each witness, in which every record has its own place and content.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read};
use std::os::unix::fs::FileExt;

use rustix::fs::{Advice, fadvise};

use crate::admin::operations::cluster_test::site::{DIRECTORY, Directory, KEPT};
use crate::trial::call::Ledger;

const RECORD_BYTES: usize = 32;

fn name(run: u32, id: u32) -> String {
    format!("ledger-{run:08x}-{id:08x}")
}

fn record(run: u32, id: u32, number: u32) -> String {
    format!("{run:08x} {id:08x} {number:013}\n")
}

/// Writes the next record, and returns once the disk has confirmed it. It keeps no file open, so that the file system
/// can be unmounted.
pub fn append(top: &Directory, run: u32, ledger: Ledger) -> io::Result<()> {
    let directory = top.of_test()?;
    let open = |name: &str| OpenOptions::new().write(true).create(true).truncate(false).open(directory.path(name));
    // A node that needs no lock of another one would never wait for a recovery, as real clients do.
    let lock = open("lock")?;
    lock.lock()?;
    let file = open(&name(run, ledger.id))?;
    let offset = u64::from(ledger.confirmed) * RECORD_BYTES as u64;
    file.write_all_at(record(run, ledger.id, ledger.confirmed).as_bytes(), offset)?;
    file.sync_data()?;
    if ledger.confirmed == 0 {
        directory.0.sync_all()?;
        top.0.sync_all()?;
    }
    Ok(())
}

/// The number of confirmed records that the disk does not have.
pub fn count_lost(top: &Directory, run: u32, ledgers: &[Ledger]) -> io::Result<u32> {
    let directory = top.of_test()?;
    let mut lost = 0;
    for ledger in ledgers {
        let mut bytes = Vec::new();
        match File::open(directory.path(&name(run, ledger.id))) {
            Ok(mut file) => {
                // The page cache would hide what the disk has lost.
                fadvise(&file, 0, None, Advice::DontNeed)?;
                file.read_to_end(&mut bytes)?;
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
        let records = (0..ledger.confirmed).zip(bytes.chunks(RECORD_BYTES));
        let intact = records.filter(|(number, found)| *found == record(run, ledger.id, *number).as_bytes()).count();
        lost += ledger.confirmed - intact as u32;
    }
    Ok(lost)
}

/// Removes the files of this test and of abandoned ones. Without its ledgers, a test that was interrupted on another
/// node would go on to blame the disk.
///
/// Every node has to call this, also after another one has removed the directory. Only the lookup drops it from the
/// node's cache, and until then the GFS2 of Linux 6.1 keeps the other nodes from unmounting.
pub fn remove(top: &Directory, run: u32) -> io::Result<()> {
    if !top.path(DIRECTORY).try_exists()? {
        return Ok(());
    }
    let directory = top.of_test()?;
    for entry in fs::read_dir(directory.path(""))? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_of_another = name.starts_with("ledger-") && !name.starts_with(&format!("ledger-{run:08x}"));
        if !is_of_another || entry.metadata()?.modified()?.elapsed().is_ok_and(|age| age > KEPT) {
            fs::remove_file(entry.path())?;
        }
    }
    match fs::remove_dir(top.path(DIRECTORY)) {
        Err(error) if error.kind() != io::ErrorKind::DirectoryNotEmpty => Err(error),
        _ => top.0.sync_all(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::operations::cluster_test::site::tests::scratch;

    #[test]
    fn every_missing_or_changed_record_counts() {
        let (top, path) = scratch("ledger");
        for confirmed in 0..10 {
            append(&top, 1, Ledger { id: 7, confirmed }).unwrap();
        }
        let lost = |id, confirmed| count_lost(&top, 1, &[Ledger { id, confirmed }]).unwrap();
        assert_eq!([lost(7, 9), lost(7, 10), lost(7, 12), lost(8, 4)], [0, 0, 2, 4]);
        let file = OpenOptions::new().write(true).open(top.of_test().unwrap().path(&name(1, 7))).unwrap();
        file.set_len(8 * RECORD_BYTES as u64).unwrap();
        // A later record must not fill the gap.
        append(&top, 1, Ledger { id: 7, confirmed: 10 }).unwrap();
        file.write_all_at(b"x", 0).unwrap();
        assert_eq!(lost(7, 11), 3);
        remove(&top, 2).unwrap();
        assert_eq!(lost(7, 11), 3, "another test has removed the ledger");
        remove(&top, 1).unwrap();
        fs::remove_dir(path).unwrap();
    }
}
