//! Starts the agent: as PID 1 of an image, as a normal daemon, or as the process that `early` leaves running.
//!
//! PID 1 never exits. If something is wrong, it keeps the gate closed, logs the reason every few seconds, and retries.

use std::fmt;
use std::fs;
use std::net::UdpSocket;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::{Duration, Instant};

use super::host::{early, memory, watchdog};
use super::operator::consoles::Consoles;
use super::operator::logger;
use super::run::{Agent, Setup};
use super::workload::gate::{self, StaleBoot};
use crate::api::{Exit, socket};
use crate::base::NodeId;
use crate::config::{Address, Cluster, blob};
use crate::drv::net::neighbours::Claim;
use crate::drv::net::rtnetlink;
use crate::drv::os::boot::Interface;
use crate::drv::os::{boot, clock, lock_file, process, program, reset};
use crate::drv::probe;
use crate::heuristics::Outcome;
use crate::ui::options::{AgentCommand, SelfFenceWay};

/// Delay between attempts of PID 1 to start the agent.
const RETRY: Duration = Duration::from_secs(5);
/// How long PID 1 waits for disks and network interfaces. After that the agent starts without them and uses them when
/// they appear.
const DEVICES_WAIT: Duration = Duration::from_secs(20);
/// Interval between checks for devices.
const DEVICES_POLL: Duration = Duration::from_millis(100);
/// Interval between log lines about missing devices.
const DEVICES_LOG: Duration = Duration::from_secs(2);
/// How long to wait for a network link to come up.
const CARRIER_WAIT: Duration = Duration::from_secs(3);
/// Number of address conflict probes per round, and the reply timeout. RFC 5227 (1.1) waits for seconds to suit any
/// kind of network. That would delay every boot, and neighbours reply within a millisecond; NetworkManager also uses
/// 200 ms in total. Several probes are sent because a switch may drop the first frames from a port.
const PROBES: u32 = 4;
const ANSWER_WAIT: Duration = Duration::from_millis(50);
/// Delay between probe rounds during an address conflict.
const PROBE_AGAIN: Duration = Duration::from_secs(1);
/// Rounds without an answer before the address counts as free, about a minute. A clone must not take the address while
/// the original reboots.
const FREE_ROUNDS: u32 = 50;
/// Interval between log lines about an address conflict.
const TAKEN_LOG: Duration = Duration::from_secs(10);
/// Default watchdog device.
const WATCHDOG: &str = "/dev/watchdog";
/// The configuration in an image.
const CONFIG_PATH: &str = "/etc/quorate/config";
/// Where systemd's EFI stub puts a configuration that is stored beside the image, see docs/reference/configuration.md.
const CREDENTIAL_PATH: &str = "/.extra/credentials/quorate.cred";
/// Console of an image, unless the kernel command line contains `quorate.console=`.
const CONSOLE: &str = "/dev/console";

/// Why the agent cannot start.
#[derive(Debug)]
pub enum CannotStart {
    /// The configuration cannot be read.
    Read(String, std::io::Error),
    /// The configuration cannot be decoded.
    Blob(String, blob::BlobError),
    /// The node id cannot be determined.
    WhoAmI(String),
    /// The configuration does not contain this node.
    NoSuchNode(NodeId),
    /// Allocating memory, sockets or threads failed.
    Runtime(std::io::Error),
    /// The configuration fences by watchdog, but this machine's watchdog is unsuitable.
    Watchdog(String),
    /// Another agent is running on this machine.
    Running,
    /// The lock that would tell cannot be taken.
    Lock(std::io::Error),
    /// The agent already ran in this boot.
    Stale(StaleBoot),
}

impl fmt::Display for CannotStart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CannotStart::Read(path, why) if why.kind() == std::io::ErrorKind::NotFound => write!(
                f,
                "cannot read the configuration {path}: {why}; create it with `quorate config compile FILE.toml -o \
                 {path}`"
            ),
            CannotStart::Read(path, why) => write!(f, "cannot read the configuration {path}: {why}"),
            CannotStart::Blob(path, why) => write!(f, "{path}: {why}"),
            CannotStart::WhoAmI(seen) => write!(
                f,
                "cannot determine the node id: the kernel command line has no quorate.node=N, and no MAC address in \
                 the configuration matches this machine ({seen}); name the node with --node N"
            ),
            CannotStart::NoSuchNode(node) => {
                write!(f, "the configuration has no node {node}; correct quorate.node= or --node")
            }
            CannotStart::Runtime(why) => write!(f, "{why}"),
            CannotStart::Watchdog(why) => write!(
                f,
                "the configuration fences by watchdog, but this machine has no suitable one: {why}; add one \
                 (i6300esb, or the module softdog), or use disks with reservations"
            ),
            CannotStart::Running => f.write_str("already running on this machine; see `quorate status`"),
            CannotStart::Lock(why) => {
                write!(f, "cannot lock {}: {why}; it needs root and a writable /run", gate::AGENT_LOCK)
            }
            CannotStart::Stale(why) => write!(f, "{why}; reset the machine before it joins again"),
        }
    }
}

