//! Paths of the workspace, the cargo target directory, and the lab's subdirectory in it.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use anyhow::{Context, Result};
use fs_err as fs;

/// The root of the workspace.
///
/// Cargo tells each program that it runs where the package is. The path that was compiled in names the old checkout if
/// the directory was copied with its target/, which cargo does not rebuild.
pub fn workspace() -> &'static Path {
    static PACKAGE: LazyLock<PathBuf> = LazyLock::new(|| {
        std::env::var_os("CARGO_MANIFEST_DIR").map_or(env!("CARGO_MANIFEST_DIR").into(), PathBuf::from)
    });
    PACKAGE.ancestors().find(|dir| dir.join("xtask/Cargo.toml").exists()).expect("the package is inside the workspace")
}

/// The directory cargo builds into.
pub fn target() -> PathBuf {
    match std::env::var_os("CARGO_TARGET_DIR") {
        Some(set) => std::path::absolute(&set).unwrap_or_else(|_| set.into()),
        None => workspace().join("target"),
    }
}

/// Everything the lab downloads, builds and runs; `cargo clean` removes it.
pub fn lab() -> PathBuf {
    target().join("lab")
}

/// Fetched packages and what was unpacked from them.
pub fn cache() -> Result<PathBuf> {
    let cache = lab().join("cache");
    fs::create_dir_all(&cache)?;
    Ok(cache)
}

/// Longest path of a unix socket, without the final NUL.
const SOCKET_PATH_MAX: usize = 107;
/// Longest name of a socket of the lab.
const SOCKET_NAME_MAX: usize = 24;

/// One run's files. They are kept for inspection after the run.
pub struct RunDir {
    files: PathBuf,
    /// Used only if the path of `files` is too long for a socket.
    short: Option<tempfile::TempDir>,
}

impl RunDir {
    /// Creates a uniquely named directory `run-XXXX`.
    pub fn create() -> Result<Self> {
        fs::create_dir_all(lab())?;
        let files = tempfile::Builder::new()
            .prefix("run-")
            .tempdir_in(lab())
            .with_context(|| format!("cannot create a run directory in {}", lab().display()))?
            .keep();
        let deep = files.as_os_str().len() + 1 + SOCKET_NAME_MAX > SOCKET_PATH_MAX;
        let short = deep.then(|| tempfile::Builder::new().prefix("quorate-").tempdir()).transpose()?;
        Ok(Self { files, short })
    }

    /// Where the run keeps its consoles, logs and backing files.
    pub fn files(&self) -> &Path {
        &self.files
    }

    /// The path of a file that outlives the run.
    pub fn file(&self, name: &str) -> PathBuf {
        self.files.join(name)
    }

    /// The path of a socket.
    pub fn socket(&self, name: &str) -> PathBuf {
        let directory = match &self.short {
            Some(short) => short.path(),
            None => &self.files,
        };
        directory.join(name).with_added_extension("socket")
    }
}
