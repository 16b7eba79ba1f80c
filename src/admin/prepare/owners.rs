//! Compares between nodes the ids of the users and groups that own the top of a service's file system (rule S12).
//!
//! A file system stores ids and no names. Only the node that has it mounted can tell which of them matter.

use crate::admin::machines::hosts::Hosts;
use crate::admin::machines::remote::quote;
use crate::admin::machines::step::Plan;
use crate::admin::machines::survey::{Survey, node_of};
use crate::config::Cluster;
use crate::config::service::{Kind, Service};

/// A directory of homes or of mail may have very many entries and owners.
const ENTRIES_MAX: u32 = 10_000;
const OWNERS_MAX: u32 = 16;

/// Users or groups.
struct Accounts {
    noun: &'static str,
    id: &'static str,
    /// The database of getent(1).
    database: &'static str,
    /// Makes find(1) print a name and an id.
    format: &'static str,
}

const ACCOUNTS: [Accounts; 2] = [
    Accounts { noun: "user", id: "uid", database: "passwd", format: "%u:%U" },
    Accounts { noun: "group", id: "gid", database: "group", format: "%g:%G" },
];

/// Warns of each owner that has another id, or none, on a node that may run the service.
pub(crate) fn check(hosts: &Hosts, cluster: &Cluster, plan: &mut Plan) {
    for service in cluster.services.iter() {
        for kind in service.kinds() {
            let Kind::Mount { directory, .. } = kind else { continue };
            let mount = Mount { hosts, cluster, service: &service, directory: &directory };
            ACCOUNTS.iter().for_each(|accounts| mount.compare(accounts, plan));
        }
    }
}

struct Mount<'a> {
    hosts: &'a Hosts,
    cluster: &'a Cluster,
    service: &'a Service,
    directory: &'a str,
}

impl Mount<'_> {
    fn compare(&self, Accounts { noun, id: id_name, database, format }: &Accounts, plan: &mut Plan) {
        let Mount { hosts, service, directory, .. } = *self;
        let script = format!(
            "! mountpoint -q -- {0} || find -H {0} -xdev -maxdepth 2 -printf '{format}\\n' |\n\
             head -n {ENTRIES_MAX} | sort -u | head -n {OWNERS_MAX}",
            quote(directory)
        );
        let listings = hosts.inspect(directory, &script, plan);
        let Some((holder, listing)) = listings.iter().find(|(_, listing)| !listing.is_empty()) else { return };
        let mut owners: Vec<(&str, &str)> = listing.lines().filter_map(|line| line.split_once(':')).collect();
        // For an id without a name, find prints the id.
        owners.retain(|(name, id)| name != id && *id != "0" && !name.contains(char::is_control));
        if owners.is_empty() {
            return;
        }
        let names: Vec<String> = owners.iter().map(|(name, _)| quote(name)).collect();
        let script = format!("getent -- {database} {} | cut -d: -f1,3", names.join(" "));
        for (machine, known) in hosts.inspect(directory, &script, plan).iter().filter(|it| self.may_run_on(it.0)) {
            for (name, id) in &owners {
                let theirs = known.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
                let there = match theirs.map(str::parse::<u32>) {
                    Some(Ok(theirs)) if id.parse() == Ok(theirs) => continue,
                    Some(Ok(theirs)) => format!("has the {id_name} {theirs}"),
                    _ => "does not exist".into(),
                };
                plan.warn(format!(
                    "The {noun} {name} owns files in {directory}. It has the {id_name} {id} on {}, but {there} on \
                     {other}, so service {} may fail there. Give it the {id_name} {id} on {other}, and change the \
                     owner of its local files there.",
                    holder.name(),
                    service.name,
                    other = machine.name()
                ));
            }
        }
    }

    fn may_run_on(&self, machine: &Survey) -> bool {
        let nodes = &self.service.nodes;
        node_of(self.cluster, machine).is_some_and(|node| nodes.is_empty() || nodes.contains(&node.id))
    }
}