impl CannotStart {
    /// Exit code of a daemon.
    pub fn exit(&self) -> Exit {
        match self {
            CannotStart::Lock(why) if why.kind() == std::io::ErrorKind::PermissionDenied => Exit::Permission,
            CannotStart::Runtime(_) | CannotStart::Watchdog(_) | CannotStart::Running | CannotStart::Lock(_) => {
                Exit::Start
            }
            CannotStart::Stale(_) => Exit::StaleBoot,
            CannotStart::Read(..) | CannotStart::Blob(..) | CannotStart::WhoAmI(_) | CannotStart::NoSuchNode(_) => {
                Exit::Config
            }
        }
    }
}

/// `quorate agent`. Returns only if the agent cannot start or runs in another process.
pub fn agent(options: &AgentCommand) -> Exit {
    if options.early && !early::is_daemon() {
        return early::start(options);
    }
    let error = daemon(options);
    eprintln!("quorate agent: {error}");
    error.exit()
}

/// Initialization common to all agent processes.
fn begin() {
    memory::confine();
    logger::install();
}

/// Returns only if the agent cannot start.
fn daemon(options: &AgentCommand) -> CannotStart {
    begin();
    if options.die_with_parent {
        process::die_with_parent();
    }
    let exits = options.emulate.is_some() || options.self_fence == SelfFenceWay::Exit;
    let way = if exits { reset::Way::Exit(Exit::SelfFence.into()) } else { reset::Way::Reset };
    let mut consoles = Consoles::none();
    let started = prepare(way).and_then(|()| {
        let cluster = read_config(&options.config)?;
        if let Some(dir) = options.emulate.as_deref().filter(|dir| !Path::new(dir).is_dir()) {
            let why = format!("--emulate {dir}: no such directory; create it, with a file for each disk");
            return Err(CannotStart::Runtime(std::io::Error::other(why)));
        }
        // An emulated agent is a machine of its own.
        if options.emulate.is_none() {
            lock_machine()?;
        }
        let node = match options.early {
            true => settle_early(&cluster, options, &mut consoles)?,
            false => which_node(&cluster, options.node)?,
        };
        let boot_id = check_boot(options.emulate.is_some())?;
        match cluster.fencing.watchdog.filter(|_| options.emulate.is_some()) {
            Some(emulated) => watchdog::emulate(emulated.timeout_s).map_err(CannotStart::Runtime)?,
            None => watchdog::arm(options.watchdog.as_deref().unwrap_or(if exits { "none" } else { WATCHDOG })),
        }
        watchdog::suit(&cluster).map_err(CannotStart::Watchdog)?;
        harden();
        let setup = Setup {
            cluster,
            node,
            boot_id,
            emulate: options.emulate.clone(),
            // With --early the running system mounts file systems and starts services itself.
            workload: !options.no_workload && !options.early,
            socket: socket::path(&options.socket),
        };
        write_pid(options.pid_file.as_deref())?;
        let name = node_name(&setup.cluster, node);
        if options.early {
            consoles.add_all(&options.console, name);
        } else {
            consoles = Consoles::open(&options.console, name);
        }
        Agent::start(setup, std::mem::replace(&mut consoles, Consoles::none())).map_err(CannotStart::Runtime)
    });
    match started {
        Ok(agent) => {
            if options.early {
                early::detached();
            }
            agent.run()
        }
        Err(error) => {
            // No key is registered and the gate is closed, so a normal exit is safe.
            reset::disarm_watchdog();
            logger::to_standard_error();
            error
        }
    }
}

