//! The folder of a kit while it is built. New files are made in a subfolder and moved into place at the end, so a run
//! that is refused or interrupted loses nothing.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, bail, ensure};
use fs_err as fs;
use quorate::config::{Cluster, blob};

use super::manifest::{self, Manifest};
use super::source;

/// Its contents are added to the image.
pub const FILES: &str = "files";
const STAGE: &str = ".unfinished";

/// What earlier runs have left.
#[derive(Default)]
pub struct Found {
    /// The text of cluster.toml.
    pub saved: Option<String>,
    pub built: Option<(Manifest, Cluster)>,
}

impl Found {
    /// Refuses a folder that holds something else.
    pub fn in_folder(folder: &Path) -> Result<Self> {
        if !folder.exists() || fs::read_dir(folder)?.all(|entry| entry.is_ok_and(|it| it.file_name() == STAGE)) {
            return Ok(Self::default());
        }
        let has = |name: &str| folder.join(name).exists();
        let lost = |name: &str| anyhow!("{:?} is missing or damaged; restore it from the kit's zip", folder.join(name));
        let saved = has(source::FILE).then(|| read_text(&folder.join(source::FILE))).transpose()?;
        if has(manifest::FILE) {
            ensure!(saved.is_some(), lost(source::FILE));
            let cluster = fs::read(folder.join(manifest::CONFIG)).ok().and_then(|bytes| blob::decode(&bytes).ok());
            let cluster = cluster.ok_or_else(|| lost(manifest::CONFIG))?;
            return Ok(Self { saved, built: Some((Manifest::read(folder)?, cluster)) });
        }
        if !saved.as_ref().is_some_and(|text| text.contains(source::MARK)) {
            bail!("{folder:?} is neither empty nor a kit; name another folder with --folder");
        }
        // The disks come after the manifest, so this is no run that was interrupted.
        ensure!(!manifest::DISKS.iter().any(|(name, _)| has(name)), lost(manifest::FILE));
        Ok(Self { saved, built: None })
    }
}

fn read_text(path: &Path) -> Result<String> {
    String::from_utf8(fs::read(path)?).map_err(|_| anyhow!("{path:?} is not in UTF-8; save it with that encoding"))
}

/// The place of the new files. Only one run has it at a time.
pub struct Stage {
    folder: PathBuf,
    _lock: std::fs::File,
}

impl Stage {
    pub fn open(folder: &Path) -> Result<Self> {
        fs::create_dir_all(folder)?;
        fs::set_permissions(folder, Permissions::from_mode(0o700))?;
        let lock = fs::File::open(folder)?.into_file();
        lock.try_lock().with_context(|| format!("another command is using {folder:?}; wait until it has ended"))?;
        let stage = folder.join(STAGE);
        if stage.exists() {
            fs::remove_dir_all(&stage)?;
        }
        fs::create_dir(stage)?;
        Ok(Self { folder: folder.into(), _lock: lock })
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.join(STAGE).join(name)
    }

    /// Moves a file into the kit, if it was made.
    pub fn publish(&self, name: &str) -> Result<()> {
        let (made, place) = (self.path(name), self.folder.join(name));
        if !made.exists() {
            return Ok(());
        }
        if made.is_file() {
            fs::set_permissions(&made, Permissions::from_mode(0o600))?;
            fs::File::open(&made)?.sync_all()?;
        }
        Ok(fs::rename(made, place)?)
    }
}

impl Drop for Stage {
    fn drop(&mut self) {
        // The next run removes what stays.
        let _ = fs::remove_dir_all(self.folder.join(STAGE));
    }
}

/// The files below `top`, each with its path in the image, in a fixed order.
pub fn additions(top: &Path) -> Result<Vec<(String, PathBuf)>> {
    let mut found = Vec::new();
    let mut pending = if top.exists() { vec![top.to_owned()] } else { Vec::new() };
    while let Some(path) = pending.pop() {
        let kind = fs::metadata(&path)?;
        if kind.is_dir() {
            for entry in fs::read_dir(&path)? {
                pending.push(entry?.path());
            }
            continue;
        }
        let inside = path.strip_prefix(top)?.to_str().filter(|inside| kind.is_file() && !inside.is_empty());
        let inside = inside.with_context(|| format!("{path:?} cannot be added to an image; remove it"))?;
        ensure!(inside != "init", "{path:?} would replace quorate in the image; rename it");
        let bytes = fs::read(&path)?;
        let first_line = bytes.split(|byte| *byte == b'\n').next().unwrap_or_default();
        let unmarked = first_line.strip_prefix("\u{feff}".as_bytes());
        ensure!(
            !(unmarked.unwrap_or(first_line).starts_with(b"#!") && (unmarked.is_some() || first_line.ends_with(b"\r"))),
            "Linux cannot run the script {path:?}; save it with LF line ends, and without a byte order mark"
        );
        found.push((inside.to_owned(), path));
    }
    found.sort();
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(folder: &Path) -> String {
        Found::in_folder(folder).err().unwrap().to_string()
    }

    #[test]
    fn only_an_empty_folder_or_a_kit_is_used() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path();
        fs::create_dir(folder.join(STAGE)).unwrap();
        assert!(Found::in_folder(folder).unwrap().saved.is_none());
        fs::write(folder.join(source::FILE), "[cluster]").unwrap();
        assert!(refusal(folder).contains("neither empty nor a kit"));
        fs::write(folder.join(source::FILE), b"\xff\xfe#\0").unwrap();
        assert!(refusal(folder).contains("not in UTF-8"));
        fs::write(folder.join(source::FILE), source::MARK).unwrap();
        assert_eq!(Found::in_folder(folder).unwrap().saved.unwrap(), source::MARK);
        fs::write(folder.join(manifest::DISKS[0].0), "data").unwrap();
        assert!(refusal(folder).contains("kit.json\" is missing"));
    }

    #[test]
    fn a_run_that_ends_early_changes_nothing() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("kept"), "old").unwrap();
        let stage = Stage::open(dir.path()).unwrap();
        fs::write(stage.path("kept"), "new").unwrap();
        assert!(Stage::open(dir.path()).err().unwrap().to_string().starts_with("another command"));
        drop(stage);
        assert_eq!(fs::read_to_string(dir.path().join("kept")).unwrap(), "old");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_script_from_windows_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("my bin")).unwrap();
        let script = dir.path().join("my bin/run");
        fs::write(&script, "#!/bin/sh\n").unwrap();
        assert_eq!(additions(dir.path()).unwrap(), [("my bin/run".into(), script.clone())]);
        for text in ["#!/bin/sh\r\n", "\u{feff}#!/bin/sh\n"] {
            fs::write(&script, text).unwrap();
            assert!(additions(dir.path()).unwrap_err().to_string().contains("LF line ends"));
        }
    }
}
