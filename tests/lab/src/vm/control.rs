//! Controls a running lab through stdin or a socket.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::Shutdown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::sync::mpsc::{self, Sender};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use fs_err as fs;
use quorate_guest::line::Command;
use xtask::paths;

use super::console::Console;
use super::lab::{Lab, Which};
use super::relay::Path;
use super::shell;
use crate::machines::ANSWER_WITHIN;
use crate::machines::Machines;

/// The commands.
pub const HELP: &str = "  ask N COMMAND...     run a command on a node's console and print the reply
  sh N COMMAND...      run a shell command on a node of `vm debian`; node 0 is
                       the machine of the target
  guest N COMMAND...   run a command of the guest tool, if the image has it:
                       hello, mount, umount, write, append, read, run, work,
                       stop, check (tests/guest/src/line.rs)
  console N            print the end of a node's console log
  pause N | resume N   stop and continue a node's processors
  freeze N | thaw N    stop and continue its QEMU process, with I/O in flight
  link N up|down       plug in or unplug a node's network cable
  cut N M              drop frames from N to M, but not from M to N
  partition 1,2 3,4,5  split the network into these sets
  heal                 undo all cuts and partitions
  pings drop|answer    make the router at 10.0.0.254 ignore the heuristics'
                       pings; `pings drop 1,2`: only those of these nodes
  qdisk|data FAULT N   change the path to a disk for node N, or 1,2,3, or all:
                       hang, cut, errors (reads and writes fail), gone (unmapped
                       by the target), good (restored), unplug and plug (by the
                       hypervisor); `qdisk slow 3 2000` delays each command by
                       2000 ms. Two disks on one LUN share one path. Also blocked
                       (only pings pass), `data write-errors N [SECTOR]`, and
                       `data throttled N MS` (one command in each period)
  target FAULT         of LIO: off, on, stall (its disk stands still),
                       hold-writes, good (ends those two)
  reset N              press a node's reset button
  kill N | boot N      switch a node off or on
  keys | reservation   read them from the data disk with sg_persist
  where [N]            print the paths of the run's files, or of a console
  quit                 stop everything";

const READY: &str = "
The VMs are running. In another terminal:
  cargo xtask vm console 1     the console of node 1
  cargo xtask vm ctl pause 2   let node 2 fail
  cargo xtask vm ctl help      all faults
The commands of `ctl` work here too. `quit` or Ctrl-C stops the VMs.";

/// The longest silence of `sh`.
const SHELL_WITHIN: Duration = Duration::from_secs(300);

type Request = (String, Sender<Option<String>>);

/// Executes commands line by line until `quit`.
pub fn serve(lab: &mut Lab) -> Result<()> {
    let socket = lab.socket("control");
    let listener = UnixListener::bind(&socket)?;
    // `vm ctl` reads the address of the most recently started lab from here.
    fs::write(address_file(), socket.display().to_string())?;
    let (requests, incoming) = mpsc::channel::<Request>();
    let typed = requests.clone();
    std::thread::spawn(move || read_stdin(&typed));
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let requests = requests.clone();
            std::thread::spawn(move || read_client(client, &requests));
        }
    });
    println!("{READY}");
    for (line, answer) in incoming {
        let args: Vec<&str> = line.split_whitespace().collect();
        if args == ["quit"] {
            break;
        }
        let text = obey(lab, &args).unwrap_or_else(|error| format!("error: {error:#}"));
        // Fails if the client has disconnected; the command has been executed anyway.
        let _ = answer.send(Some(text));
    }
    fs::remove_file(address_file())?;
    Ok(())
}

fn address_file() -> PathBuf {
    paths::lab().join("control")
}

/// Sends one line to the running lab and returns the reply.
pub fn send(line: &str) -> Result<String> {
    let address =
        fs::read_to_string(address_file()).context("no lab is running here; start one with `cargo xtask vm up`")?;
    let mut stream = UnixStream::connect(&address)
        .with_context(|| format!("the lab at {address} is no longer running; start one with `cargo xtask vm up`"))?;
    stream.write_all(line.as_bytes())?;
    stream.shutdown(Shutdown::Write)?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    if let Some(error) = answer.strip_prefix("error: ") {
        bail!("{error}");
    }
    Ok(answer)
}

