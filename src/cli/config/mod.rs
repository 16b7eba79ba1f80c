//! `quorate config`: checks, compiles, shows, compares, imports and applies configurations.
//!
//! Exit codes: 1 two configurations differ; 2 options; 3 no agent; 5 a configuration is missing, damaged or refused, or
//! its version did not increase.

mod apply;
mod edit;
mod password;

use std::fmt::Display;
use std::fs::File;
use std::io::BufReader;
use std::path::PathBuf;

use argh::{ArgsInfo, FromArgs};

use super::control::ask::ask;
use super::term::{print_error, print_text};
use crate::admin::change::local::Apply;
use crate::admin::change::{running, version};
use crate::admin::text::difference::{Changes, differences, version_stands};
use crate::admin::text::file::{self, INSTALLED};
use crate::admin::text::import::{Given, import};
use crate::admin::text::load::{load_and_warn, load_for_use};
use crate::admin::text::services;
use crate::api::{Client, Exit, Failure};
use crate::config::NextSecrets;
use crate::config::show;
use crate::ui::messages::Count;

/// Write, check, compare and apply configurations.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "config", error_code(5, "a configuration is missing, damaged or refused"))]
pub struct ConfigCommand {
    #[argh(subcommand)]
    action: Subcommand,
}

#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand)]
enum Subcommand {
    New(New),
    Check(Check),
    Compile(Compile),
    Show(Show),
    Diff(Diff),
    Import(Import),
    Get(apply::Get),
    Apply(apply::Apply),
    Status(Status),
    Password(password::Password),
    Edit(edit::Edit),
}

impl ConfigCommand {
    /// Runs the command on the standard streams.
    pub fn run(self) -> Exit {
        let done = match self.action {
            // `cli::parse` turns it into `setup --output`.
            Subcommand::New(_) => Ok(Exit::Usage),
            Subcommand::Check(command) => command.run(),
            Subcommand::Compile(command) => command.run(),
            Subcommand::Show(command) => command.run(),
            Subcommand::Diff(command) => command.run(),
            Subcommand::Import(command) => command.run(),
            Subcommand::Get(command) => command.run(),
            Subcommand::Apply(command) => command.run(),
            Subcommand::Status(Status { json, socket }) => {
                Ok(ask(socket.as_deref(), if json { "config status json" } else { "config status" }, false))
            }
            Subcommand::Password(command) => command.run(),
            Subcommand::Edit(command) => command.run(),
        };
        done.unwrap_or_else(|(exit, why)| {
            print_error(format_args!("quorate config: {why}"));
            exit
        })
    }
}

/// Write a configuration for this machine and others. It takes the arguments of `setup`.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "new", example = "quorate config new node2 node3 -o my-cluster.toml")]
struct New {}

/// Show the active configuration's version, and the progress of a pending change. Exit code 1: a change is pending.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "status")]
struct Status {
    /// print one JSON object instead of text
    #[argh(switch)]
    json: bool,
    /// the agent's socket, if several agents are running
    #[argh(option)]
    socket: Option<String>,
}

/// Check a configuration, and list all errors.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "check")]
struct Check {
    /// the configuration, as TOML or compiled
    #[argh(positional)]
    file: PathBuf,
    /// the configuration in use, whose version must be lower
    #[argh(option)]
    after: Option<PathBuf>,
    /// also ask this node's agent whether it would accept the change
    #[argh(switch)]
    running: bool,
    /// with --running: as for `config apply --force`
    #[argh(switch)]
    force: bool,
    /// with --running: as for `config apply --is-off`; can be repeated
    #[argh(option, arg_name = "node")]
    is_off: Vec<String>,
    /// the agent's socket, if several agents are running
    #[argh(option)]
    socket: Option<String>,
}

