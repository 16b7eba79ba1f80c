//! The drivers of the heuristics, with addresses, ports, interfaces, files and programs of this machine, and with
//! interfaces in network namespaces. These tests need root for raw sockets and namespaces.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use quorate::agent::probes::Probes;
use quorate::config::{Heuristic, Probe, Qdisk};
use quorate::drv::net::neighbours::Claim;
use quorate::drv::net::ping::ping;
use quorate::drv::net::rtnetlink;
use quorate::drv::os::program;
use quorate::drv::probe;
use quorate::heuristics::{Line, Outcome, State};
use rustix::io::Errno;

use crate::support::dir::TestDir;
use crate::support::namespace::inside;
use crate::support::process::wait_until;
use crate::support::root::has_root;

const LONG: Duration = Duration::from_secs(20);
const SHORT: Duration = Duration::from_millis(300);

fn os(errno: Errno) -> Outcome {
    Outcome::Os(errno.raw_os_error())
}

#[test]
fn loopback_answers_pings_of_both_families() {
    if !has_root() {
        return;
    }
    for target in [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)] {
        assert_eq!(ping(target, 1, LONG), Outcome::Good, "{target}");
    }
}

/// Each raw socket receives the replies to all others. Here they also have the same identifier and sequence number.
#[test]
fn concurrent_pings_get_their_own_replies() {
    if !has_root() {
        return;
    }
    let threads: Vec<_> = (0..16)
        .map(|_| {
            std::thread::spawn(|| (0..20).all(|_| ping(IpAddr::V4(Ipv4Addr::LOCALHOST), 7, LONG) == Outcome::Good))
        })
        .collect();
    assert!(threads.into_iter().all(|thread| thread.join().unwrap()));
}

/// A gateway may forward packets but drop pings.
#[test]
fn dropped_pings_time_out_and_missing_routes_are_reported() {
    let setup = "echo 1 > /proc/sys/net/ipv4/icmp_echo_ignore_all; echo 1 > /proc/sys/net/ipv6/icmp/echo_ignore_all; \
        ip link add v0 type veth peer name v1; ip link set v1 up; ip link set v0 up; ip addr add 192.0.2.1/24 dev v0";
    if !inside(setup) {
        return;
    }
    assert_eq!(ping(Ipv4Addr::LOCALHOST.into(), 1, SHORT), Outcome::Late);
    assert_eq!(ping(Ipv6Addr::LOCALHOST.into(), 1, SHORT), Outcome::Late);
    // No machine answers ARP on this network.
    assert_eq!(ping(Ipv4Addr::new(192, 0, 2, 9).into(), 1, SHORT), Outcome::Late);
    assert_eq!(ping(Ipv4Addr::new(198, 51, 100, 1).into(), 1, LONG), os(Errno::NETUNREACH));
    assert_eq!(probe::tcp(SocketAddr::from(([192, 0, 2, 9], 22)), SHORT), Outcome::Late);
    assert_eq!(probe::tcp(SocketAddr::from(([198, 51, 100, 1], 22)), LONG), os(Errno::NETUNREACH));
}

#[test]
fn a_lost_echo_is_sent_again() {
    let ignore = "/proc/sys/net/ipv4/icmp_echo_ignore_all";
    if !inside(&format!("echo 1 > {ignore}")) {
        return;
    }
    let pings = std::thread::spawn(|| ping(Ipv4Addr::LOCALHOST.into(), 1, LONG));
    // Once the kernel has counted the first request, which it ignored, it answers later ones.
    while !std::fs::read_to_string("/proc/net/snmp").unwrap().contains("InType8") {
        std::thread::yield_now();
    }
    std::fs::write(ignore, "0").unwrap();
    assert_eq!(pings.join().unwrap(), Outcome::Good);
}

#[test]
fn link_state_follows_the_peer_interface() {
    if !inside("ip link add v0 type veth peer name v1") {
        return;
    }
    let link = |name: &str| probe::link(Path::new(probe::INTERFACES), name);
    let ip = |args: &str| {
        assert!(Command::new("ip").args(args.split(' ')).status().unwrap().success(), "ip {args}");
    };
    assert_eq!(link("lo"), Outcome::Good);
    assert_eq!(link("v0"), Outcome::LinkDown);
    ip("link set v0 up");
    assert_eq!(link("v0"), Outcome::NoCarrier);
    ip("link set v1 up");
    assert_eq!(link("v0"), Outcome::Good);
    ip("link set v1 down");
    assert_eq!(link("v0"), Outcome::NoCarrier);
    ip("link del v0");
    assert_eq!(link("v0"), os(Errno::NOENT));
}

