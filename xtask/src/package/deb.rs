//! Builds the Debian packages. quorate has the static binary, links with the names of RHCS commands, the hooks for
//! initramfs-tools and dracut, and systemd units; cockpit-quorate has the web page. The files of dist/debian and
//! dist/cockpit are copied unchanged; manual pages and completions are generated.

use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
use argh::FromArgs;
use fs_err as fs;
use quorate::cli::rhcs;

use super::{changelog, manual};
use crate::{apt, build, paths, process};

/// Build the Debian packages quorate and cockpit-quorate, and list their contents.
///
/// The build is reproducible.
#[derive(FromArgs)]
#[argh(subcommand, name = "deb")]
pub struct Deb {
    /// output directory (default: the lab's subdirectory of the target directory)
    #[argh(option)]
    out: Option<PathBuf>,
}

/// The path of the binary.
const BINARY: &str = "usr/sbin/quorate";
/// The path of the documentation.
const DOCS: &str = "usr/share/doc/quorate";
/// The directories of docs that the package has. The developer's book stays in the source.
const ADMINS_BOOK: [&str; 3] = ["guide", "reference", "images"];

impl Deb {
    pub fn run(self) -> Result<()> {
        for deb in both(&self.out.unwrap_or_else(paths::lab))? {
            print!("{}", listing(&deb)?);
            println!("{}: {} bytes", deb.display(), fs::metadata(&deb)?.len());
        }
        Ok(())
    }
}

/// Builds the binary and both packages. Returns their paths.
pub fn both(dir: &Path) -> Result<[PathBuf; 2]> {
    with_binary(&build::binary()?, dir)
}

/// Builds both packages with this binary. Returns their paths.
pub(super) fn with_binary(binary: &Path, dir: &Path) -> Result<[PathBuf; 2]> {
    let path = |name: &str, machine: &str| dir.join(format!("{name}_{}_{machine}.deb", super::version()));
    let (agent, page) = (path("quorate", "amd64"), path("cockpit-quorate", "all"));
    write(binary, &agent)?;
    pack("cockpit-quorate", "cockpit", &page, |_| Ok(()))?;
    Ok([agent, page])
}

/// Builds binary and packages. Returns the path of the package quorate.
pub fn package() -> Result<PathBuf> {
    both(&paths::lab()).map(|[agent, _]| agent)
}

/// Builds both packages, and fails if lintian finds an error in them.
pub fn lint() -> Result<()> {
    apt::ensure_for_packages()?;
    process::run(Command::new("lintian").args(["--allow-root", "--fail-on", "error"]).args(both(&paths::lab())?))
}

/// Writes the package quorate with this binary.
fn write(binary: &Path, out: &Path) -> Result<()> {
    pack("quorate", "debian", out, |tree| {
        put(binary, &tree.join(BINARY), 0o755)?;
        put(&paths::workspace().join("docs/README.md"), &tree.join(DOCS).join("README.md"), 0o644)?;
        for part in ADMINS_BOOK {
            copy(&paths::workspace().join("docs").join(part), &tree.join(DOCS).join(part))?;
        }
        copy(&paths::workspace().join("configs"), &tree.join(DOCS).join("examples"))?;
        manual::install(&mut |from, to| put(from, &tree.join(to), 0o644))?;
        for tool in rhcs::TOOLS {
            symlink("quorate", tree.join(BINARY).with_file_name(tool))?;
            symlink("quorate.8.gz", tree.join(format!("usr/share/man/man8/{tool}.8.gz")))?;
        }
        Ok(())
    })
}

/// Writes a package from a directory of dist, with the files that `add` puts into its tree.
fn pack(name: &str, source: &str, out: &Path, add: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
    if let Some(dir) = out.parent() {
        fs::create_dir_all(dir)?;
    }
    let scratch = tempfile::tempdir()?;
    let (tree, dist) = (scratch.path().join(name), paths::workspace().join("dist"));
    copy(&dist.join(source).join("root"), &tree)?;
    copy(&dist.join(source).join("DEBIAN"), &tree.join("DEBIAN"))?;
    add(&tree)?;
    let docs = tree.join("usr/share/doc").join(name);
    let changes = scratch.path().join("changelog");
    fs::write(&changes, changelog::debian()?)?;
    put(&changes, &docs.join("changelog"), 0o644)?;
    put(&dist.join("copyright"), &docs.join("copyright"), 0o644)?;
    process::output(Command::new("gzip").args(["-9", "--no-name"]).arg(docs.join("changelog")))?;
    let sums = "umask 022; find usr -type f -print0 | LC_ALL=C sort -z | xargs -0 md5sum >DEBIAN/md5sums";
    process::output(Command::new("sh").args(["-c", sums]).current_dir(&tree))?;
    let control = tree.join("DEBIAN/control");
    let text = fs::read_to_string(&control)?;
    let text = text.replace("@VERSION@", &super::version());
    fs::write(control, text.replace("@KIB@", &(kib(&tree)?).to_string()))?;
    // All files get the date of the release, so that the package is reproducible.
    let time = changelog::date("+%s")?;
    let touch = ["-exec", "touch", "--no-dereference", &format!("--date=@{time}"), "{}", "+"];
    process::output(Command::new("find").arg(&tree).args(touch))?;
    process::output(
        Command::new("dpkg-deb")
            .args(["--root-owner-group", "-Zxz", "--build"])
            .arg(&tree)
            .arg(out)
            .env("SOURCE_DATE_EPOCH", time),
    )
    .map(drop)
}

