//! `quorate config`: checks, compiles, shows, compares, imports and applies configurations.
//!
//! Exit codes: 1 two configurations differ; 2 options; 3 no agent; 5 a configuration is missing, damaged or refused, or its version did not
//! increase.

mod apply;
mod difference;
mod doubts;
mod file;
mod import;
mod password;
mod preview;
mod services;

use std::fmt::{Display, Write as _};
use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};

use argh::{ArgsInfo, FromArgs};

use super::ask;
use crate::api::Exit;
use crate::api::socket::Failure;
use crate::config::{Cluster, show};
use crate::ui::words::Count;
use crate::ui::wrap::Wrap;

pub use difference::differences;
pub use doubts::unfit_for_image;
pub use file::{FileError, Loaded, load};
pub(super) use file::{new_key, write};
pub use import::{Given, Imported, import};
pub use preview::preview;
pub use services::warnings;

/// The commands of `quorate config`.
pub const WORDS: [&str; 9] = ["new", "check", "compile", "show", "diff", "import", "apply", "status", "password"];

/// Path of the configuration in an image.
const INSTALLED: &str = "/etc/quorate/config";

/// Write a configuration for this machine and others (`new`, with the options of `setup`), check one, compile it
/// to the blob that an agent reads, apply it to the running cluster, show one,
/// compare two, import an RHCS cluster.conf, or hash a console password.
#[derive(FromArgs, ArgsInfo, Debug, Default)]
#[argh(
    subcommand,
    name = "config",
    example = "quorate config new node2 node3 [-o FILE.toml]\nquorate config check FILE.toml --after OLD\nquorate config compile FILE.toml -o COMPILED\nquorate config show [COMPILED] | --running\nquorate config diff OLD NEW\nquorate config apply FILE.toml; quorate config status\nquorate config password\nquorate config import cluster.conf -o FILE.toml --address n1=10.0.0.1/24 --data lun:0",
    error_code(
        1,
        "diff: they differ; apply: not confirmed, or active but its heuristics or services fail; status: one is staged and not active yet"
    ),
    error_code(3, "show --running, apply, status: no agent"),
    error_code(
        5,
        "a configuration is missing, damaged or refused; check --after: the version did not increase; apply: not possible in a running cluster"
    ),
    error_code(7, "apply: timed out")
)]
pub struct ConfigCommand {
    /// new, check, compile, show, diff, import, apply, status or password
    #[argh(positional)]
    pub what: String,
    /// configurations, as TOML or blob (show: default /etc/quorate/config); for import a cluster.conf
    #[argh(positional)]
    pub files: Vec<PathBuf>,
    /// compile, import: the file to write
    #[argh(option, short = 'o')]
    pub output: Option<PathBuf>,
    /// check: the configuration in use, whose version must be lower
    #[argh(option)]
    pub after: Option<PathBuf>,
    /// show, diff: the configuration of the running agent
    #[argh(switch)]
    pub running: bool,
    /// show, diff, apply, status: the agent's socket, if several run (default: the only one)
    #[argh(option)]
    pub socket: Option<String>,
    /// import: NODE=IP[:PORT][/PREFIX]; once for each network of each node
    #[argh(option)]
    pub address: Vec<String>,
    /// import: a data disk, by path, wwid:ID or lun:N; may be repeated
    #[argh(option)]
    pub data: Vec<String>,
    /// import: the quorum disk, by path, wwid:ID, lun:N or label:LABEL
    #[argh(option)]
    pub qdisk: Option<String>,
    /// import: generate a key
    #[argh(switch)]
    pub new_key: bool,
    /// status: one JSON object instead of text
    #[argh(switch)]
    pub json: bool,
    /// apply: only show what would change
    #[argh(switch)]
    pub dry_run: bool,
    /// apply: do not ask
    #[argh(switch)]
    pub yes: bool,
    /// apply: seconds to wait until the configuration is active (default 60), and then for its services (default 300)
    #[argh(option)]
    pub timeout: Option<u64>,
}

