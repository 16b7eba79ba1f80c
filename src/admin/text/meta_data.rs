//! Asks the OCF resource agents of this machine for their meta-data, and its systemd for the time limits of units.

use std::process::{Command, Stdio};

use super::xml::{self, Element};
use crate::config::schema::text::Advice;
use crate::config::service::Kind;
use crate::drv::os::program;
use crate::resource::{ocf, unit};

/// An agent only has to print a text.
const TIMEOUT_S: &str = "20";

/// Many units would wait for ever, and a fail-over would wait with them.
const UNIT_MS_MAX: u32 = 1_200_000;

/// The advice for an agent or a unit. `None` if it is not installed here, or gives none.
pub fn advice(kind: &Kind) -> Option<Advice> {
    match kind {
        Kind::Agent { agent, .. } => of_agent(agent),
        Kind::Unit(name) if unit::has_systemd() => {
            let properties = "--property=LoadState,TimeoutStartUSec,TimeoutStopUSec";
            of_unit(&output(&["systemctl", "show", properties, "--", name])?)
        }
        _ => None,
    }
}

fn output(argv: &[&str]) -> Option<String> {
    let mut command = Command::new("timeout");
    command.args(["--signal=KILL", TIMEOUT_S]).args(argv).stderr(Stdio::null());
    let output = command.env_clear().env("PATH", program::PATH).env("OCF_ROOT", ocf::root()).output().ok()?;
    Some(String::from_utf8_lossy_owned(output.stdout))
}

/// The unit's own limits and a tenth more, so that systemd acts first.
fn of_unit(properties: &str) -> Option<Advice> {
    let get = |name: &str| properties.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
    let limit_ms = |name| {
        // systemd writes "1min 30s" or "infinity".
        let ms = get(name)?.split(' ').map(|part| xml::time_ms(part).unwrap_or(u32::MAX)).fold(0, u32::saturating_add);
        Some(ms.saturating_add(ms / 10).min(UNIT_MS_MAX))
    };
    let timeouts_ms = [limit_ms("TimeoutStartUSec")?, limit_ms("TimeoutStopUSec")?, 0];
    (get("LoadState") == Some("loaded")).then(|| Advice { timeouts_ms, ..Advice::default() })
}

fn of_agent(agent: &str) -> Option<Advice> {
    // A file that is only being checked must not choose a program outside the agents' directory.
    let is_plain = |part: &str| !part.starts_with('.') && !part.contains('/');
    if !agent.split(':').all(is_plain) || !std::fs::exists(ocf::path(agent)).ok()? {
        return None;
    }
    parse(&output(&[&ocf::path(agent), "meta-data"])?)
}

fn parse(text: &str) -> Option<Advice> {
    let keep = |found: &mut Vec<Element>, element| {
        found.push(element);
        found.len() - 1
    };
    // This leaves out the document type, which the reader refuses.
    let elements = xml::elements(&mut &text.as_bytes()[text.find("<resource-agent")?..], keep).ok()?;
    let all = |name: &'static str| elements.iter().filter(move |element| element.name == name);
    let name_of = |element: &Element| element.get("name").map(String::from);
    let timeout_ms = |action| {
        let actions = all("action").filter(|element| element.get("name") == Some(action));
        actions.filter_map(|element| element.time_ms("timeout")).max().unwrap_or(0)
    };
    Some(Advice {
        parameters: all("parameter").filter_map(name_of).collect(),
        required: all("parameter").filter(|it| it.get("required") == Some("1")).filter_map(name_of).collect(),
        timeouts_ms: ["start", "stop", "monitor"].map(timeout_ms),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::schema::text::{self, Review};

    const META_DATA: &str = r#"<?xml version="1.0"?><!DOCTYPE resource-agent SYSTEM "ra-api-1.dtd">
        <resource-agent name="db"><parameters><parameter name="datadir" required="1"/></parameters><actions>
        <action name="start" timeout="20"/><action name="stop" timeout="2m"/>
        <action name="monitor" timeout="10s"/><action name="monitor" timeout="45s"/></actions></resource-agent>"#;

    fn review(keys: &str) -> Review {
        let head = include_str!("../../../configs/two-node.toml");
        let text =
            format!("{head}\n[[service]]\nname = 's'\nresource = [{{ kind = 'agent', agent = 'a:db', {keys} }}]");
        text::review(&text, |_| parse(META_DATA), &|_, _| ())
    }

    #[test]
    fn advice_raises_only_defaults_and_leaves_the_stamp_alone() {
        let service = |keys| review(keys).cluster.unwrap().services.iter().next().unwrap();
        let limits =
            |keys| service(keys).resources.iter().map(|it| [it.start_ms, it.stop_ms, it.check_timeout_ms]).last();
        assert_eq!(limits("check_ms = 10000"), Some([90_000, 120_000, 45_000]));
        assert_eq!(limits("stop_ms = 60000"), Some([90_000, 60_000, 45_000]));
        assert_eq!(service("check_ms = 10000").digest(), service("stop_ms = 60000").digest());
    }

    #[test]
    fn a_unit_advises_its_own_limits() {
        let of = |state, start, stop| {
            let shown = format!("TimeoutStartUSec={start}\nTimeoutStopUSec={stop}\nLoadState={state}\n");
            of_unit(&shown).map(|advice| advice.timeouts_ms)
        };
        assert_eq!(of("loaded", "15min", "1min 30s"), Some([990_000, 99_000, 0]));
        assert_eq!(of("loaded", "infinity", "1h"), Some([UNIT_MS_MAX, UNIT_MS_MAX, 0]));
        assert_eq!(of("not-found", "1min 30s", "1min 30s"), None);
    }

    #[test]
    fn the_names_of_parameters_are_checked() {
        assert!(review("parameters = ['datadri=/a']").cluster.unwrap_err()[0].what.contains("mean \"datadir\""));
        assert!(review("parameters = ['OCF_RESKEY_datadir=/a']").cluster.is_err());
        assert_eq!(review("parameters = ['datadir=/a'], stop_ms = 120").warnings.len(), 1);
        for (list, warnings) in [("'datadir=/a', 'trace_ra=1'", 0), ("'datadir=/a', 'colour=red'", 1), ("", 1)] {
            let review = review(&format!("parameters = [{list}]"));
            assert_eq!((review.cluster.is_ok(), review.warnings.len()), (true, warnings), "{list}");
        }
    }
}
