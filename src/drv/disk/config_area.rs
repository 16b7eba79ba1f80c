//! Reads and writes the configuration area of the quorum disk. Calls block as long as the disk does, so the agent uses
//! a separate thread.

use std::fmt;
use std::path::Path;

use super::block::{Access, AlignedBuf, BlockError, BlockFile};
use crate::base::{ConfigStamp, Key};
use crate::disk::config_area::Place;
use crate::disk::{Expect, Unit, config_area, header, record};

/// Why a configuration was not read or written.
#[derive(Debug)]
pub enum AreaError {
    /// The disk returned an error.
    Disk(BlockError),
    /// The disk is not, or is no longer, this cluster's quorum disk.
    Header,
    /// The disk has no room for the configuration area.
    Small {
        /// Minimum disk size in bytes, including the configuration area.
        need: u64,
    },
}

impl From<BlockError> for AreaError {
    fn from(error: BlockError) -> AreaError {
        AreaError::Disk(error)
    }
}

impl fmt::Display for AreaError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            AreaError::Disk(error) => error.fmt(f),
            AreaError::Header => f.write_str("not the quorum disk of this configuration"),
            AreaError::Small { need } => {
                write!(f, "too small to store configurations; needs {} KiB", need.div_ceil(1024))
            }
        }
    }
}

/// An open quorum disk. The caller provides the memory for a copy, see [`copy_memory`].
#[derive(Debug)]
pub struct ConfigArea {
    file: BlockFile,
    unit: Unit,
    expect: Expect,
    /// A header with this signature counts too.
    other_key: Option<Key>,
}

/// A buffer for one copy, large enough for any sector size.
pub fn copy_memory() -> AlignedBuf {
    AlignedBuf::zeroed(Unit::LARGEST.config_bytes())
}

impl ConfigArea {
    /// Opens the configured device or file.
    pub fn open(path: &Path, expect: Expect) -> Result<ConfigArea, BlockError> {
        let file = BlockFile::open(path, Access::Write)?;
        let unit = file.unit()?;
        Ok(ConfigArea { file, unit, expect, other_key: None })
    }

    /// Lets a second key's signature of the header count, while the signing key is replaced.
    pub fn with_other_key(self, other_key: Option<Key>) -> ConfigArea {
        ConfigArea { other_key, ..self }
    }

    /// Checks the header before every access, because the name may refer to another disk by now.
    fn is_ours(&self, memory: &mut [u8]) -> Result<(), AreaError> {
        let need = self.unit.whole_bytes() as u64;
        if self.file.disk_bytes() < need {
            return Err(AreaError::Small { need });
        }
        let unit = &mut memory[..self.unit.bytes()];
        self.file.read_at(unit, 0)?;
        let header = unit.first_chunk_mut().expect("a unit is never smaller than a record");
        if let Some(other) = &self.other_key {
            record::sign_again(header, other, &self.expect.key);
        }
        header::identify(header, self.unit, &self.expect).map_err(|_| AreaError::Header)?;
        Ok(())
    }

    /// Ensures that this copy of the configuration is stored, with its blob signed by this key. An identical copy is
    /// not rewritten, because a torn write would destroy it.
    pub fn write(
        &self,
        config: ConfigStamp,
        (place, copy): (Place, usize),
        blob: &[u8],
        key: &Key,
        memory: &mut [u8],
    ) -> Result<(), AreaError> {
        self.is_ours(memory)?;
        let (unit, cluster, at) = (self.unit, self.expect.cluster, self.unit.config_offset(place, copy) as u64);
        let memory = &mut memory[..unit.config_bytes()];
        self.file.read_at(memory, at)?;
        let stored = config_area::decode(memory, unit, cluster, config, &[Some(key.clone())]);
        if stored.is_some_and(|stored| config_area::stands_for(stored, blob)) {
            return Ok(());
        }
        config_area::encode(cluster, config, blob, key, unit, memory);
        Ok(self.file.write_at(memory, at)?)
    }

    /// Ensures that this copy is erased, unless it is encrypted as a whole under one of the keys `spared`.
    pub fn wipe(
        &self,
        (place, copy): (Place, usize),
        spared: &[Option<Key>],
        memory: &mut [u8],
    ) -> Result<(), AreaError> {
        self.is_ours(memory)?;
        let at = self.unit.config_offset(place, copy) as u64;
        let memory = &mut memory[..self.unit.config_bytes()];
        self.file.read_at(memory, at)?;
        let is_blank = memory.iter().all(|byte| *byte == 0);
        if is_blank || config_area::is_encrypted(memory, self.unit, self.expect.cluster, spared) {
            return Ok(());
        }
        memory.fill(0);
        Ok(self.file.write_at(memory, at)?)
    }