/// PID 1 of an image. Never returns.
pub fn first_process() -> ! {
    process::become_init();
    begin();
    boot::mount_all(&mut |line| log::error!("{line}"));
    let cmdline = fs::read_to_string("/proc/cmdline").unwrap_or_default();
    let console = [boot::cmdline_value(&cmdline, "quorate.console").unwrap_or(CONSOLE).to_owned()];
    let mut consoles = Consoles::open(&console, "quorate");
    log::info!("version {} running as PID 1; the gate is closed", env!("CARGO_PKG_VERSION"));
    let modules = boot::load_modules(boot::MODULES, &mut |line| log::warn!("{line}"));
    log::info!("{modules} kernel modules loaded");
    flush(&mut consoles);
    if let Err(error) = prepare(reset::Way::Reset) {
        log_and_wait(&error, &mut consoles);
    }
    while let Err(error) = lock_machine() {
        log_and_wait(&error, &mut consoles);
    }
    let boot_id = loop {
        match check_boot(false) {
            Ok(boot_id) => break boot_id,
            Err(error) => log_and_wait(&error, &mut consoles),
        }
    };
    // Blocks until the kernel's random number generator is seeded. On an emulated machine on a busy host that can take
    // longer than the watchdog timeout.
    clock::random_u64();
    watchdog::arm(WATCHDOG);
    harden();
    loop {
        let started = configure(&cmdline, &mut consoles).and_then(|(cluster, node)| {
            let setup =
                Setup { cluster, node, boot_id, emulate: None, workload: true, socket: socket::path(socket::NAME) };
            watchdog::suit(&setup.cluster).map_err(CannotStart::Watchdog)?;
            consoles.rename(node_name(&setup.cluster, setup.node));
            Agent::start(setup, std::mem::replace(&mut consoles, Consoles::none())).map_err(CannotStart::Runtime)
        });
        match started {
            Ok(agent) => agent.run(),
            Err(error) => {
                if consoles.is_empty() {
                    consoles = Consoles::open(&console, "quorate");
                }
                log_and_wait(&error, &mut consoles);
            }
        }
    }
}

/// Reads the configuration, determines the node id, adds the addresses, and waits for devices.
fn configure(cmdline: &str, consoles: &mut Consoles) -> Result<(Box<Cluster>, NodeId), CannotStart> {
    // The file in the image takes precedence, because it is covered by the image's signature and the file beside it is
    // not.
    let beside = !Path::new(CONFIG_PATH).exists() && Path::new(CREDENTIAL_PATH).exists();
    let path = if beside { CREDENTIAL_PATH } else { CONFIG_PATH };
    let cluster = read_config(path)?;
    let node = settle(&cluster, chosen_node(cmdline), consoles)?;
    Ok((cluster, node))
}

/// The node id on the kernel command line.
fn chosen_node(cmdline: &str) -> Option<NodeId> {
    boot::cmdline_value(cmdline, "quorate.node").and_then(|id| id.parse().ok()).and_then(NodeId::new)
}

/// Does the work of [`settle`] for an agent that is not PID 1.
fn settle_early(cluster: &Cluster, options: &AgentCommand, consoles: &mut Consoles) -> Result<NodeId, CannotStart> {
    early::detach().map_err(CannotStart::Runtime)?;
    if options.emulate.is_some() {
        return which_node(cluster, options.node);
    }
    consoles.add_kernel_log();
    // Blocks until the kernel's random number generator is seeded, before the watchdog is armed and any timeout begins.
    clock::random_u64();
    let cmdline = fs::read_to_string("/proc/cmdline").unwrap_or_default();
    settle(cluster, options.node.or_else(|| chosen_node(&cmdline)), consoles)
}

/// Determines the node id, adds the addresses, and waits for devices.
fn settle(cluster: &Cluster, chosen: Option<NodeId>, consoles: &mut Consoles) -> Result<NodeId, CannotStart> {
    wait_for("network interface", DEVICES_WAIT, consoles, &mut || !boot::interfaces(NET).is_empty());
    let node = which_node(cluster, chosen)?;
    log::info!("this is node {node} of cluster {}", cluster.name);
    give_addresses(cluster, node, consoles);
    let devices: Vec<&str> = cluster
        .qdisk
        .iter()
        .map(|qdisk| qdisk.device.as_str())
        .chain(cluster.data.iter().map(|data| data.device.as_str()))
        // Finding a disk by label requires reading disks, which may hang. The quorum disk's thread does that.
        .filter(|name| !matches!(boot::DeviceName::of(name), boot::DeviceName::Label(_)))
        // multipathd may start only after the initramfs, which waits for this agent.
        .filter(|name| !name.starts_with("/dev/mapper/"))
        .collect();
    for name in devices {
        wait_for(name, DEVICES_WAIT, consoles, &mut || {
            // Waiting does not help if the name matches several disks. The disk's thread reports that.
            boot::resolve_device(name).ok().is_none_or(|path| path.is_some_and(|path| path.exists()))
        });
    }
    Ok(node)
}