impl ConfigCommand {
    /// Runs the command on the standard streams.
    pub fn run(self) -> Exit {
        let done = match self.what.as_str() {
            "check" => self.check(),
            "compile" => self.compile(),
            "show" => self.show(),
            "diff" if self.running => self.diff_running(),
            "diff" => self.diff(),
            "import" => self.import(),
            "apply" => self.apply(),
            "status" => self.status(),
            "password" => self.password(),
            other => Err((Exit::Usage, format!("`{other}` is not one of {}", WORDS.join(", ")))),
        };
        done.unwrap_or_else(|(exit, why)| {
            complain(format_args!("quorate config: {why}"));
            exit
        })
    }

    /// Checks the number of files, and that no option of another command was given.
    fn files<const N: usize>(&self, options: &[&str]) -> Result<[&Path; N], Failure> {
        let given = [
            ("--output", self.output.is_some()),
            ("--after", self.after.is_some()),
            ("--running", self.running),
            ("--socket", self.socket.is_some()),
            ("--address", !self.address.is_empty()),
            ("--data", !self.data.is_empty()),
            ("--qdisk", self.qdisk.is_some()),
            ("--new-key", self.new_key),
            ("--json", self.json),
            ("--dry-run", self.dry_run),
            ("--yes", self.yes),
            ("--timeout", self.timeout.is_some()),
        ];
        let what = &self.what;
        if let Some((option, _)) = given.iter().find(|(option, given)| *given && !options.contains(option)) {
            return Err((Exit::Usage, format!("{what} has no {option}; see `quorate config --help`")));
        }
        let mut files = self.files.iter();
        let named = std::array::from_fn(|_| files.next().map_or(Path::new(INSTALLED), |path| path));
        let count = self.files.len();
        if count == N || (what == "show" && count == 0) {
            return Ok(named);
        }
        Err((Exit::Usage, format!("{what} takes {N} file{}, not {count}", if N == 1 { "" } else { "s" })))
    }

    fn check(&self) -> Result<Exit, Failure> {
        let [path] = self.files(&["--after"])?;
        let loaded = load_for_use(path)?;
        if let Some(old) = &self.after {
            let before = load_and_warn(old)?;
            let lines = differences(&before.cluster, &loaded.cluster);
            lines.iter().for_each(say);
            if let Some(why) = version_stands(&before.cluster, &loaded.cluster, !lines.is_empty()) {
                return Err((Exit::Config, format!("{}: {why}", path.display())));
            }
        }
        let cluster = &loaded.cluster;
        let on_network = cluster.nodes.iter().flat_map(|node| &node.addresses).any(|address| !address.ip.is_loopback());
        if on_network && cluster.qdisk.as_ref().is_some_and(|qdisk| qdisk.heuristics.is_empty()) {
            complain(
                "A quorum disk without a heuristic lets one node evict the others after a long network outage; a \
                 [[qdisk.heuristic]] that pings the router prevents that.",
            );
        }
        let qdisk = cluster.qdisk.as_ref().map_or(String::new(), |qdisk| format!(", quorum disk with {}", qdisk.votes));
        say(format_args!(
            "{}: cluster {} ({}), version {}: {} with {} in total{qdisk}, quorum {} of {}",
            path.display(),
            cluster.name,
            cluster.id.0,
            cluster.version,
            Count(cluster.nodes.len(), "node"),
            Count(cluster.node_votes() as usize, "vote"),
            cluster.quorum(),
            cluster.expected_votes()
        ));
        cluster.services.iter().for_each(|service| say(services::summary(&service, cluster)));
        Ok(Exit::Ok)
    }

    fn compile(&self) -> Result<Exit, Failure> {
        let [path] = self.files(&["--output"])?;
        let Some(output) = &self.output else {
            return Err((Exit::Usage, "compile: -o is missing: the compiled configuration to write".into()));
        };
        let loaded = load_for_use(path)?;
        let blob = file::encode(path, &loaded.cluster)?;
        file::write(output, &blob)?;
        let bytes = blob.len();
        say(format_args!("{}: {bytes} bytes, version {}", output.display(), loaded.cluster.version));
        Ok(Exit::Ok)
    }

