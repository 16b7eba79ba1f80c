//! Many locks on many files. They lie on every other byte, so that no two of them merge.

use std::fs::File;
use std::io;
use std::sync::atomic::Ordering::SeqCst;

use libc::{ENOLCK, F_RDLCK, F_SETLK, F_WRLCK};

use crate::{join, sum, sys, until};

/// Takes `each` locks in every file, says how many it got, and keeps them until it is killed. A process stops asking
/// when it gets ENOLCK.
pub fn hold(write: bool, processes: usize, each: usize, paths: &[&str]) -> io::Result<()> {
    let [held, full, done] = sys::counters(3)? else { unreachable!() };
    for index in 0..processes {
        sys::fork(|| {
            let files = share(write, index, processes, paths)?;
            for (file, byte) in places(&files, each) {
                match sys::fcntl(file, F_SETLK, if write { F_WRLCK } else { F_RDLCK }, byte) {
                    Ok(true) => held.fetch_add(1, SeqCst),
                    Ok(false) => return Err(io::Error::other(format!("byte {byte} is held by somebody else"))),
                    Err(error) if error.raw_os_error() == Some(ENOLCK) => {
                        full.fetch_add(1, SeqCst);
                        break;
                    }
                    Err(error) => return Err(error),
                };
            }
            done.fetch_add(1, SeqCst);
            loop {
                std::thread::park();
            }
        })?;
    }
    until(|| done.load(SeqCst) == processes as u64)?;
    println!("holding {} locks; {} processes got ENOLCK", held.load(SeqCst), full.load(SeqCst));
    join(processes)
}

/// Asks for the locks that [`hold`] takes, and says how many of them are refused.
pub fn probe(processes: usize, each: usize, paths: &[&str]) -> io::Result<()> {
    let refused = sys::counters(processes)?;
    for (index, refused) in refused.iter().enumerate() {
        sys::fork(|| {
            for (file, byte) in places(&share(true, index, processes, paths)?, each) {
                refused.fetch_add(u64::from(!sys::fcntl(file, F_SETLK, F_WRLCK, byte)?), SeqCst);
            }
            Ok(())
        })?;
    }
    join(processes)?;
    println!("{} of {} locks are refused", sum(refused), each * paths.len());
    Ok(())
}

/// Opens the files of one process.
fn share(write: bool, index: usize, processes: usize, paths: &[&str]) -> io::Result<Vec<File>> {
    paths.iter().skip(index).step_by(processes).map(|path| File::options().read(true).write(write).open(path)).collect()
}

/// The files take turns, because the kernel searches the locks of a file one by one.
fn places(files: &[File], each: usize) -> impl Iterator<Item = (&File, usize)> {
    (0..each).flat_map(move |place| files.iter().map(move |file| (file, 2 * place)))
}