    /// The blob of this configuration, if a copy signed with one of these keys is stored.
    pub fn read<'m>(
        &self,
        config: ConfigStamp,
        keys: &[Option<Key>],
        memory: &'m mut [u8],
    ) -> Result<Option<&'m [u8]>, AreaError> {
        self.is_ours(memory)?;
        let (unit, cluster) = (self.unit, self.expect.cluster);
        let memory = &mut memory[..unit.config_bytes()];
        for place in [Place::of(config.version), Place::Ahead] {
            for copy in 0..config_area::COPIES {
                self.file.read_at(memory, unit.config_offset(place, copy) as u64)?;
                if config_area::decode(memory, unit, cluster, config, keys).is_some() {
                    return Ok(config_area::decode(memory, unit, cluster, config, keys));
                }
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::base::{ClusterId, NodeSet};
    use crate::disk::Header;

    const CONFIG: ConfigStamp = ConfigStamp { version: 2, digest: 9 };

    fn expect() -> Expect {
        Expect {
            cluster: ClusterId(7),
            cluster_name: "alpha".try_into().unwrap(),
            label: "one".try_into().unwrap(),
            disk_interval_ms: 500,
            nodes: NodeSet::EMPTY,
            key: Key::new(&[9; 32]),
        }
    }

    /// Creates a file of this size with the header of a quorum disk of this cluster.
    fn disk(name: &str, bytes: usize, cluster: u16) -> std::path::PathBuf {
        let path = std::env::temp_dir().join(format!("quorate-area-{name}-{}", std::process::id()));
        let header = Header {
            cluster: ClusterId(cluster),
            cluster_name: expect().cluster_name,
            label: expect().label,
            uuid: 1,
            disk_interval_ms: 500,
            created_s: 0,
            host: Default::default(),
            adopted: false,
        };
        let mut content = vec![0xee; bytes];
        header::encode(&header, Unit::SMALLEST, content.first_chunk_mut().unwrap());
        record::sign(content.first_chunk_mut().unwrap(), &expect().key);
        std::fs::write(&path, content).unwrap();
        path
    }

    fn keys(key: u8) -> [Option<Key>; 2] {
        [Some(Key::new(&[key; 32])), None]
    }

    #[test]
    fn a_configuration_is_read_by_its_stamp_and_with_the_key_of_either_copy() {
        let path = disk("both", Unit::SMALLEST.whole_bytes(), 7);
        let mut memory = copy_memory();
        let area = ConfigArea::open(&path, expect()).unwrap();
        assert_eq!(area.read(CONFIG, &keys(1), &mut memory).unwrap(), None);
        for (copy, key) in [(0, 1), (1, 2)] {
            area.write(CONFIG, (Place::Even, copy), b"blob", &Key::new(&[key; 32]), &mut memory).unwrap();
            assert_eq!(area.read(CONFIG, &keys(key), &mut memory).unwrap(), Some(&b"blob"[..]));
        }
        assert_eq!(area.read(CONFIG, &keys(1), &mut memory).unwrap(), Some(&b"blob"[..]), "the first copy must remain");
        assert_eq!(area.read(CONFIG, &keys(3), &mut memory).unwrap(), None);
        area.wipe((Place::Even, 1), &keys(2), &mut memory).unwrap();
        assert_eq!(
            area.read(CONFIG, &keys(2), &mut memory).unwrap(),
            None,
            "the copy for the previous key must be erased"
        );
        for (version, place) in [(3, Place::of(3)), (4, Place::Ahead)] {
            let next = ConfigStamp { version, digest: 9 };
            area.write(next, (place, 0), b"next", &Key::new(&[1; 32]), &mut memory).unwrap();
            assert_eq!(area.read(next, &keys(1), &mut memory).unwrap(), Some(&b"next"[..]));
        }
        assert_eq!(
            area.read(CONFIG, &keys(1), &mut memory).unwrap(),
            Some(&b"blob"[..]),
            "the previous version must remain"
        );
        std::fs::remove_file(path).unwrap();
    }

    #[test]
    fn an_encrypted_copy_is_not_replaced_by_a_clear_one_and_is_wiped_only_with_its_key_gone() {
        let path = disk("encrypted", Unit::SMALLEST.whole_bytes(), 7);
        let mut memory = copy_memory();
        let area = ConfigArea::open(&path, expect()).unwrap();
        let (copy, encrypted) = ((Place::Even, 0), &b"QRTC\x03\0\x01\0\0\0\0\0secret"[..]);
        for blob in [b"clear", encrypted, b"clear"] {
            area.write(CONFIG, copy, blob, &Key::new(&[1; 32]), &mut memory).unwrap();
        }
        for (spared, left) in [(1, Some(encrypted)), (2, None)] {
            area.wipe(copy, &keys(spared), &mut memory).unwrap();
            assert_eq!(area.read(CONFIG, &keys(1), &mut memory).unwrap(), left);
        }
        std::fs::remove_file(path).unwrap();
    }

    #[test]
    fn a_foreign_disk_is_not_written() {
        let whole = Unit::SMALLEST.whole_bytes();
        for (name, bytes, cluster) in [("other", whole, 8), ("small", whole - 1024, 7)] {
            let path = disk(name, bytes, cluster);
            let before = std::fs::read(&path).unwrap();
            let mut memory = copy_memory();
            let area = ConfigArea::open(&path, expect()).unwrap();
            let error = area.write(CONFIG, (Place::Even, 0), b"blob", &Key::new(&[1; 32]), &mut memory).unwrap_err();
            assert_eq!(matches!(error, AreaError::Small { .. }), name == "small", "{error}");
            assert!(
                area.read(CONFIG, &keys(1), &mut memory).is_err()
                    && area.wipe((Place::Even, 0), &[], &mut memory).is_err()
            );
            assert_eq!(std::fs::read(&path).unwrap(), before, "{name}");
            std::fs::remove_file(path).unwrap();
        }
        // The name refers to another disk after it was opened.
        let path = disk("changed", whole, 7);
        let mut memory = copy_memory();
        let area = ConfigArea::open(&path, expect()).unwrap();
        let zeros = vec![0; whole];
        let file = std::fs::OpenOptions::new().write(true).open(&path).unwrap();
        std::os::unix::fs::FileExt::write_all_at(&file, &zeros, 0).unwrap();
        assert_matches!(
            area.write(CONFIG, (Place::Even, 0), b"blob", &Key::new(&[1; 32]), &mut memory),
            Err(AreaError::Header)
        );
        assert_eq!(std::fs::read(&path).unwrap(), zeros);
        std::fs::remove_file(path).unwrap();
    }
}