    fn show(&self) -> Result<Exit, Failure> {
        let [path] = self.files(&["--running", "--socket"])?;
        if !self.running {
            let mut text = String::new();
            // Writing to a String cannot fail.
            let _ = show::toml(&load_and_warn(path)?.cluster, &mut text);
            print(&text);
            return Ok(Exit::Ok);
        }
        if !self.files.is_empty() {
            return Err((Exit::Usage, "show: either a file or --running".into()));
        }
        Ok(ask::ask(self.socket.as_deref(), "config show", false))
    }

    fn diff(&self) -> Result<Exit, Failure> {
        let [old, new] = self.files(&[])?;
        let (before, after) = (load_and_warn(old)?, load_and_warn(new)?);
        let lines = differences(&before.cluster, &after.cluster);
        lines.iter().for_each(say);
        if let Some(why) = version_stands(&before.cluster, &after.cluster, !lines.is_empty()) {
            complain(format_args!("quorate config: {}: {why}", new.display()));
        }
        Ok(if lines.is_empty() { Exit::Ok } else { Exit::No })
    }

    fn import(&self) -> Result<Exit, Failure> {
        let [path] = self.files(&["--output", "--address", "--data", "--qdisk", "--new-key"])?;
        let keys = self.new_key.then(|| [file::new_key(), file::new_key()]);
        let keys = keys.as_ref().map(|keys| keys.each_ref().map(String::as_str));
        let given = Given { address: &self.address, data: &self.data, qdisk: self.qdisk.as_deref(), keys };
        let told = |why: &dyn Display| format!("{}: {why}", path.display());
        let file = File::open(path).map_err(|error| (Exit::Config, told(&error)))?;
        let imported = import(&mut BufReader::new(file), &given).map_err(|(exit, why)| (exit, told(&why)))?;
        match &self.output {
            // The file may have been edited, and its key may be in use.
            Some(output) if output.exists() => {
                let why = format!("{}: the file already exists; use another name, or move it away", output.display());
                return Err((Exit::Usage, why));
            }
            Some(output) => file::write(output, imported.toml.as_bytes())?,
            None => print(&imported.toml),
        }
        imported.notes.iter().for_each(complain);
        match &imported.refused {
            Some(refused) => complain(format_args!("Not valid yet: {refused}")),
            None => complain("The result is a valid configuration; compile it with `quorate config compile`."),
        }
        Ok(Exit::Ok)
    }
}

/// The message if two configurations differ and the version did not increase.
fn version_stands(before: &Cluster, after: &Cluster, differ: bool) -> Option<String> {
    let (old, new) = (before.version, after.version);
    (differ && new <= old).then(|| {
        format!(
            "cluster.version: it is {new} after {old}, but a changed configuration needs a higher version; use {}",
            old.saturating_add(1)
        )
    })
}

/// Reads a configuration, and warns if other users can read the file.
pub(super) fn load_and_warn(path: &Path) -> Result<Loaded, Failure> {
    load(path).inspect(|loaded| warn_if_open(path, loaded))
}

fn warn_if_open(path: &Path, loaded: &Loaded) {
    if loaded.open {
        let path = path.display();
        complain(format_args!("{path} contains the cluster key and is accessible to other users; chmod 600 {path}"));
    }
}

/// Reads a configuration for use by a cluster, and refuses one that is too large or has the key of the example files.
fn load_for_use(path: &Path) -> Result<Loaded, Failure> {
    let loaded = file::load_with(path, true)?;
    warn_if_open(path, &loaded);
    file::encode(path, &loaded.cluster)?;
    warn_of_mistakes(&loaded);
    Ok(loaded)
}

/// Warns about valid settings that are probably not meant.
fn warn_of_mistakes(loaded: &Loaded) {
    loaded.warnings.lines().for_each(complain);
    loaded.cluster.services.iter().for_each(|service| warnings(&service, &loaded.cluster).iter().for_each(complain));
}

fn print(text: &str) {
    print!("{text}");
}

/// Word-wraps the text and appends a newline.
fn wrapped(what: impl Display) -> String {
    let mut text = String::new();
    // Writing to a String cannot fail.
    let _ = writeln!(Wrap::new(&mut text, 4), "{what}");
    text
}

fn say(what: impl Display) {
    print(&wrapped(what));
}

/// Writes to standard error, within 80 columns.
pub(super) fn complain(what: impl Display) {
    eprint!("{}", wrapped(what));
}
