//! Configures and queries quorate. Everything goes through the measured binary, whose formats may differ from ours.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use fs_err as fs;
use xtask::process;

use super::net;
use super::timing::{Timing, random};

const DISKS: [(&str, u64); 2] = [("qdisk.img", 1 << 20), ("data.img", 128 << 20)];

/// Writes the configuration and new disks to `directory`. Returns the timing keys.
pub fn configure(binary: &Path, directory: &Path, nodes: u8, timing: Timing) -> Result<String> {
    let run = |args: &str| process::output(Command::new(binary).current_dir(directory).args(args.split(' ')));
    let keys = timing.max_pause_ms().map_or_default(|ms| format!("max_pause_ms = {ms}\n"));
    let file = directory.join("cluster.toml");
    fs::write(&file, toml(nodes, &keys)?)?;
    fs::set_permissions(&file, PermissionsExt::from_mode(0o600))?;
    run("config compile cluster.toml -o config")?;
    for (name, bytes) in DISKS {
        fs::File::create(directory.join(name))?.set_len(bytes)?;
    }
    run("qdisk format --yes --adopt --config config --device qdisk.img")?;
    Ok(keys)
}

fn toml(nodes: u8, timing_keys: &str) -> Result<String> {
    let [key, signing_key] = [random::<32>()?, random()?].map(|key| key.map(|byte| format!("{byte:02x}")).concat());
    let mut text = format!("[cluster]\nname = \"bench\"\nkey = \"{key}\"\n");
    text += &format!("[qdisk]\ndevice = \"qdisk.img\"\nlabel = \"bench\"\nsigning_key = \"{signing_key}\"\n");
    text += "[[data]]\ndevice = \"data.img\"\n";
    // An emulated disk has no queue of writes to wait for, and corosync does not fence at all.
    text += "[fencing]\ntrust_abort = true\n";
    for id in 1..=nodes {
        // With longer names, a view of 64 nodes would not fit in a log line.
        let name = format!("{}{}", char::from(b'a' + id / 10), id % 10);
        text += &format!("[[node]]\nid = {id}\nname = \"{name}\"\naddresses = [\"{}\"]\n", net::address(id));
    }
    if !timing_keys.is_empty() {
        text += &format!("[timing]\n{timing_keys}");
    }
    Ok(text)
}

/// The command that runs a node.
pub fn daemon(binary: &Path, directory: &Path, id: u8) -> Command {
    let mut command = with_socket(binary, "agent", directory, id);
    command.args(["--no-workload", "--node", &id.to_string()]);
    command.arg("--config").arg(directory.join("config")).arg("--emulate").arg(directory);
    command
}

/// The coordinator of a node's view.
pub fn coordinator(binary: &Path, directory: &Path, id: u8) -> Result<u8> {
    let output = process::output(with_socket(binary, "view", directory, id).arg("--json"))?;
    let answer: serde_json::Value = serde_json::from_slice(&output)?;
    Ok(answer["view"]["coordinator"].as_u64().with_context(|| format!("node {id} has no coordinator"))? as u8)
}

/// Makes the coordinator admit a node that failed repeatedly. It refuses if the node is not kept out, which is no error
/// here.
pub fn admit(binary: &Path, directory: &Path, coordinator: u8, joiner: u8) -> Result<()> {
    with_socket(binary, "admit", directory, coordinator).args(["--yes", &joiner.to_string()]).output()?;
    Ok(())
}

/// Makes a node leave its cluster.
pub fn leave(binary: &Path, directory: &Path, id: u8) -> Result<()> {
    process::output(with_socket(binary, "leave", directory, id).arg("--yes")).map(drop)
}

fn with_socket(binary: &Path, verb: &str, directory: &Path, id: u8) -> Command {
    let mut command = Command::new(binary);
    command.args([verb, "--socket"]).arg(directory.join(format!("{id}.socket")));
    command
}
