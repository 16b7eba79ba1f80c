//! A cluster configuration: read from its file, and encoded for images.

use std::io::Write;
use std::path::PathBuf;

use anyhow::{Context, Result, anyhow, bail, ensure};
use fs_err as fs;
use quorate::base::limits::BLOB_BYTES_MAX;
use quorate::config::check::{EXAMPLE_KEY, EXAMPLE_SIGNING_KEY};
use quorate::config::schema::text;
use quorate::config::{Cluster, blob};
use quorate::drv::os::clock;

use crate::{board, paths};

/// The file of a configuration.
pub struct Source {
    pub path: PathBuf,
    pub text: String,
}

impl Source {
    /// Reads `configs/NAME.toml`, or the file itself if `name` is a path. Replaces the public keys of the examples.
    pub fn read(name: &str) -> Result<Self> {
        let path = board::named_file("configs", name);
        if !path.is_file() {
            bail!("there is no configuration at {}; the configurations are in configs/", path.display());
        }
        let mut text = fs::read_to_string(&path)?;
        for (example, file) in [(hex(&EXAMPLE_KEY), "cluster.key"), (hex(&EXAMPLE_SIGNING_KEY), "qdisk.key")] {
            if text.contains(&example) {
                text = text.replace(&example, &own_key(file)?);
            }
        }
        Ok(Self { path, text })
    }

    /// The checked configuration.
    pub fn cluster(&self) -> Result<Cluster> {
        text::cluster(&self.text).with_context(|| self.path.display().to_string())
    }
}

/// The binary form, as the agent reads it from its image.
pub fn blob(cluster: &Cluster) -> Result<Vec<u8>> {
    let mut buffer = vec![0; BLOB_BYTES_MAX];
    Ok(blob::encode(cluster, &mut buffer).map_err(|error| anyhow!("{error}"))?.to_vec())
}

/// A key of this machine's clusters, which replaces a public example key. It is generated only once, so the same
/// sources produce the same image.
fn own_key(file: &str) -> Result<String> {
    let path = paths::target().join(file);
    if !path.exists() {
        fs::create_dir_all(paths::target())?;
        // Readable only by its owner, and created atomically in case another process generates a key at the same time.
        let mut drawn = tempfile::NamedTempFile::new_in(paths::target())?;
        drawn.write_all(random_hex::<32>().as_bytes())?;
        match drawn.persist_noclobber(&path) {
            Ok(_) => println!("key:       {} (created, replaces the example key)", path.display()),
            Err(other) => ensure!(path.exists(), other),
        }
    }
    Ok(fs::read_to_string(&path)?)
}

/// Bytes from the kernel's random number generator.
pub fn random_bytes<const BYTES: usize>() -> [u8; BYTES] {
    [(); BYTES].map(|()| clock::random_u64() as u8)
}

pub fn random_hex<const BYTES: usize>() -> String {
    hex(&random_bytes::<BYTES>())
}

pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use quorate::config::check::secret_key;

    use super::*;

    #[test]
    fn all_configurations_can_be_encoded_and_decoded() {
        let few = ["five-node", "embedded", "two-node", "three-node-no-qdisk", "weighted"];
        for name in few.into_iter().chain(["sixteen-node", "two-data-disks", "same-lun", "gfs2"]) {
            let cluster = Source::read(name).unwrap().cluster().unwrap();
            assert_eq!(blob::decode(&blob(&cluster).unwrap()).unwrap(), cluster);
            secret_key(&cluster).unwrap();
        }
    }
}
