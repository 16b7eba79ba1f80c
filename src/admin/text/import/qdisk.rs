//! Converts `quorumd` and its heuristics, which configured qdiskd.

use std::net::IpAddr;

use super::{Import, Node, qdisk_votes};
use crate::admin::text::xml::Element;
use crate::config::show::Text;

const DEFAULT_LABEL: &str = "qdisk";

impl Import<'_> {
    pub(super) fn qdisk(&mut self, nodes: &[Node<'_>]) {
        match (self.first("quorumd"), self.given.qdisk) {
            (Some(disk), _) => self.quorumd(disk, nodes),
            (None, Some(device)) => self.qdisk_table(device, device.strip_prefix("label:").unwrap_or(DEFAULT_LABEL)),
            (None, None) => {}
        }
    }

    /// Begins `[qdisk]` with the keys that have no default.
    fn qdisk_table(&mut self, device: &str, label: &str) {
        self.line("\n[qdisk]");
        self.device(device);
        self.text_key("label", label);
        self.secret("qdisk", "signing_key", self.given.keys.map(|[_, key]| key));
    }

    fn quorumd(&mut self, disk: &Element, nodes: &[Node<'_>]) {
        let label = self.renamed(disk, "label", DEFAULT_LABEL, "the disk gets that label when it is formatted");
        // qdiskd looked for the disk by its label.
        let by_label = format!("label:{label}");
        self.qdisk_table(self.given.qdisk.or(disk.get("device")).unwrap_or(&by_label), &label);
        if self.number(disk, "votes").is_some() {
            let (votes, others) = qdisk_votes(disk, nodes);
            if others {
                let why = format!(
                    "the disk must have at least one vote, and fewer than all nodes together; it gets {votes}, with \
                     which the last node continues alone"
                );
                self.left(disk, "votes", &why);
            }
            self.number_key("votes", Some(votes));
        }
        // 0 stands for the default of qdiskd.
        if let Some(score) = self.number(disk, "min_score").filter(|&score| score != 0) {
            self.number_key("min_score", Some(score));
        }
        let heuristics: Vec<_> = self.named("heuristic").collect();
        match disk.get("reboot") {
            _ if heuristics.is_empty() => {}
            Some("0" | "no") => {}
            Some(_) => self.key("reboot_on_low_score", &true),
            None => self.notes.push(
                "Not converted: the default of quorumd to reboot a node when its score falls, because one silent \
                 router would reset all \
                 nodes; reboot_on_low_score = true restores it."
                    .into(),
            ),
        }
        for heuristic in heuristics {
            self.heuristic(heuristic);
        }
        let votes =
            if disk.get("votes").is_none() && nodes.iter().any(|node| node.votes.is_some_and(|votes| votes != 1)) {
                " Its votes are the sum of all node votes minus the smallest."
            } else {
                ""
            };
        self.notes.push(format!(
            "The quorum disk format differs from qdiskd's: once the old cluster is stopped, format it with `quorate \
             qdisk format --force`.{votes}"
        ));
    }

    fn heuristic(&mut self, heuristic: &Element) {
        let program = heuristic.get("program").unwrap_or_default();
        self.line("\n[[qdisk.heuristic]]");
        match ping(program) {
            Some(ip) => {
                self.text_key("kind", "ping");
                self.text_key("target", &ip.to_string());
            }
            None => {
                self.text_key("kind", "program");
                self.text_key("target", program);
                self.key("shell", &true);
                self.notes.push(format!(
                    "Heuristic {} (line {}) is run by /bin/sh of the image, which must contain everything that it \
                     calls.",
                    Text(program),
                    heuristic.line
                ));
            }
        }
        if let Some(score) = self.number(heuristic, "score") {
            self.number_key("score", Some(score));
        }
        // 0 stands for the default of qdiskd.
        if let Some(interval) = self.number(heuristic, "interval").filter(|&interval| interval != 0) {
            self.number_key("interval_ms", Some(interval.saturating_mul(1000)));
        }
        if let Some(tko) = self.number(heuristic, "tko").filter(|&tko| tko != 0) {
            self.number_key("tko", Some(tko));
        }
    }
}

/// The target address, if the command line is a plain ping.
fn ping(program: &str) -> Option<IpAddr> {
    let mut args = program.split_ascii_whitespace();
    let name = args.next()?.rsplit('/').next()?;
    if name != "ping" && name != "ping6" {
        return None;
    }
    let mut found = None;
    while let Some(arg) = args.next() {
        if matches!(arg, ">/dev/null" | "1>/dev/null" | "2>/dev/null" | "&>/dev/null" | "2>&1") {
            continue;
        }
        let Some(option) = arg.strip_prefix('-') else {
            if found.replace(arg.parse().ok()?).is_some() {
                return None;
            }
            continue;
        };
        match option.split_at_checked(1)? {
            ("q" | "n" | "4" | "6", "") => {}
            // Count, duration and size are replaced by interval_ms, timeout_ms and tko.
            ("c" | "w" | "W" | "t" | "i" | "s", value) => {
                let value = if value.is_empty() { args.next()? } else { value };
                if !value.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') {
                    return None;
                }
            }
            _ => return None,
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_plain_ping_command_is_imported_as_ping() {
        for program in [
            "ping -c3 -t2 10.156.76.1",
            "/bin/ping -c 1 -w 1 10.156.76.1 >/dev/null 2>&1",
            "ping -q -n -W1 -i 0.5 10.156.76.1",
        ] {
            assert_eq!(ping(program).map(|ip| ip.to_string()).as_deref(), Some("10.156.76.1"), "{program}");
        }
        assert!(ping("ping6 -c1 fd00::1").is_some());
        for program in [
            "",
            "ping",
            "ping -c1 router",
            "ping -I eth1 10.0.0.1",
            "ping -c1 10.0.0.1 10.0.0.2",
            "ping -c1 10.0.0.1 && true",
            "ping -c `true` 10.0.0.1",
            "ping - 10.0.0.1",
            "ping -é 10.0.0.1",
            "fping 10.0.0.1",
        ] {
            assert_eq!(ping(program), None, "{program}");
        }
    }
}