const NET: &str = "/sys/class/net";

/// Brings up loopback and adds the node's addresses. The first one goes to the interface with the node's MAC address,
/// or to the first interface if none is configured; the second one goes to the next interface.
fn give_addresses(cluster: &Cluster, node: NodeId, consoles: &mut Consoles) {
    let _ = rtnetlink::link_up(1); // Loopback always has index 1.
    let interfaces = boot::interfaces(NET);
    let Some(configured) = cluster.node(node) else { return };
    let first = interfaces.iter().position(|interface| Some(interface.mac) == configured.mac).unwrap_or(0);
    let mut places = Vec::new();
    for (network, address) in configured.addresses.iter().enumerate() {
        let Some(interface) = interfaces.get(first + network) else {
            log::error!("no network interface for {}; this machine has only {}", address.ip, interfaces.len());
            continue;
        };
        match rtnetlink::link_up(interface.index) {
            Ok(()) => places.push((interface, address)),
            Err(error) => log::error!("{}: cannot bring up the interface for {}: {error}", interface.name, address.ip),
        }
    }
    let claims = claim(&places, &interfaces, consoles);
    for (interface, address) in places {
        match rtnetlink::add_address(interface.index, address.ip, address.prefix) {
            Ok(()) => log::info!("{}: added address {}/{}", interface.name, address.ip, address.prefix),
            Err(error) => {
                log::error!("{}: cannot add address {}/{}: {error}", interface.name, address.ip, address.prefix)
            }
        }
    }
    claims.iter().for_each(Claim::announce);
}

/// Waits until no other machine has any of the addresses. This machine may be a clone of a running one. Its first frame
/// would redirect the traffic for the original, which would then be evicted.
fn claim(places: &[(&Interface, &Address)], interfaces: &[Interface], consoles: &mut Consoles) -> Vec<Claim> {
    let mut claims = Vec::new();
    for (interface, address) in places {
        // The address was already added, by our parent process or by an earlier attempt.
        if UdpSocket::bind((address.ip, 0)).is_ok() {
            continue;
        }
        match Claim::new(interface, address.ip) {
            Ok(claim) => claims.push(claim),
            Err(error) => {
                log::warn!(
                    "{}: cannot check whether another machine uses {}: {error}; adding it anyway",
                    interface.name,
                    address.ip
                );
            }
        }
    }
    for Claim { interface, .. } in &claims {
        let carrier = &mut || probe::link(Path::new(NET), &interface.name) == Outcome::Good;
        wait_for(&format!("the network link of {}", interface.name), CARRIER_WAIT, consoles, carrier);
    }
    let mut rounds = u32::from(!claims.is_empty());
    let mut log_at = Instant::now();
    while rounds > 0 {
        rounds -= 1;
        if let Some((Claim { interface, ip, .. }, mac)) = find_owner(&claims, interfaces) {
            rounds = FREE_ROUNDS;
            if Instant::now() >= log_at {
                log_at = Instant::now() + TAKEN_LOG;
                let clone = if mac == interface.mac { ", the same as here" } else { "" };
                log::error!(
                    "{}: another machine (MAC {}{clone}) already uses {ip}. If one is a copy of the other, switch it \
                     off or give it another address. This machine adds {ip} after a minute with no reply",
                    interface.name,
                    mac_text(mac)
                );
            }
        }
        if rounds > 0 {
            pause(PROBE_AGAIN, consoles);
        }
    }
    claims
}

/// Probes all addresses at once. Returns the first one in use by another machine, and that machine's MAC address.
fn find_owner<'a>(claims: &'a [Claim], interfaces: &[Interface]) -> Option<(&'a Claim, [u8; 6])> {
    (0..PROBES).find_map(|_| {
        claims.iter().for_each(Claim::ask);
        std::thread::sleep(ANSWER_WAIT);
        claims.iter().find_map(|claim| Some((claim, claim.owner(interfaces)?)))
    })
}

/// Waits up to `limit` for a condition, logging what it is waiting for.
fn wait_for(what: &str, limit: Duration, consoles: &mut Consoles, there: &mut dyn FnMut() -> bool) {
    let started = Instant::now();
    let mut log_at = DEVICES_LOG;
    while !there() {
        let waited = started.elapsed();
        if waited >= limit {
            log::warn!("{what} not found after {} s; continuing without it", limit.as_secs());
            break;
        }
        if waited >= log_at {
            log_at += DEVICES_LOG;
            log::info!("waiting for {what}");
        }
        flush(consoles);
        feed();
        std::thread::sleep(DEVICES_POLL);
    }
    flush(consoles);
}

