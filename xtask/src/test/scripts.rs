//! Runs the usual linter on each shell, Python and JavaScript file, except those that tests/lint/exempt.txt lists.
//!
//! Nothing here asks git, because a source archive has no history.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use fs_err as fs;

use super::results::Count;
use crate::{apt, paths, process};

/// The directory with the linters' versions and settings.
const SETTINGS: &str = "tests/lint";
/// The files there that the installation needs.
const INSTALLED: [&str; 5] = ["package.json", "package-lock.json", ".npmrc", "eslint.config.js", "requirements.txt"];
const SHEBANG_BYTES_MAX: u64 = 256;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Language {
    Shell,
    Python,
    JavaScript,
}

/// Checks the scripts of the workspace.
pub fn lint() -> Result<Count> {
    let complaints = complaints(paths::workspace())?;
    ensure!(complaints.is_empty(), "the linters complain:\n{}", complaints.join("\n"));
    Ok(Count::ONE)
}

/// The words of each linter that fails on the scripts below `root`.
fn complaints(root: &Path) -> Result<Vec<String>> {
    let (tools, settings) = (install()?, paths::workspace().join(SETTINGS));
    let exempt = fs::read_to_string(settings.join("exempt.txt"))?;
    let mut scripts = scripts(root, Path::new(""))?;
    scripts.retain(|(file, _)| !exempt.lines().any(|line| file == line));
    let written_in = |wanted| -> Vec<&Path> {
        scripts.iter().filter(|(_, language)| *language == wanted).map(|(file, _)| file.as_path()).collect()
    };

    let mut shellcheck = Command::new("shellcheck");
    shellcheck.args(["--norc", "--external-sources"]);
    let mut ruff = Command::new(tools.join("python/bin/ruff"));
    ruff.args(["check", "--isolated", "--no-cache"]);
    let mut eslint = Command::new(tools.join("node_modules/.bin/eslint"));
    eslint.args(["--max-warnings", "0", "--config"]).arg(tools.join("eslint.config.js"));
    let mut tsc = Command::new(tools.join("node_modules/.bin/tsc"));
    tsc.args(["--allowJs", "--checkJs", "--noEmit", "--pretty", "false"]).arg(settings.join("cockpit.d.ts"));
    let mut shipped = written_in(Language::JavaScript);
    shipped.retain(|file| file.starts_with("dist") && file.extension().is_some());

    let complaints = [
        complaint(shellcheck, root, &written_in(Language::Shell))?,
        complaint(ruff, root, &written_in(Language::Python))?,
        complaint(eslint, root, &written_in(Language::JavaScript))?,
        complaint(tsc, root, &shipped)?.and_then(|errors| without_exempt(&errors, &exempt)),
    ];
    Ok(complaints.into_iter().flatten().collect())
}

/// All that a linter prints, if it fails.
fn complaint(mut linter: Command, root: &Path, files: &[&Path]) -> Result<Option<String>> {
    if files.is_empty() {
        return Ok(None);
    }
    linter.args(files).current_dir(root);
    let output = linter.output().with_context(|| format!("cannot start: {}", process::line(&linter)))?;
    let printed = String::from_utf8_lossy_owned([output.stdout, output.stderr].concat());
    ensure!(
        output.status.success() || !printed.is_empty(),
        "failed with {}: {}",
        output.status,
        process::line(&linter)
    );
    Ok((!output.status.success()).then_some(printed))
}

/// tsc also checks each file that is imported. An error begins with `FILE(LINE,COLUMN)`, and goes on in indented lines.
fn without_exempt(errors: &str, exempt: &str) -> Option<String> {
    let (mut kept, mut is_exempt) = (String::new(), false);
    for line in errors.split_inclusive('\n') {
        if !line.starts_with(' ') {
            is_exempt = line.split_once('(').is_some_and(|(file, _)| exempt.lines().any(|it| it == file));
        }
        if !is_exempt {
            kept += line;
        }
    }
    (!kept.is_empty()).then_some(kept)
}

/// The scripts in a directory of `root` and below it. Their paths begin at `root`.
fn scripts(root: &Path, directory: &Path) -> Result<Vec<(PathBuf, Language)>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(root.join(directory))? {
        let entry = entry?;
        let (path, kind) = (directory.join(entry.file_name()), entry.file_type()?);
        if kind.is_dir() && !is_generated(&entry.path()) {
            found.extend(scripts(root, &path)?);
        } else if kind.is_file() {
            found.extend(language(&entry.path())?.map(|language| (path, language)));
        }
    }
    Ok(found)
}

fn is_generated(directory: &Path) -> bool {
    let is_of_a_tool = directory.ends_with(".git") || directory.ends_with("node_modules");
    // Cargo tags only the directories that it has made itself.
    is_of_a_tool || directory == paths::target() || directory.join("CACHEDIR.TAG").exists()
}

fn language(file: &Path) -> Result<Option<Language>> {
    match file.extension().and_then(|extension| extension.to_str()) {
        Some("sh" | "bash") => return Ok(Some(Language::Shell)),
        Some("py") => return Ok(Some(Language::Python)),
        Some("js" | "mjs" | "cjs") => return Ok(Some(Language::JavaScript)),
        _ => {}
    }
    let mut head = Vec::new();
    fs::File::open(file)?.take(SHEBANG_BYTES_MAX).read_to_end(&mut head)?;
    let head = String::from_utf8_lossy_owned(head);
    let shebang = head.lines().next().and_then(|line| line.strip_prefix("#!")).unwrap_or_default();
    // The interpreter may follow `env`.
    Ok(shebang.split(['/', ' ', '\t']).find_map(|word| match word {
        "sh" | "bash" | "dash" => Some(Language::Shell),
        "node" => Some(Language::JavaScript),
        _ => word.starts_with("python").then_some(Language::Python),
    }))
}

