//! Mutation tests of the safety rules outside the core, with cargo-mutants. tests/mutants/outside.toml says which code
//! is changed, which tests have to notice, and why some mutants may survive.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use argh::FromArgs;
use fs_err as fs;
use serde::Deserialize;

use crate::{build, paths, process};

const PLAN: &str = "tests/mutants/outside.toml";
/// The version whose names of mutants the plan uses.
const VERSION: &str = "27.1.0";
/// A mutant may really try to reset the machine, spin at real-time priority, or kill every process that it sees. So
/// each test program is a child of this script, the first process of namespaces where none of that reaches the machine
/// or cargo-mutants. Its files vanish with them, and cannot fail the tests of the next mutant.
const SANDBOX: &str = "set -e; ip link set lo up; mount -t tmpfs -o mode=755 none /run; mkdir -m 1777 /run/tmp
    mkdir -p \"$CARGO_TARGET_DIR/tmp\"; mount -t tmpfs none \"$CARGO_TARGET_DIR/tmp\"
    for file in /proc/sysrq-trigger /dev/watchdog*; do [ ! -e $file ] || mount --bind /dev/null $file; done
    TMPDIR=/run/tmp setpriv --bounding-set=-sys_boot,-sys_nice \"$@\" & wait $!";

/// Change the safety rules outside the core one at a time, and fail if no test notices. Takes hours, and needs root.
#[derive(FromArgs)]
#[argh(subcommand, name = "mutate")]
pub struct Mutate {
    /// only these groups of tests/mutants/outside.toml
    #[argh(positional)]
    groups: Vec<String>,
    /// skip the mutants that the last run has caught
    #[argh(switch)]
    again: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Plan {
    group: Vec<Group>,
}

/// Code that is tested together. The plan explains the keys.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Group {
    name: String,
    only: Vec<String>,
    #[serde(default)]
    except: Vec<String>,
    build: String,
    tests: String,
    timeout_s: u32,
    #[serde(default)]
    missed: BTreeMap<String, Vec<String>>,
}

impl Mutate {
    /// Runs the subcommand.
    pub fn run(self) -> Result<()> {
        let mut groups = read_plan()?.group;
        let names: Vec<&str> = groups.iter().map(|group| group.name.as_str()).collect();
        if let Some(odd) = self.groups.iter().find(|name| !names.contains(&name.as_str())) {
            bail!("there is no group `{odd}`; the groups are {}", names.join(", "));
        }
        groups.retain(|group| self.groups.is_empty() || self.groups.contains(&group.name));
        ensure!(process::is_root(), "run it as root: the tests make namespaces");
        let version = process::output(&mut build::cargo(&["mutants", "--version"])).unwrap_or_default();
        ensure!(
            version.trim_ascii().ends_with(VERSION.as_bytes()),
            "this needs cargo-mutants {VERSION}: cargo install --locked cargo-mutants@{VERSION}"
        );
        let tree = copy_tree()?;
        let mut table = format!("{:<10} {:>7} {:>7} {:>8} {:>7}", "group", "caught", "timeout", "unviable", "missed");
        let mut faults = Vec::new();
        for group in &groups {
            let [caught, timeout, unviable, earlier, missed] = self.play(group, &tree)?;
            let [caught, timeout, unviable, earlier] = [caught, timeout, unviable, earlier].map(|list| list.len());
            table += &format!("\n{:<10} {caught:>7} {timeout:>7} {unviable:>8} {:>7}", group.name, missed.len());
            if self.again {
                table += &format!("  and {earlier} caught or unviable before");
            }
            faults.extend(compare(&missed, group.missed.values().flatten()));
        }
        println!("\n{table}");
        ensure!(faults.is_empty(), "{PLAN} does not match:\n{}", faults.join("\n"));
        Ok(())
    }