/// The console of a node of the running lab.
pub fn console(node: u8) -> Result<Console> {
    let paths = send(&format!("where {node}"))?;
    let (input, log) = paths.split_once('\n').context("the lab did not name the console")?;
    Ok(Console::new(input.into(), log.into()))
}

fn read_stdin(requests: &Sender<Request>) {
    // The lab continues after the end of stdin, because it may have been started in the background.
    for line in std::io::stdin().lines().map_while(Result::ok) {
        if let Some(answer) = exchange(line, requests) {
            println!("{answer}");
        }
    }
}

fn read_client(mut client: UnixStream, requests: &Sender<Request>) {
    let mut line = String::new();
    if BufReader::new(&client).read_line(&mut line).is_ok()
        && let Some(answer) = exchange(line, requests)
    {
        // Fails if the client has disconnected and does not want the reply.
        let _ = client.write_all(answer.as_bytes());
    }
}

fn exchange(line: String, requests: &Sender<Request>) -> Option<String> {
    let (sender, answer) = mpsc::channel();
    requests.send((line, sender)).ok()?;
    answer.recv().ok()?
}

/// Carries out one of the commands of [`HELP`].
pub fn obey(lab: &Lab, args: &[&str]) -> Result<String> {
    let Some((&verb, rest)) = args.split_first() else {
        return Ok(String::new());
    };
    let ids = |index: usize| -> Result<u8> {
        let word = rest.get(index).with_context(|| format!("`{verb}` needs a node id"))?;
        word.parse().with_context(|| format!("`{word}` is not a node id"))
    };
    let node = || lab.node(ids(0)?);
    match (verb, &rest[rest.len().min(1)..]) {
        ("ask", command) => return node()?.command(&command.join(" "), ANSWER_WITHIN),
        ("sh", command) => return run_shell(lab, ids(0)?, &command.join(" ")),
        ("guest", command) => {
            let command = Command::parse(&command.join(" ")).map_err(anyhow::Error::msg)?;
            return node()?.line()?.ask(&command, ANSWER_WITHIN);
        }
        ("console", []) => return Ok(node()?.console().tail(25)),
        ("pause", []) => node()?.pause()?,
        ("resume", []) => node()?.resume()?,
        ("freeze", []) => node()?.freeze()?,
        ("thaw", []) => node()?.thaw()?,
        ("link", ["up"]) => node()?.set_link(true)?,
        ("link", ["down"]) => node()?.set_link(false)?,
        ("reset", []) => node()?.reset()?,
        ("kill", []) => node()?.kill(),
        ("boot", []) => node()?.boot()?,
        ("cut", [_]) => lab.cut(ids(0)?, ids(1)?),
        ("partition", _) => {
            let sets: Vec<Vec<u8>> = rest.iter().map(|set| parse_set(set)).collect::<Result<_>>()?;
            lab.partition(&sets.iter().map(Vec::as_slice).collect::<Vec<_>>());
        }
        ("heal", []) => lab.heal(),
        ("pings", _) if rest == ["drop"] => lab.drop_pings(&all(lab)),
        ("pings", [set]) if rest[0] == "drop" => lab.drop_pings(&nodes(lab, set)?),
        ("pings", _) if rest == ["answer"] => lab.drop_pings(&[]),
        ("qdisk", args) if rest.len() > 1 => disturb(lab, Which::Qdisk, rest[0], args)?,
        ("data", args) if rest.len() > 1 => disturb(lab, Which::Data, rest[0], args)?,
        ("target", []) if let [verb] = rest => disturb_target(lab, verb)?,
        ("keys", []) => return lab.listed_keys(),
        ("reservation", []) => return lab.listed_reservation(),
        ("help", []) => return Ok(HELP.into()),
        ("where", []) if rest.is_empty() => return Ok(places(lab)),
        ("where", []) => {
            let console = node()?.console();
            return Ok(format!("{}\n{}", console.input().display(), console.log().display()));
        }
        _ => bail!("unknown command `{}`; the commands are\n{HELP}", args.join(" ")),
    }
    Ok("done".into())
}

