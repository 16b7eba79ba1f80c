//! Watches the configuration with which this node would boot. The agent never writes that file, so a change of the
//! running cluster lasts only if somebody installs it too. The file may also hold the next secrets.

use std::io;
use std::path::PathBuf;

use super::config_file;
use super::reconfigure::Blob;
use crate::agent::worker::Worker;
use crate::config::{NextSecrets, blob};

/// The fingerprint of the file, and the secrets behind its blob.
type Contents = (u64, Option<NextSecrets>);

/// The main loop's side of the thread that reads the file, which may be on a hanging disk.
pub struct Installed {
    /// `None` in an image, whose agent cannot see the next one.
    reads: Option<Worker<(), Option<Contents>>>,
    /// `None` if the file cannot be read.
    fingerprint: Option<u64>,
}

impl Installed {
    /// `booted`: the fingerprint of the configuration with which the agent has started.
    pub fn start(file: Option<PathBuf>, booted: u64) -> io::Result<Installed> {
        let watch = |file: PathBuf| {
            let mut bytes = Box::new(Blob::new());
            Worker::start_ordinary("installed", move |()| {
                config_file::read(&file, &mut bytes)
                    .ok()
                    .map(|()| (blob::fingerprint(&bytes), NextSecrets::in_file(&bytes)))
            })
        };
        Ok(Installed { reads: file.map(watch).transpose()?, fingerprint: Some(booted) })
    }

    /// Begins a read, unless the last one has not ended.
    pub fn read_again(&self) {
        self.reads.iter().for_each(|reads| _ = reads.submit(()));
    }

    /// Takes the result of a read. If that has succeeded, returns the next secrets of the file, which may be none.
    pub fn collect(&mut self) -> Option<Option<NextSecrets>> {
        let contents = self.reads.as_ref().and_then(Worker::collect)?;
        self.fingerprint = contents.map(|(fingerprint, _)| fingerprint);
        contents.map(|(_, secrets)| secrets)
    }

    /// Would the node boot with the configuration that has this fingerprint?
    pub fn is(&self, fingerprint: u64) -> bool {
        self.fingerprint == Some(fingerprint)
    }

    /// In an image, takes the operator's word that the next one has the active configuration.
    pub fn dismiss(&mut self, active: u64) {
        if self.reads.is_none() {
            self.fingerprint = Some(active);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_image_takes_the_word_of_the_operator_and_only_for_one_change() {
        for (file, is_believed) in [(None, true), (Some("/absent".into()), false)] {
            let mut installed = Installed::start(file, 1).unwrap();
            assert!(installed.is(1) && !installed.is(2));
            installed.dismiss(2);
            assert_eq!((installed.is(2), installed.is(3)), (is_believed, false));
        }
    }
}
