//! Manual pages and shell completions, generated from the definitions of the command line and the configuration: argh's
//! description of every command, the table of exit codes, the keys of the schema and docs/reference/configuration.md.

mod completion;
mod markdown;
mod mdoc;

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use argh::{ArgsInfo, CommandInfoWithArgs, FlagInfo, FlagInfoKind, FromArgs, Optionality};
use fs_err as fs;
use quorate::api::Exit;
use quorate::cli::INTERNAL;
use quorate::cli::command::Arguments;
use quorate::cli::help::CHAPTERS;
use quorate::cli::rhcs;

use super::changelog;
use crate::paths;
use mdoc::{Page, argument};

/// Write the manual pages (quorate.8, quorate.toml.5) and the completions for bash, zsh and fish.
#[derive(FromArgs)]
#[argh(subcommand, name = "manual")]
pub struct Manual {
    /// output directory (default: manual, in the lab's part of the target directory)
    #[argh(option)]
    out: Option<PathBuf>,
}

impl Manual {
    /// Runs the subcommand.
    pub fn run(self) -> Result<()> {
        let out = self.out.unwrap_or_else(|| paths::lab().join("manual"));
        fs::create_dir_all(&out)?;
        for file in files()? {
            let path = out.join(file.name);
            fs::write(&path, &file.text)?;
            println!("{}: {} bytes", path.display(), file.text.len());
        }
        Ok(())
    }
}

/// A generated file, and where a distribution installs it.
pub struct File {
    /// Its name.
    pub name: &'static str,
    /// Installed path, relative to the root. Manual pages are compressed there.
    pub installed: &'static str,
    /// Its contents.
    pub text: String,
}

/// All generated files.
pub fn files() -> Result<Vec<File>> {
    let commands = Commands::new();
    let file = |name, installed, text| File { name, installed, text };
    Ok(vec![
        file("quorate.8", "usr/share/man/man8/quorate.8.gz", command_page(&commands)?),
        file("quorate.toml.5", "usr/share/man/man5/quorate.toml.5.gz", configuration_page()?),
        file("quorate.bash", "usr/share/bash-completion/completions/quorate", completion::bash(&commands)),
        file("_quorate", "usr/share/zsh/vendor-completions/_quorate", completion::zsh(&commands)),
        file("quorate.fish", "usr/share/fish/vendor_completions.d/quorate.fish", completion::fish(&commands)),
    ])
}

/// The tree of commands.
pub struct Commands(CommandInfoWithArgs);

impl Commands {
    fn new() -> Commands {
        Commands(Arguments::get_args_info())
    }

    /// The user-facing top-level commands.
    fn top(&self) -> impl Iterator<Item = &CommandInfoWithArgs> {
        self.0.commands.iter().map(|sub| &sub.command).filter(|command| !INTERNAL.contains(&command.name))
    }

    /// The commands that have subcommands, with the subcommands' names.
    fn groups(&self) -> Vec<(&str, Vec<&str>)> {
        let words = |command: &CommandInfoWithArgs| {
            command.commands.iter().map(|sub| sub.name).filter(|name| !INTERNAL.contains(name)).collect()
        };
        self.top()
            .filter(|command| !command.commands.is_empty())
            .map(|command| (command.name, words(command)))
            .collect()
    }

    /// Complete commands, such as `qdisk format`.
    fn leaves(&self) -> Vec<(String, &CommandInfoWithArgs)> {
        let mut leaves = Vec::new();
        for command in self.top() {
            if command.commands.is_empty() {
                leaves.push((command.name.to_owned(), command));
            }
            for sub in command.commands.iter().filter(|sub| !INTERNAL.contains(&sub.name)) {
                leaves.push((format!("{} {}", command.name, sub.name), &sub.command));
            }
        }
        leaves
    }
}