fn prepare(way: reset::Way) -> Result<(), CannotStart> {
    reset::prepare(way).map_err(CannotStart::Runtime)?;
    std::panic::set_hook(Box::new(|panic| {
        // A panic is a bug with unknown consequences, so treat it like any other state that cannot be trusted.
        reset::self_fence(format_args!("{panic}"));
    }));
    Ok(())
}

fn read_config(path: &str) -> Result<Box<Cluster>, CannotStart> {
    let bytes = fs::read(Path::new(path)).map_err(|why| CannotStart::Read(path.into(), why))?;
    if fs::metadata(path).is_ok_and(|file| file.permissions().mode() & 0o077 != 0) {
        log::warn!("{path} contains the cluster key and is accessible to other users; run chmod 600 {path}");
    }
    blob::decode(&bytes).map(Box::new).map_err(|why| CannotStart::Blob(path.into(), why))
}

fn which_node(cluster: &Cluster, chosen: Option<NodeId>) -> Result<NodeId, CannotStart> {
    if let Some(node) = chosen {
        return cluster.node(node).map(|node| node.id).ok_or(CannotStart::NoSuchNode(node));
    }
    let interfaces = boot::interfaces(NET);
    let known = interfaces.iter().find_map(|interface| cluster.node_by_mac(interface.mac));
    known.map(|node| node.id).ok_or_else(|| {
        let seen: Vec<String> =
            interfaces.iter().map(|interface| format!("{} {}", interface.name, mac_text(interface.mac))).collect();
        CannotStart::WhoAmI(seen.join(", "))
    })
}

fn node_name(cluster: &Cluster, node: NodeId) -> &str {
    cluster.node(node).map_or("quorate", |node| node.name.as_str())
}

fn write_pid(path: Option<&str>) -> Result<(), CannotStart> {
    match path {
        Some(path) => fs::write(path, format!("{}\n", std::process::id()))
            .map_err(|error| CannotStart::Runtime(std::io::Error::new(error.kind(), format!("{path}: {error}")))),
        None => Ok(()),
    }
}

fn mac_text(mac: [u8; 6]) -> String {
    mac.map(|byte| format!("{byte:02x}")).join(":")
}

/// Makes this process the only agent of the machine until it ends. Nothing of the machine may be changed before that.
fn lock_machine() -> Result<(), CannotStart> {
    let lock = lock_file::take(Path::new(gate::AGENT_LOCK)).map_err(CannotStart::Lock)?;
    lock.map(std::mem::forget).ok_or(CannotStart::Running)
}

/// The boot id. Resets the machine if the gate was already opened in this boot. In emulation every process counts as a
/// boot.
fn check_boot(emulate: bool) -> Result<u128, CannotStart> {
    if emulate {
        return Ok(u128::from(clock::random_u64()));
    }
    let boot_id = clock::boot_id().ok_or_else(|| {
        CannotStart::Runtime(std::io::Error::other("cannot read /proc/sys/kernel/random/boot_id; is /proc mounted?"))
    })?;
    match gate::check_boot(boot_id) {
        Ok(()) => Ok(boot_id),
        // Harmless, because no key of this node is registered any more.
        Err(stale @ StaleBoot::Left) => Err(CannotStart::Stale(stale)),
        Err(stale) => reset::self_fence_with(Exit::StaleBoot.into(), format_args!("{}", CannotStart::Stale(stale))),
    }
}

fn harden() {
    // `hide_memory` makes the files in /proc/self belong to root, so it must follow the settings that write to them.
    let measures =
        [process::lock_memory(), process::raise_priority(), process::oom_score(-1000), process::hide_memory()];
    for refused in measures.into_iter().filter_map(Result::err) {
        log::warn!("{refused}");
    }
}

fn feed() {
    let _ = reset::feed_watchdog(clock::boottime_ms());
}

fn flush(consoles: &mut Consoles) {
    consoles.put_lines();
    consoles.flush();
}

/// Logs why the gate stays closed, and waits before the caller retries.
fn log_and_wait(error: &CannotStart, consoles: &mut Consoles) {
    log::error!("the gate is closed: {error}; retrying every {} s", RETRY.as_secs());
    pause(RETRY, consoles);
}

fn pause(length: Duration, consoles: &mut Consoles) {
    let until = Instant::now() + length;
    while Instant::now() < until {
        flush(consoles);
        feed();
        while program::reap_one(|_| false) {}
        std::thread::sleep(DEVICES_POLL);
    }
}