/// Copies a tree. All files are world-readable, and executable if the original is.
fn copy(from: &Path, to: &Path) -> Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (path, to) = (entry.path(), to.join(entry.file_name()));
        if path.is_dir() {
            copy(&path, &to)?;
        } else {
            let runs = fs::metadata(&path)?.permissions().mode() & 0o100 != 0;
            put(&path, &to, if runs { 0o755 } else { 0o644 })?;
        }
    }
    Ok(())
}

fn put(from: &Path, to: &Path, mode: u32) -> Result<()> {
    // Explicit modes, because a restrictive umask would end up in the package.
    let mut missing: Vec<&Path> = to.ancestors().skip(1).take_while(|dir| !dir.exists()).collect();
    while let Some(dir) = missing.pop() {
        fs::create_dir(dir)?;
        fs::set_permissions(dir, PermissionsExt::from_mode(0o755))?;
    }
    fs::write(to, fs::read(from)?)?;
    fs::set_permissions(to, PermissionsExt::from_mode(mode))?;
    Ok(())
}

/// The installed size in KiB.
fn kib(tree: &Path) -> Result<u64> {
    let mut sum = 0;
    for entry in fs::read_dir(tree)? {
        let entry = entry?;
        let bytes = entry.metadata()?.len();
        sum += if entry.path().is_dir() { kib(&entry.path())? } else { bytes.div_ceil(1024) };
    }
    Ok(sum)
}

/// All files with mode and owner, and the targets of links.
fn listing(deb: &Path) -> Result<String> {
    let printed = process::output(Command::new("dpkg-deb").arg("--contents").arg(deb))?;
    let printed = String::from_utf8_lossy(&printed);
    let line = |line: &str| -> Option<String> {
        let mut words = line.split_whitespace();
        let (mode, owner, path) = (words.next()?, words.next()?, words.nth(3)?);
        let target: String = words.flat_map(|word| [" ", word]).collect();
        (!path.ends_with('/')).then(|| format!("{mode} {owner} {path}{target}\n"))
    };
    Ok(printed.lines().filter_map(line).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_upgrade_from_0_1_is_refused() {
        let preinst = paths::workspace().join("dist/debian/DEBIAN/preinst");
        for (installed, is_accepted) in [("0.1.0", false), ("0.2.0", true), ("0.10.0", true)] {
            let script = format!("quorate() {{ echo quorate {installed}; }}; . \"$0\"");
            let output = Command::new("sh").args(["-c", &script]).arg(&preinst).arg("upgrade").output().unwrap();
            assert_eq!(output.status.success(), is_accepted, "{installed}");
        }
    }

    #[test]
    fn the_package_is_complete_and_reproducible() {
        let dir = tempfile::tempdir().unwrap();
        let (binary, one, two) = (dir.path().join("b"), dir.path().join("1.deb"), dir.path().join("2.deb"));
        fs::write(&binary, "a binary").unwrap();
        write(&binary, &one).unwrap();
        write(&binary, &two).unwrap();
        assert!(fs::read(&one).unwrap() == fs::read(&two).unwrap(), "the package is not reproducible");
        let golden = paths::workspace().join("tests/data/golden/deb.txt");
        let text = listing(&one).unwrap();
        if std::env::var_os("REWRITE").is_some() {
            fs::write(&golden, &text).unwrap();
        }
        assert_eq!(fs::read_to_string(golden).unwrap(), text);
        let control = process::output(Command::new("dpkg-deb").args(["--field"]).arg(&one)).unwrap();
        let control = String::from_utf8_lossy(&control);
        assert!(control.contains(&format!("Version: {}\n", crate::package::version())), "{control}");
        assert!(!control.contains("@KIB@"), "{control}");
    }

    /// Files that run as root during boot must be valid shell scripts.
    #[test]
    fn executable_files_are_shell_scripts() {
        let (mut dirs, mut scripts) = (vec![paths::workspace().join("dist/debian")], 0);
        while let Some(dir) = dirs.pop() {
            for entry in fs::read_dir(dir).unwrap() {
                let path = entry.unwrap().path();
                if path.is_dir() {
                    dirs.push(path);
                    continue;
                }
                let text = fs::read_to_string(&path).unwrap();
                let runs = fs::metadata(&path).unwrap().permissions().mode() & 0o100 != 0;
                let shell = text.lines().next().and_then(|line| line.strip_prefix("#!"));
                assert_eq!(
                    runs,
                    shell.is_some(),
                    "{}: an executable file without an interpreter, or a script that is not executable",
                    path.display()
                );
                if let Some(shell) = shell {
                    process::output(Command::new(shell).arg("-n").arg(&path)).unwrap();
                    scripts += 1;
                }
            }
        }
        assert!(scripts >= 9, "only {scripts} scripts were found");
    }
}