/// quorate(8)
fn command_page(commands: &Commands) -> Result<String> {
    let purpose = "membership, quorum and SCSI-3 fencing for a cluster on shared disks";
    let mut page = Page::new(&changelog::date("+%B %-d, %Y")?, ("quorate", 8), purpose);
    page.section("SYNOPSIS");
    page.line(".Nm\n.Ar command\n.Op Ar argument ...");
    page.section("DESCRIPTION");
    for paragraph in [
        "A few Linux machines share SCSI disks. Their agents agree on who is a member, count votes with the help of a \
         quorum disk, and revoke every other node's access at the data disks themselves, using persistent \
         reservations. Only when that is proven on every disk is the view `active`, and only then does a node open \
         its `gate`: nothing that uses the shared storage starts earlier. A node that was cut off cannot write again \
         until it has been reset and readmitted.",
        "One binary provides the agent and all commands. Most commands query the local agent through a socket, which \
         is open to root and the user that the agent runs as. A command times out if the agent does not answer within \
         two seconds.",
        "For a mistyped command, the closest match is suggested. Every command accepts `--help`.",
    ] {
        page.paragraph(paragraph);
    }
    page.section("COMMANDS");
    let leaves = commands.leaves();
    let mut reported = 0;
    for chapter in &CHAPTERS {
        page.part(chapter.title);
        page.paragraph(chapter.introduction);
        page.list();
        let mut first = None;
        let below = |word| leaves.iter().filter(move |(path, _)| path.split(' ').next() == Some(word));
        for (path, command) in chapter.commands.iter().copied().flat_map(below) {
            let (first_path, first) = *first.get_or_insert((path, command));
            let same = (first_path != path && first.flags == command.flags).then_some(first_path.as_str());
            describe(&mut page, path, command, same.filter(|_| flags(command).count() > 1));
            reported += 1;
        }
        page.end_list();
    }
    ensure!(reported == leaves.len(), "{reported} of {} commands have a chapter in the manual", leaves.len());
    page.part("Internal commands");
    page.list();
    let below = commands.0.commands.iter().flat_map(|sub| sub.command.commands.iter().chain([sub]));
    for sub in below.filter(|sub| INTERNAL.contains(&sub.name)) {
        page.item(&format!("`{}`", sub.name));
        page.paragraph(sub.command.description);
    }
    page.end_list();
    let documented = configuration()?;
    page.section("SETTING UP A CLUSTER");
    markdown::write(
        &mut page,
        markdown::section(include_str!("../../../../docs/reference/commands.md"), "## Set up a cluster")?,
    )?;
    page.section("MANAGING CONFIGURATIONS AND DISKS");
    let text = markdown::section(&documented, "## Commands")?;
    markdown::write(&mut page, text)?;
    page.section("CONSOLE");
    page.paragraph(
        "`quorate console` and each serial console of a node provide a built-in shell with the commands under \
         `service` and `recover`, those that show something, `node fence`, `node leave`, `reboot`, `poweroff`, \
         `clustat`, `clusvcadm` and `cman_tool`. Line editing works as in bash. Tab completes keywords and names; \
         `help` lists everything.",
    );
    markdown::write(&mut page, markdown::section(&documented, "## Consoles")?)?;
    closing(&mut page);
    Ok(page.text())
}

/// The sections after the commands.
fn closing(page: &mut Page) {
    page.section("FILES");
    page.list();
    for (path, what) in [
        (
            "/etc/quorate/config",
            "The compiled configuration of this node, mode 0600 because it contains the cluster secret.",
        ),
        (
            "/.extra/credentials/quorate.cred",
            "The configuration in a firmware-booted image, used if the file above does not exist.",
        ),
        ("/etc/quorate/cluster.toml", "The source of the configuration, which `quorate setup` keeps on every node."),
        ("/etc/quorate/modules", "Kernel modules for the initramfs (Debian package)."),
        (
            "/usr/sbin/clustat, /usr/sbin/clusvcadm, /usr/sbin/cman_tool, /usr/sbin/dlm_tool, /usr/sbin/mkqdisk",
            "Links to quorate, which acts as the RHCS tool of that name (Debian package).",
        ),
        ("/run/quorate/quorate", "The agent's socket. `--socket` takes another name in /run/quorate, or a path."),
        ("/usr/share/doc/quorate", "The documents, which messages call docs/. README.md lists them."),
        ("/usr/share/doc/quorate/examples", "Example configurations, which the documents call configs/."),
    ] {
        page.raw_item(&format!("Pa {}", argument(path)));
        page.paragraph(what);
    }
    page.end_list();
    page.section("EXIT STATUS");
    page.paragraph("All commands use these codes, except that the RHCS tools exit as they did there.");
    page.list();
    for exit in Exit::ALL {
        page.item(&exit.code().to_string());
        page.paragraph(&format!("{}.", exit.meaning()));
    }
    page.end_list();
    page.section("EXAMPLES");
    for (what, lines) in [
        ("Create a cluster from this machine and two others:", "quorate setup my-vm2 my-vm3"),
        (
            "Create a cluster with a service that fails over:",
            "quorate setup my-vm2 --service web:/var/www --address 10.0.0.50/24",
        ),
        ("Change a cluster that setup has created:", "editor /etc/quorate/cluster.toml\nquorate setup"),
        ("Check the health of the cluster:", "quorate status\nquorate nodes"),
        (
            "Wait in a script until the shared storage is available, reporting progress every ten seconds:",
            "quorate wait --active --progress 10 --timeout 300 || exit 1",
        ),
        (
            "Format a quorum disk for this node's configuration, before starting any node:",
            "quorate qdisk format --config /etc/quorate/config --adopt",
        ),
        (
            "Reconfigure a running cluster that boots from images:",
            "quorate config check new.toml --after /etc/quorate/config\nquorate config apply new.toml\nquorate config \
             status",
        ),
        ("Fence node my-vm3, whether or not it is running:", "quorate fence my-vm3"),
        ("Move the service web to my-vm2:", "quorate service move web my-vm2"),
        ("Take this node out for maintenance, with its services and mounts:", "systemctl stop quorate"),
        ("List the keys registered on the data disk:", "quorate pr keys lun:0"),
    ] {
        page.paragraph(what);
        page.literal(lines);
    }
    page.section("SEE ALSO");
    page.line(".Xr quorate.toml 5");
}