impl Check {
    fn run(&self) -> Result<Exit, Failure> {
        let path = &self.file;
        let loaded = load_for_use(path)?;
        if let Some(old) = &self.after {
            let before = load_and_warn(old)?;
            let lines = differences(&before.cluster, &loaded.cluster);
            lines.iter().for_each(print_text);
            if let Some(why) = version_stands(&before.cluster, &loaded.cluster, !lines.is_empty()) {
                return Err((Exit::Config, format!("{}: {why}", path.display())));
            }
        }
        if self.running {
            let (is_off, socket) = (self.is_off.clone(), self.socket.clone());
            Apply { file: path.clone(), force: self.force, is_off, socket, ..Apply::default() }.examine(&loaded)?;
        }
        let cluster = &loaded.cluster;
        let on_network = cluster.nodes.iter().flat_map(|node| &node.addresses).any(|address| !address.ip.is_loopback());
        if on_network && cluster.qdisk.as_ref().is_some_and(|qdisk| qdisk.heuristics.is_empty()) {
            print_error(
                "Without a heuristic, the router of the client network decides which side of an even split keeps \
                 running. If there is no router, add a [[qdisk.heuristic]] that pings a machine which is always up.",
            );
        }
        let qdisk = cluster.qdisk.as_ref().map_or_default(|qdisk| format!(", quorum disk with {}", qdisk.votes));
        print_text(format_args!(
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
        cluster.services.iter().for_each(|service| print_text(services::summary(&service, cluster)));
        Ok(Exit::Ok)
    }
}

/// Compile a configuration to the form that an agent reads.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "compile")]
struct Compile {
    /// the configuration
    #[argh(positional)]
    file: PathBuf,
    /// the file to write
    #[argh(option, short = 'o')]
    output: PathBuf,
    /// the next configuration, whose new secrets a node gets with this file, so that they need not travel
    #[argh(option, arg_name = "file")]
    next_secrets: Option<PathBuf>,
}

impl Compile {
    fn run(&self) -> Result<Exit, Failure> {
        // The secret that is about to be replaced may be that of the examples.
        let loaded = if self.next_secrets.is_some() { load_and_warn(&self.file) } else { load_for_use(&self.file) }?;
        let mut blob = file::encode(&self.file, &loaded.cluster)?;
        if let Some(next) = &self.next_secrets {
            blob.extend(NextSecrets::of(&file::load_with(next, true)?.cluster).record());
        }
        file::write(&self.output, &blob)?;
        print_text(format_args!("{}: {} bytes, version {}", self.output.display(), blob.len(), loaded.cluster.version));
        Ok(Exit::Ok)
    }
}

/// Show a configuration with all defaults, and without its secrets.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "show")]
struct Show {
    /// the configuration, as TOML or compiled (default /etc/quorate/config)
    #[argh(positional)]
    file: Option<PathBuf>,
    /// the configuration of the running agent instead
    #[argh(switch)]
    running: bool,
    /// the agent's socket, if several agents are running
    #[argh(option)]
    socket: Option<String>,
}

impl Show {
    fn run(self) -> Result<Exit, Failure> {
        match (self.file, self.running) {
            (Some(_), true) => Err((Exit::Usage, "show: either a file or --running".into())),
            (None, true) => Ok(ask(self.socket.as_deref(), "config show", false)),
            (file, false) => {
                let cluster = load_and_warn(&file.unwrap_or(INSTALLED.into()))?.cluster;
                print!("{}", std::fmt::from_fn(|out| show::toml(&cluster, out)));
                Ok(Exit::Ok)
            }
        }
    }
}

/// Compare two configurations. Exit code 1: they differ.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(subcommand, name = "diff", example = "quorate config diff OLD NEW\nquorate config diff --running NEW")]
struct Diff {
    /// the old and the new configuration, as TOML or compiled; with --running only the new one
    #[argh(positional)]
    files: Vec<PathBuf>,
    /// compare with the configuration of the running agent
    #[argh(switch)]
    running: bool,
    /// print one JSON object instead of text
    #[argh(switch)]
    json: bool,
    /// the agent's socket, if several agents are running
    #[argh(option)]
    socket: Option<String>,
}

impl Diff {
    fn run(&self) -> Result<Exit, Failure> {
        let (before, after, path) = match (&self.files[..], self.running) {
            ([old, new], false) => (load_and_warn(old)?.cluster, load_and_warn(new)?.cluster, new),
            ([new], true) => {
                let mut after = load_and_warn(new)?;
                let before = running::fetch(Client::new(self.socket.as_deref()), Some(&after.cluster))?;
                if version::is_missing(&after) {
                    after.cluster.version = before.version;
                }
                (before, after.cluster, new)
            }
            _ => return Err((Exit::Usage, "diff takes 2 files, or 1 and --running".into())),
        };
        let changes = Changes::between(&before, &after);
        if self.json {
            print!("{}", std::fmt::from_fn(|out| changes.json(out)));
        } else if self.running {
            changes.print();
        } else {
            differences(&before, &after).iter().for_each(print_text);
            if let Some(why) = version_stands(&before, &after, !changes.is_empty()) {
                print_error(format_args!("quorate config: {}: {why}", path.display()));
            }
        }
        Ok(if changes.is_empty() { Exit::Ok } else { Exit::No })
    }
}

/// Convert an RHCS cluster.conf.
#[derive(FromArgs, ArgsInfo, Debug)]
#[argh(
    subcommand,
    name = "import",
    example = "quorate config import cluster.conf -o FILE.toml --address n1=10.0.0.1/24 --data lun:0"
)]
struct Import {
    /// the cluster.conf
    #[argh(positional)]
    file: PathBuf,
    /// the file to write (default: standard output)
    #[argh(option, short = 'o')]
    output: Option<PathBuf>,
    /// NODE=IP[:PORT][/PREFIX]; once for each network of each node
    #[allow(rustdoc::broken_intra_doc_links, reason = "this is the text of --help")]
    #[argh(option)]
    address: Vec<String>,
    /// a data disk, by path, wwid:ID or lun:N; may be repeated
    #[argh(option)]
    data: Vec<String>,
    /// the quorum disk, by path, wwid:ID, lun:N or label:LABEL
    #[argh(option)]
    qdisk: Option<String>,
    /// generate a cluster secret
    #[argh(switch)]
    new_key: bool,
}

impl Import {
    fn run(&self) -> Result<Exit, Failure> {
        let path = &self.file;
        let keys = self.new_key.then(|| [file::new_key(), file::new_key()]);
        let keys = keys.as_ref().map(|keys| keys.each_ref().map(String::as_str));
        let given = Given { address: &self.address, data: &self.data, qdisk: self.qdisk.as_deref(), keys };
        let reported = |why: &dyn Display| format!("{}: {why}", path.display());
        let file = File::open(path).map_err(|error| (Exit::Config, reported(&error)))?;
        let imported = import(&mut BufReader::new(file), &given).map_err(|(exit, why)| (exit, reported(&why)))?;
        match &self.output {
            // The file may have been edited, and its key may be in use.
            Some(output) if output.exists() => {
                let why = format!("{}: the file already exists; use another name, or move it away", output.display());
                return Err((Exit::Usage, why));
            }
            Some(output) => file::write(output, imported.toml.as_bytes())?,
            None => print!("{}", imported.toml),
        }
        imported.notes.iter().for_each(print_error);
        match &imported.refused {
            Some(refused) => print_error(format_args!("Not valid yet: {refused}")),
            None => print_error("The result is a valid configuration; guide/from-rhcs.md has the next steps."),
        }
        Ok(if imported.refused.is_some() && !imported.has_blanks { Exit::Config } else { Exit::Ok })
    }
}