fn run_shell(lab: &Lab, id: u8, line: &str) -> Result<String> {
    if id == 0 {
        return lab.lio()?.0.command(line, ANSWER_WITHIN);
    }
    lab.node(id)?.check_on()?;
    let socket = shell::socket(lab, id);
    ensure!(socket.exists(), "node {id} has no such shell; use `ask`");
    // A node that is paused or boots would lose the line, and all other commands would wait for its answer.
    shell::run(&socket, "true", ANSWER_WITHIN).with_context(|| format!("node {id} does not answer"))?;
    let (succeeded, printed) = shell::run(&socket, line, SHELL_WITHIN)?;
    ensure!(succeeded, "`{line}` failed on node {id}:\n{printed}");
    Ok(printed)
}

fn all(lab: &Lab) -> Vec<u8> {
    lab.nodes().map(|(id, _)| id).collect()
}

fn nodes(lab: &Lab, text: &str) -> Result<Vec<u8>> {
    if text == "all" { Ok(all(lab)) } else { parse_set(text) }
}

/// Examples: `hang 3`, `slow 1,2 2000`, `unplug 3`.
fn disturb(lab: &Lab, which: Which, verb: &str, args: &[&str]) -> Result<()> {
    let nodes = nodes(lab, args[0])?;
    let path = match (verb, &args[1..]) {
        ("unplug", []) => return nodes.iter().try_for_each(|node| lab.unplug_disk(*node, which)),
        ("plug", []) => return nodes.iter().try_for_each(|node| lab.plug_disk(*node, which)),
        ("good", []) => Path::Good,
        ("hang", []) => Path::Hang,
        ("cut", []) => Path::Cut,
        ("blocked", []) => Path::Blocked,
        ("write-errors", []) => Path::WriteErrors(None),
        ("write-errors", [sector]) => Path::WriteErrors(Some(sector.parse().context("expected a sector")?)),
        ("errors", []) => Path::Errors,
        ("gone", []) => Path::Gone,
        ("slow", [by]) => Path::Slow(milliseconds(by)?),
        ("throttled", [period]) => Path::Throttled(milliseconds(period)?),
        _ => bail!("expected one of: hang N, cut N, errors N, gone N, slow N MS, good N, unplug N, plug N"),
    };
    lab.set_path(&nodes, which, path)
}

fn milliseconds(word: &str) -> Result<Duration> {
    word.parse().map(Duration::from_millis).with_context(|| format!("`{word}` is not a number of milliseconds"))
}

fn disturb_target(lab: &Lab, verb: &str) -> Result<()> {
    let lio = lab.lio()?;
    match verb {
        "off" => {
            // Without ACLs, LIO would not give the keys back to their initiators.
            lio.save_acls()?;
            lio.kill();
            Ok(())
        }
        "on" => lio.boot(),
        "stall" => lab.backing()?.stall(),
        "hold-writes" => lab.backing()?.hold_writes(),
        "good" => lab.backing()?.limit_writes(0),
        _ => bail!("expected one of: off, on, stall, hold-writes, good"),
    }
}

fn parse_set(text: &str) -> Result<Vec<u8>> {
    text.split(',').map(|id| id.parse().with_context(|| format!("`{id}` is not a node id"))).collect()
}

fn places(lab: &Lab) -> String {
    let mut text = format!("Run directory: {}\n", lab.files().display());
    text += &format!("Data disk: {}\n", lab.data_file());
    text += &format!("Quorum disk: {}\n", lab.qdisk_file());
    text += "Console logs (`cargo xtask vm console N` attaches):\n";
    for (id, node) in lab.nodes() {
        text += &format!("  node {id}: {}\n", node.console().log().display());
        if let Ok(line) = node.line() {
            text += &format!("          output of its guest tool: {}\n", line.log().display());
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_is_a_list_of_ids() {
        assert_eq!(parse_set("3,4,5").unwrap(), [3, 4, 5]);
        assert!(parse_set("3,x").unwrap_err().to_string().contains("`x`"));
    }
}