/// A command with its arguments, options, codes and examples; its options may be the `same` as another one's.
fn describe(page: &mut Page, path: &str, command: &CommandInfoWithArgs, same: Option<&str>) {
    let mut head = format!("`{path}`");
    for positional in command.positionals {
        let name = positional.name.to_uppercase();
        head += &match positional.optionality {
            Optionality::Required => format!(" {name}"),
            Optionality::Optional => format!(" [{name}]"),
            Optionality::Repeating | Optionality::Greedy => format!(" [{name} ...]"),
        };
    }
    page.item(&head);
    page.paragraph(command.description);
    if let Some(usage) = rhcs::usage(path) {
        page.literal(usage);
        return;
    }
    let flags: Vec<_> = flags(command).filter(|_| same.is_none()).collect();
    if !flags.is_empty() || !command.positionals.is_empty() {
        page.list();
        for positional in command.positionals {
            page.item(&positional.name.to_uppercase());
            page.paragraph(positional.description);
        }
        for flag in flags {
            page.raw_item(&option(flag));
            page.paragraph(flag.description);
        }
        page.end_list();
    }
    if let Some(same) = same {
        page.paragraph(&format!("Same options as `{same}`."));
    }
    command.notes.iter().for_each(|note| page.paragraph(note));
    if !command.error_codes.is_empty() {
        page.paragraph("Exit codes:");
        page.list();
        for code in command.error_codes {
            page.item(&code.code.to_string());
            page.paragraph(code.description);
        }
        page.end_list();
    }
    command.examples.iter().for_each(|lines| page.literal(lines));
}

/// All options except `--help`.
fn flags(command: &CommandInfoWithArgs) -> impl Iterator<Item = &'static FlagInfo<'static>> {
    command.flags.iter().filter(|flag| flag.long != "--help")
}

fn option(flag: &FlagInfo<'_>) -> String {
    let long = argument(flag.long.trim_prefix('-'));
    let short = flag.short.map_or_default(|letter| format!("Fl {letter} , "));
    match flag.kind {
        FlagInfoKind::Switch => format!("{short}Fl {long}"),
        FlagInfoKind::Option { arg_name } => {
            format!("{short}Fl {long} Ar {}", argument(&arg_name.to_uppercase()))
        }
    }
}

fn configuration() -> Result<String> {
    Ok(fs::read_to_string(paths::workspace().join("docs/reference/configuration.md"))?)
}

