//! Asks the OCF resource agents of this machine for their meta-data.

use std::process::{Command, Stdio};

use super::xml::{self, Element};
use crate::config::schema::text::Advice;
use crate::drv::os::program;
use crate::resource::ocf;

/// An agent only has to print a text.
const TIMEOUT_S: &str = "20";

/// The advice of the agent `provider:type`. `None` if it is not installed here, or gives none.
pub fn advice(agent: &str) -> Option<Advice> {
    // A file that is only being checked must not choose a program outside the agents' directory.
    let is_plain = |part: &str| !part.starts_with('.') && !part.contains('/');
    if !agent.split(':').all(is_plain) || !std::fs::exists(ocf::path(agent)).ok()? {
        return None;
    }
    let mut command = Command::new("timeout");
    command.args(["--signal=KILL", TIMEOUT_S, &ocf::path(agent), "meta-data"]).stderr(Stdio::null());
    let output = command.env_clear().env("PATH", program::PATH).env("OCF_ROOT", ocf::root()).output().ok()?;
    parse(&String::from_utf8_lossy(&output.stdout))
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