/// v0 and v1 are connected by a bridge, c0 and c1 directly. v1 and c1 have the addresses, for which the kernel answers.
#[test]
fn the_owner_of_an_address_is_found() {
    let setup = "ip link add br0 type bridge; ip link set br0 up; echo 1 > /proc/sys/net/ipv4/conf/all/arp_ignore; \
        for n in 0 1; do ip link add v$n type veth peer name p$n; ip link set p$n master br0 up; done; \
        ip link add c0 type veth peer name c1; for n in v0 v1 c0 c1; do ip link set $n up; done; \
        for n in v1 c1; do ip addr add 192.0.2.1/24 dev $n; ip addr add fd00::1/64 dev $n nodad; done";
    if !inside(setup) {
        return;
    }
    let ip = |args: &str| {
        assert!(Command::new("ip").args(args.split(' ')).status().unwrap().success(), "ip {args}");
    };
    let owner = |name: &str, address: &str, timeout| {
        let interfaces: Vec<_> = rtnetlink::links().unwrap().into_iter().map(|link| link.interface).collect();
        let interface = |name: &str| interfaces.iter().find(|interface| interface.name == name).unwrap().clone();
        let (own, begun) = ([interface(name)], Instant::now());
        let claim = Claim::new(&own[0], address.parse().unwrap()).unwrap();
        // Only a timeout can show that an address is unused.
        while begun.elapsed() < timeout {
            claim.ask();
            std::thread::sleep(Duration::from_millis(10));
            if let Some(mac) = claim.owner(&own) {
                return interfaces
                    .iter()
                    .rfind(|interface| interface.mac == mac)
                    .map(|interface| interface.name.clone());
            }
        }
        None
    };
    for address in ["192.0.2.1", "fd00::1"] {
        assert_eq!(owner("v0", address, LONG).as_deref(), Some("v1"), "{address}");
        assert_eq!(owner("c0", address, LONG).as_deref(), Some("c1"), "{address}");
    }
    // A copy of the machine has the same MAC address too. c0 receives its unicast reply, as behind a switch that still
    // has the MAC address at this port, and must not mistake that for another machine.
    ip("link set v1 address 52:54:00:00:00:01");
    ip("link set v0 address 52:54:00:00:00:01");
    ip("link set c1 address 52:54:00:00:00:02");
    ip("link set c0 address 52:54:00:00:00:02");
    assert!(owner("v0", "192.0.2.1", LONG).is_some());
    assert_eq!(owner("c0", "192.0.2.1", SHORT), None);
    ip("addr del 192.0.2.1/24 dev v1");
    assert_eq!(owner("v0", "192.0.2.1", SHORT), None);
}

#[test]
fn open_and_closed_ports_are_distinguished() {
    // A child of another test would keep a closed socket open until it executes its program.
    if !inside("true") {
        return;
    }
    for address in ["127.0.0.1:0", "[::1]:0"] {
        let listener = TcpListener::bind(address).unwrap();
        let address = listener.local_addr().unwrap();
        assert_eq!(probe::tcp(address, LONG), Outcome::Good);
        drop(listener);
        assert_eq!(probe::tcp(address, LONG), os(Errno::CONNREFUSED));
    }
}

#[test]
fn a_disk_is_opened_again_after_an_error() {
    let dir = TestDir::new("probes-disk");
    let path = dir.0.join("disk");
    let mut disk = probe::Disk::default();
    let mut read = || disk.read(|| Ok(path.clone()));
    assert_eq!(read(), os(Errno::NOENT));
    std::fs::write(&path, vec![7; 1 << 16]).unwrap();
    assert_eq!(read(), Outcome::Good);
    assert_eq!(read(), Outcome::Good, "from the open file");
    std::fs::OpenOptions::new().write(true).open(&path).unwrap().set_len(100).unwrap();
    assert_eq!(read(), Outcome::Short);
    std::fs::write(&path, vec![7; 1 << 16]).unwrap();
    assert_eq!(read(), Outcome::Good);
    assert_eq!(probe::Disk::default().read(|| Ok("/dev/null".into())), Outcome::NotADisk);
}

fn run(place: usize, script: &str, timeout: Duration) -> (Outcome, Vec<String>) {
    let (outcome, output) = program::run(place, ["/bin/sh", "-c", script].into_iter(), timeout);
    (outcome, output.iter().map(|line| Line::as_str(line).to_owned()).collect())
}

/// Waits until a process has exited. It may still be a zombie.
fn wait_killed(pid: &str) {
    wait_until(&format!("process {pid} is killed"), || {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        let state = stat.rsplit(") ").next().and_then(|rest| rest.chars().next());
        matches!(state, None | Some('Z' | 'X'))
    });
}