/// quorate.toml(5), from docs/reference/configuration.md. A test of the product keeps its tables equal to the list of
/// keys.
fn configuration_page() -> Result<String> {
    let document = configuration()?;
    let mut page =
        Page::new(&changelog::date("+%B %-d, %Y")?, ("quorate.toml", 5), "quorate cluster configuration file");
    page.section("DESCRIPTION");
    for paragraph in [
        "One TOML file describes a cluster, and is the same for all its nodes. `quorate config check` checks it, and \
         `quorate config compile` compiles it for the agent, which reads /etc/quorate/config or the file that \
         `quorate agent --config` names. `quorate config apply` reconfigures a running cluster; quorate(8) describes \
         these commands.",
        "A file needs `[cluster]`, a `[[node]]` for each node and a `[[data]]` for each disk that carries \
         reservations. Everything else is optional. Error messages give the file, line, column, key, reason, and what \
         to write instead:",
    ] {
        page.paragraph(paragraph);
    }
    page.literal(
        "my-cluster.toml:33:1: node[2].votes: 70000 is not between 0 and 65535; write a number in this range, or \
         remove the line to get the default, 1",
    );
    page.paragraph("Lists are numbered from 1 in file order: `node[2]` is the second `[[node]]`.");
    let headings: Vec<&str> = document.lines().filter(|line| line.starts_with("## [")).collect();
    for heading in headings {
        let text = markdown::section(&document, heading)?;
        page.section(heading.trim_start_matches("## "));
        markdown::write(&mut page, text)?;
    }
    page.section("EXAMPLES");
    page.paragraph("Three nodes without a quorum disk, any two of which form a quorum:");
    page.literal(&fs::read_to_string(paths::workspace().join("configs/three-node-no-qdisk.toml"))?);
    page.section("SEE ALSO");
    page.line(".Xr quorate 8");
    Ok(page.text())
}

