//! Checks the heuristics: the tests that a node's score is made of.

use core::net::IpAddr;

use super::program::{self, printable};
use super::refusal::{CheckError, Report, refuse};
use super::{Probe, Qdisk, device, is_unicast};

/// Checks the heuristics and the score that they must reach.
pub(super) fn check(qdisk: &Qdisk, report: &mut dyn Report) {
    let mut sum = 0u32;
    for (at, heuristic) in (1..).zip(&qdisk.heuristics) {
        report.note(target(at, &heuristic.probe));
        let (timeout, interval) = (heuristic.timeout_ms, heuristic.interval_ms);
        if timeout > interval && report.trusts(&format_args!("qdisk.heuristic[{at}].interval_ms")) {
            report.note(refuse!("qdisk.heuristic[{at}].timeout_ms"; "{timeout} is above interval_ms = {interval}, so \
                a try could outlast the next one's start"; "write at most {interval}, or remove the line for the \
                    default, interval_ms"));
        }
        sum += u32::from(heuristic.score);
    }
    if !report.trusts(&"qdisk.heuristic.score") {
        return;
    }
    if sum > u32::from(u16::MAX) {
        report.note(refuse!("qdisk.heuristic"; "the sum of all scores is {sum}, above 65535"; "write smaller scores: \
            only their ratio to min_score matters"));
    }
    let min_score = qdisk.min_score;
    if u32::from(min_score) > sum {
        report.note(refuse!("qdisk.min_score"; "{min_score} can never be reached: the sum of all scores is \
            {sum}"; "write at most {sum}, or remove the line for the default"));
    }
    if sum > 0 && min_score == 0 {
        report.note(refuse!("qdisk.min_score"; "with 0 the heuristics decide nothing"; "write 1 to {sum}, remove the \
            line for the default, or remove the heuristics"));
    }
    if qdisk.reboot_on_low_score && sum == 0 {
        report.note(refuse!("qdisk.reboot_on_low_score"; "it has no effect without heuristics"; "remove it, or add a \
            [[qdisk.heuristic]]"));
    }
}

fn target(at: usize, probe: &Probe) -> Result<(), CheckError> {
    let path = format_args!("qdisk.heuristic[{at}].target");
    match probe {
        Probe::Ping(ip) => machine(at, *ip),
        Probe::Tcp(address) if address.port() == 0 => {
            refuse!("{path}"; "0 is not a TCP port"; "write the port of a service that is always up, 1 to 65535")
        }
        Probe::Tcp(address) => machine(at, address.ip()),
        Probe::Link(name) => {
            let word = name.bytes().all(|b| b.is_ascii_graphic() && b != b'/');
            if word && !matches!(name.as_str(), "" | "." | "..") {
                return Ok(());
            }
            refuse!(
                "{path}";
                "{name:?} is not the name of a network interface";
                "write a name that `ip link` shows, e.g. \"eth0\""
            )
        }
        Probe::Disk(name) => device::check(&path, name),
        Probe::Program(line) => program::check(&path, line),
        Probe::Shell(line) if !printable(line) => program::not_printable(&path),
        Probe::Shell(line) if line.trim().is_empty() => {
            refuse!("{path}"; "the command line is empty"; "write the command that the shell is to run")
        }
        Probe::Shell(_) => Ok(()),
    }
}

/// Checks that a probe address identifies a single host.
fn machine(at: usize, ip: IpAddr) -> Result<(), CheckError> {
    if !is_unicast(ip) {
        return refuse!(
            "qdisk.heuristic[{at}].target";
            "{ip} is not a unicast address";
            "write the IP address of a router, or of a machine that is always up"
        );
    }
    if matches!(ip, IpAddr::V6(v6) if v6.is_unicast_link_local()) {
        return refuse!(
            "qdisk.heuristic[{at}].target";
            "{ip} is a link-local address, which exists on every network";
            "write a global or a unique local address"
        );
    }
    Ok(())
}