#[test]
fn exit_status_and_output_of_a_program_are_returned() {
    let (outcome, printed) = run(0, "echo all is well; exit 0", LONG);
    assert_eq!((outcome, printed), (Outcome::Good, vec!["all is well".to_owned()]));
    let (outcome, printed) = run(0, "echo no router >&2; exit 3", LONG);
    assert_eq!((outcome, printed), (Outcome::Exit(3), vec!["no router".to_owned()]));
    assert_eq!(run(0, "kill -SEGV $$", LONG).0, Outcome::Signal(11));
    // More output than a pipe holds must not block the program.
    let (outcome, printed) = run(0, "head -c 1000000 /dev/zero | tr '\\0' x; exit 4", LONG);
    assert_eq!((outcome, printed.len()), (Outcome::Exit(4), 1));
    let args = ["/bin/echo", "two words", ""].into_iter();
    let (outcome, printed) = program::run(0, args, LONG);
    assert_eq!((outcome, printed[0].as_str()), (Outcome::Good, "two words"));
    assert_eq!(program::run(0, ["/nonexistent/program"].into_iter(), LONG).0, os(Errno::NOENT));
    assert_eq!(program::run(0, ["/etc/passwd"].into_iter(), LONG).0, os(Errno::ACCESS));
}

#[test]
fn a_hanging_program_is_killed_with_its_children() {
    // Long enough for its output on a busy machine.
    let timeout = Duration::from_secs(3);
    let (outcome, printed) = run(1, "trap '' TERM HUP INT; sleep 1000 & echo $!; echo $$; wait; sleep 1000", timeout);
    assert_eq!(outcome, Outcome::Late);
    assert_eq!(printed.len(), 2, "its output is still returned");
    printed.iter().for_each(|pid| wait_killed(pid));
}

#[test]
fn a_child_that_keeps_the_pipe_open_is_killed() {
    let begun = Instant::now();
    let (outcome, printed) = run(2, "(while :; do echo noise; sleep 0.01; done) & echo $!; exit 0", LONG * 10);
    assert_eq!(outcome, Outcome::Good);
    assert!(begun.elapsed() < LONG * 5, "waited for the child");
    printed.iter().filter(|line| *line != "noise").for_each(|pid| wait_killed(pid));
}

/// The thread that reaps orphans leaves a program's exit status to the thread that waits for it.
#[test]
fn reaping_orphans_does_not_steal_an_exit_status() {
    // In the process of the other tests it would reap their children too.
    if !inside("true") {
        return;
    }
    let stop = std::sync::Arc::new(std::sync::atomic::AtomicBool::new(false));
    let theirs = stop.clone();
    let reaper = std::thread::spawn(move || {
        while !theirs.load(std::sync::atomic::Ordering::SeqCst) {
            let _ = quorate::drv::os::program::reap_one(|_| false);
        }
    });
    let outcomes: Vec<Outcome> = (0..50).map(|_| run(3, "exit 5", LONG).0).collect();
    stop.store(true, std::sync::atomic::Ordering::SeqCst);
    reaper.join().unwrap();
    assert_eq!(outcomes, [Outcome::Exit(5); 50]);
}

/// All threads of the heuristics together.
#[test]
fn a_hanging_heuristic_delays_no_other() {
    if !has_root() {
        return;
    }
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let heuristic = |probe| Heuristic { probe, score: 1, interval_ms: 100, timeout_ms: 100, tko: 1 };
    let text = |line: &str| line.try_into().unwrap();
    let qdisk = Qdisk {
        signing_key: [9; 32],
        device: "/dev/null".try_into().unwrap(),
        label: "q".try_into().unwrap(),
        votes: 1,
        min_score: 2,
        reboot_on_low_score: false,
        heuristics: [
            Probe::Shell(text("sleep 1000")),
            Probe::Tcp(listener.local_addr().unwrap()),
            Probe::Ping(Ipv4Addr::LOCALHOST.into()),
        ]
        .map(heuristic)
        .into_iter()
        .collect(),
    };
    let mut probes = Probes::start(Some(&qdisk), None).unwrap();
    let mut notes = Vec::new();
    let begun = Instant::now();
    let states = |probes: &Probes| probes.tracker().rows().iter().map(|row| row.state).collect::<Vec<_>>();
    let mut timer = smol::Timer::never();
    while states(&probes) != [State::Down, State::Up, State::Up] || probes.tracker().rows()[0].streak < 5 {
        assert!(begun.elapsed() < LONG, "{:?} after {notes:?}", states(&probes));
        probes.turn(None, &mut |note| notes.push(note));
        let wait_ms = probes.tracker().deadline_ms().saturating_sub(quorate::drv::os::clock::boottime_ms());
        timer.set_after(Duration::from_millis(wait_ms));
        smol::block_on(std::future::poll_fn(|cx| {
            let ready = smol::future::FutureExt::poll(&mut timer, cx).is_ready() | probes.poll(cx);
            if ready { std::task::Poll::Ready(()) } else { std::task::Poll::Pending }
        }));
    }
    assert_eq!(probes.tracker().score(), 2);
}