/// Installs the linters, unless the lab's cache has these versions. Returns their directory.
fn install() -> Result<PathBuf> {
    apt::ensure_program("/usr/bin/shellcheck", "shellcheck")?;
    let (tools, settings) = (paths::cache()?.join("linters"), paths::workspace().join(SETTINGS));
    let lock = std::fs::File::create(tools.with_extension("lock"))?;
    lock.lock()?;
    let done = tools.join("done");
    let is_current = |name: &&str| fs::read(tools.join(name)).ok() == fs::read(settings.join(name)).ok();
    if done.exists() && INSTALLED.iter().all(is_current) {
        return Ok(tools);
    }
    if tools.exists() {
        fs::remove_dir_all(&tools)?;
    }
    fs::create_dir(&tools)?;
    for name in INSTALLED {
        fs::copy(settings.join(name), tools.join(name))?;
    }
    process::output(Command::new("npm").args(["ci", "--include=dev", "--no-audit"]).current_dir(&tools))
        .context("cannot install eslint and tsc, which need Node.js 26 or later with npm")?;
    if process::output(Command::new("python3").args(["-m", "pip", "--version"])).is_err() {
        apt::ensure_program("/usr/bin/pip3", "python3-pip")?;
    }
    let pip = ["-m", "pip", "install", "--target", "python", "--requirement", "requirements.txt"];
    process::output(Command::new("python3").args(pip).current_dir(&tools))?;
    fs::write(done, "")?;
    Ok(tools)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::git::git;
    use crate::test::skips;

    /// The release whose scripts are exempt.
    const RELEASE: &str = "b38ab3b3";
    const OLD_PAGE: &str = "dist/cockpit/root/usr/share/cockpit/quorate/dom.js";
    const NEW_PAGE: &str = "dist/cockpit/root/usr/share/cockpit/quorate/new.js";
    const BAD_SHELL: &str = "#!/bin/sh\nrm $1\n";
    const BAD_PYTHON: &str = "#!/usr/bin/env python3\nprint(missing)\n";
    const BAD_JAVASCRIPT: &str = "#!/usr/bin/env node\nmissing();\n";
    const BAD_TYPES: &str = "export const wrong = Math.abs('text');\n";

    fn complaints_about(files: &[(&str, &str)]) -> String {
        let root = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let file = root.path().join(name);
            fs::create_dir_all(file.parent().unwrap()).and_then(|()| fs::write(file, text)).unwrap();
        }
        complaints(root.path()).unwrap().concat()
    }

    #[test]
    fn a_bad_script_fails_unless_it_is_exempt() {
        if let Err(error) = install() {
            assert!(error.is::<skips::NeedsRoot>(), "{error:#}");
            return skips::tell(&error).unwrap();
        }
        for (file, text, rule) in [
            ("a.sh", BAD_SHELL, "SC2086"),
            ("sbin/mount.new", BAD_SHELL, "SC2086"),
            ("a.py", BAD_PYTHON, "F821"),
            (".ci/a", BAD_PYTHON, "F821"),
            ("a.js", BAD_JAVASCRIPT, "no-undef"),
            (".ci/a", BAD_JAVASCRIPT, "no-undef"),
            (NEW_PAGE, "process.exit();\n", "no-undef"),
            (NEW_PAGE, BAD_TYPES, "TS2345"),
        ] {
            let complaints = complaints_about(&[(file, text)]);
            assert!(complaints.contains(file) && complaints.contains(rule), "{file}: {complaints}");
        }
        let harmless = [
            (".ci/run", BAD_SHELL),
            ("tests/page/run.py", BAD_PYTHON),
            (OLD_PAGE, &format!("{BAD_JAVASCRIPT}{BAD_TYPES}")),
            (NEW_PAGE, "import { wrong } from './dom.js';\ndocument.title = cockpit.format('$0', wrong);\n"),
            ("good.sh", "#!/bin/sh\nrm \"$1\"\n"),
            ("good.py", "print(1)\n"),
            ("node_modules/a.js", BAD_JAVASCRIPT),
        ];
        assert_eq!(complaints_about(&harmless), "");
    }

    #[test]
    fn only_files_of_the_release_are_exempt() {
        let exempt = fs::read_to_string(paths::workspace().join(SETTINGS).join("exempt.txt")).unwrap();
        let exempt: Vec<&str> = exempt.lines().filter(|line| !line.starts_with('#')).collect();
        assert!(exempt.len() <= 85, "the list has grown");
        // Without the history, only its length can be checked.
        if let Ok(released) = process::text(&mut git(paths::workspace(), &["ls-tree", "-r", "--name-only", RELEASE])) {
            let renames = ["diff", "--find-renames", "--diff-filter=R", "--name-only", RELEASE, "--", "*.sh"];
            let moved = process::text(&mut git(paths::workspace(), &renames)).unwrap();
            let is_released = |file: &str| released.lines().chain(moved.lines()).any(|it| it == file);
            exempt.iter().for_each(|file| assert!(is_released(file), "{file}"));
        }
    }
}