    /// The mutants that were caught, timed out, did not compile, were skipped by `--again`, and were missed.
    fn play(&self, group: &Group, tree: &Path) -> Result<[Vec<String>; 5]> {
        let output = tree.with_file_name(&group.name);
        let read = |kind: &str| fs::read_to_string(output.join(format!("mutants.out/{kind}.txt"))).unwrap_or_default();
        if self.again && !read("timeout").is_empty() {
            // cargo-mutants would wait for each of them again.
            fs::write(output.join("mutants.out/caught.txt"), read("caught") + &read("timeout"))?;
        }
        let runner = ["unshare", "--pid", "--kill-child", "--mount-proc", "--net", "sh", "-c", SANDBOX, "sh"];
        let mut command = Command::new(env!("CARGO"));
        command.args(["mutants", "--in-place", "--timeout", &group.timeout_s.to_string(), "--output"]).arg(&output);
        command.args(self.again.then_some("--iterate")).current_dir(tree);
        for pattern in &group.only {
            // The expression alone would let the deletions of fields in all files through.
            command.args([format!("--file=src/{}", file_of(pattern)), format!("--re=^src/{pattern}")]);
        }
        command.args(group.except.iter().map(|pattern| format!("--exclude-re={pattern}")));
        command.args(group.build.split_whitespace().map(|word| format!("--cargo-arg={word}")));
        command.arg(format!("--cargo-arg=--config=target.'cfg(unix)'.runner={runner:?}"));
        command.args(["--", "--"]).args(group.tests.split_whitespace());
        command.envs([("CARGO_PROFILE_DEV_OPT_LEVEL", "0"), ("CARGO_PROFILE_DEV_DEBUG", "false")]);
        command
            .env("CARGO_TARGET_DIR", tree.with_file_name("target"))
            .env_remove("REWRITE")
            .env_remove("RUST_BACKTRACE");
        fs::create_dir_all(&output)?;
        println!("== {}: logs in {}", group.name, output.display());
        let status = command.status().context("cannot start cargo-mutants")?;
        // 2 and 3 report misses and timeouts.
        ensure!(matches!(status.code(), Some(0 | 2 | 3)), "cargo-mutants has failed with {status}");
        let kinds = ["caught", "timeout", "unviable", "previously_caught", "missed"];
        Ok(kinds.map(|kind| read(kind).lines().map(String::from).collect()))
    }
}

fn file_of(pattern: &str) -> &str {
    pattern.split_once(':').map_or(pattern, |(file, _)| file)
}

fn read_plan() -> Result<Plan> {
    toml::from_str(&fs::read_to_string(paths::workspace().join(PLAN))?).context(PLAN)
}

/// Copies the sources, so that a run that is killed leaves no mutant in them. Files that are equal keep their time.
fn copy_tree() -> Result<PathBuf> {
    let tree = paths::target().join("mutate/tree");
    let mut git = Command::new("git");
    git.current_dir(paths::workspace()).args(["ls-files", "--cached", "--others", "--exclude-standard"]);
    for name in String::from_utf8(process::output(&mut git)?)?.lines() {
        let (from, to) = (paths::workspace().join(name), tree.join(name));
        if from.is_file() && fs::read(&to).ok() != Some(fs::read(&from)?) {
            fs::create_dir_all(to.parent().context("a file has a directory")?)?;
            fs::copy(from, to)?;
        }
    }
    Ok(tree)
}

/// One line for each miss without a reason, and for each reason without a miss. The plan names a mutant without its
/// position, so each entry excuses one mutant of that name.
fn compare<'a>(missed: &[String], excused: impl Iterator<Item = &'a String>) -> Vec<String> {
    let (mut excused, mut faults): (Vec<_>, Vec<_>) = (excused.collect(), Vec::new());
    for mutant in missed {
        let name = mutant.split_once(": ").map_or(mutant.as_str(), |(_, name)| name);
        match excused.iter().position(|entry| *entry == name) {
            Some(at) => drop(excused.remove(at)),
            None => faults.push(format!("missed, without a reason: {mutant}")),
        }
    }
    faults.extend(excused.iter().map(|name| format!("listed, but not missed: {name}")));
    faults
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_excuses_one_miss() {
        let missed = ["src/a.rs:1:2: delete ! in f", "src/a.rs:3:4: delete ! in f"].map(String::from);
        let excused = ["delete ! in f", "delete ! in g"].map(String::from);
        let faults = ["missed, without a reason: src/a.rs:3:4: delete ! in f", "listed, but not missed: delete ! in g"];
        assert_eq!(compare(&missed, excused.iter()), faults);
    }

    /// A pattern for a file or a function that was renamed would select nothing, and nothing would be missed.
    #[test]
    fn the_plan_names_code_that_exists() {
        const WORDS_OF_A_CHANGE: [&str; 6] = ["replace", "match", "guard", "with", "false", "in"];
        for pattern in read_plan().unwrap().group.iter().flat_map(|group| &group.only) {
            let (file, names) = pattern.split_once(':').unwrap_or((pattern, ""));
            let source = fs::read_to_string(paths::workspace().join("src").join(file)).unwrap();
            let functions: Vec<&str> = source.split("fn ").filter_map(|rest| rest.split(['(', '<']).next()).collect();
            let words = names.split(|c: char| !c.is_ascii_alphabetic() && c != '_');
            let names = words.filter(|word| word.len() > 1 && word.starts_with(char::is_lowercase));
            for name in names.filter(|word| !WORDS_OF_A_CHANGE.contains(word)) {
                assert!(functions.iter().any(|function| function.contains(name)), "{PLAN}: {file} has no {name}");
            }
        }
    }
}