/// Writes what a distribution installs below this directory.
pub fn install(put: &mut dyn FnMut(&Path, &Path) -> Result<()>) -> Result<()> {
    let scratch = tempfile::tempdir()?;
    for file in files()? {
        let mut path = scratch.path().join(file.name);
        fs::write(&path, &file.text)?;
        if file.installed.ends_with(".gz") {
            // Omit name and timestamp, for reproducible output.
            crate::process::output(std::process::Command::new("gzip").args(["-9", "--no-name"]).arg(&path))?;
            path.add_extension("gz");
        }
        put(&path, Path::new(file.installed))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::process;

    fn file(name: &str) -> String {
        files().unwrap().into_iter().find(|file| file.name == name).unwrap().text
    }

    /// The output of a program that formats manual pages, if it is installed. Panics if it reports an error.
    fn read(program: &str, options: &[&str], name: &str) -> Option<String> {
        let dir = tempfile::tempdir().unwrap();
        // All files, because the program checks references to the other pages.
        files().unwrap().iter().for_each(|file| fs::write(dir.path().join(file.name), &file.text).unwrap());
        let printed = Command::new(program).args(options).arg(name).current_dir(dir.path()).output().ok()?;
        let reported = [&printed.stdout[..], &printed.stderr].map(String::from_utf8_lossy);
        assert!(printed.status.success() && reported[1].is_empty(), "{program} {name}: {}{}", reported[0], reported[1]);
        Some(String::from_utf8_lossy_owned(printed.stdout))
    }

    #[test]
    fn the_manual_has_every_command_option_and_code() {
        let page = file("quorate.8");
        let commands = Commands::new();
        assert!(commands.leaves().len() >= 28);
        let item = |path: &str| {
            let at = page
                .find(&format!("\n.It \\fB{}\\fP", path.replace('-', "\\-")))
                .unwrap_or_else(|| panic!("{path} is missing"));
            let end = page[at + 1..].find("\n.It \\fB").map_or(page.len(), |end| at + 1 + end);
            &page[at..end]
        };
        for (path, command) in commands.leaves() {
            // Shared options are listed once per chapter.
            let same = item(&path).split_once("Same options as \\fB").and_then(|(_, rest)| rest.split_once("\\fP"));
            let text = item(same.map_or(&path, |(other, _)| other));
            for flag in flags(command).filter(|_| rhcs::usage(&path).is_none()) {
                assert!(text.contains(&option(flag)), "{path}: {} is missing", flag.long);
            }
        }
        for name in INTERNAL {
            assert!(page.contains(&format!(".It \\fB{}\\fP", name.replace('-', "\\-"))), "{name}");
        }
        for exit in Exit::ALL {
            assert!(page.contains(&format!("\n.It {}\n", exit.code())), "{exit:?}");
        }
    }

    #[test]
    fn the_pages_are_good_mdoc() {
        for name in ["quorate.8", "quorate.toml.5"] {
            let text = file(name);
            assert!(text.is_ascii(), "{name}");
            let mut literal = false;
            for line in text.lines() {
                literal = line.starts_with(".Bd") || literal && line != ".Ed";
                let plain = !line.contains('`') && !line.contains("**") && line.len() <= 80;
                assert!(plain || literal || line.starts_with('.'), "{name}: {line}");
            }
            if let Some(complaints) = read("mandoc", &["-Tlint"], name) {
                assert_eq!(complaints, "");
            }
            if let Some(shown) = read("groff", &["-man", "-mdoc", "-Tascii", "-P-cbou", "-ww"], name) {
                let wanted = if name == "quorate.8" { "--self-fence SELF-FENCE" } else { "min_score (0 to 65535)" };
                assert!(shown.contains(wanted), "{wanted} is not in\n{shown}");
            }
        }
    }

    /// Runs bash's completion on the words typed before Tab.
    fn tab(line: &[&str]) -> String {
        let dir = tempfile::tempdir().unwrap();
        let script = dir.path().join("quorate");
        fs::write(&script, file("quorate.bash")).unwrap();
        fs::write(dir.path().join("my.toml"), "").unwrap();
        // No agent is running, so stub the lists of services and nodes.
        let ask = "quorate() { [[ $3 == services ]] && echo web; [[ $3 == nodes ]] && printf 'n1\\nn2\\n'; }";
        let quoted: Vec<String> = line.iter().map(|word| format!("'{word}'")).collect();
        let words = quoted.join(" ");
        let run = format!(
            "{ask}; . {}; COMP_WORDS=(quorate {words}); COMP_CWORD={}; _quorate; echo \"${{COMPREPLY[*]}}\"",
            script.display(),
            line.len()
        );
        let printed = process::output(Command::new("bash").args(["-uc", &run]).current_dir(dir.path())).unwrap();
        String::from_utf8(printed).unwrap().trim_end().to_owned()
    }

    #[test]
    fn bash_completes() {
        let commands = Commands::new();
        let begin = |start: &str| -> String {
            commands
                .top()
                .map(|command| command.name)
                .filter(|name| name.starts_with(start))
                .collect::<Vec<_>>()
                .join(" ")
        };
        assert!(begin("st").contains("status"));
        for (line, want) in [
            (&["st"][..], begin("st")),
            (&["ev"], "events".into()),
            (&["status", "--j"], "--json".into()),
            (&["node", "fence", ""], "n1 n2".into()),
            (&["node", "fence", "n2", ""], "".into()),
            (&["node", "fence", "--"], "--help --yes --dry-run --timeout --socket".into()),
            (&["service", "m"], "move".into()),
            (&["service", "move", ""], "web".into()),
            (&["service", "move", "web", ""], "n1 n2".into()),
            (&["config", "a"], "apply".into()),
            (&["config", "apply", ""], "my.toml quorate".into()),
            (&["config", "compile", "--output", "q"], "quorate".into()),
            (&["config", "compile", "-o", "q"], "quorate".into()),
            (&["qdisk", "f"], "format".into()),
            (&["qdisk", "format", "--ad"], "--adopt".into()),
            (&["qdisk", "list", "m"], "my.toml".into()),
            (&["pr", "pre"], "preempt".into()),
            (&["pr", "keys", "--backend", ""], "sg ioctl".into()),
            (&["agent", "--self-fence", "e"], "exit".into()),
            (&["cman_tool", "w"], "wait".into()),
            (&["clustat", "-"], "-i -I -m -v -x -Q -f -s".into()),
            (&["child"], "".into()),
            (&["nonsense", "x"], "".into()),
        ] {
            assert_eq!(tab(line), want, "{line:?}");
        }
    }

    #[test]
    fn every_completion_knows_every_command_and_option() {
        let commands = Commands::new();
        for name in ["quorate.bash", "_quorate", "quorate.fish"] {
            let text = file(name);
            for (path, command) in commands.leaves() {
                for word in path.split(' ') {
                    assert!(text.contains(word), "{name}: {word} is missing");
                }
                for flag in command.flags.iter().filter(|_| rhcs::usage(&path).is_none()) {
                    let long = flag.long.trim_start_matches(if name == "quorate.fish" { "-" } else { "" });
                    let there = text.lines().any(|line| {
                        line.contains(long) && (name == "_quorate" || path.split(' ').all(|word| line.contains(word)))
                    });
                    assert!(there, "{name}: {path} {long} is missing");
                }
            }
        }
    }

    /// Each installed shell parses its completion file without errors.
    #[test]
    fn shells_read_their_completions() {
        let dir = tempfile::tempdir().unwrap();
        for (shell, name) in [("bash", "quorate.bash"), ("zsh", "_quorate"), ("fish", "quorate.fish")] {
            let path = dir.path().join(name);
            fs::write(&path, file(name)).unwrap();
            let Ok(printed) = Command::new(shell).arg("-n").arg(&path).output() else { continue };
            assert!(printed.status.success(), "{shell}: {}", String::from_utf8_lossy(&printed.stderr));
        }
    }
}
