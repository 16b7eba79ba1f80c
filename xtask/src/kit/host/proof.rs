//! Keeps `update` from putting an image that cannot serve the page on all nodes.

use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use quorate::config::Cluster;

use super::services::Service;
use super::site::{Site, wait_for};
use super::user::say;
use super::web;
use crate::kit::folder::Found;
use crate::process::quote;

const SERVICE: &str = "web";
/// A busy node may miss one request.
const ATTEMPTS: usize = 3;
const READY_WITHIN: Duration = Duration::from_secs(20);
const SERVES_WITHIN: Duration = Duration::from_secs(60);

/// The proof that the new image serves the page, while it is still owed.
pub struct Proof {
    /// The names and ids of the nodes that may run the page.
    allowed: Vec<(String, u8)>,
    owner: Option<String>,
}

impl Proof {
    /// A node that can stand in goes first, and the owner last. The page then moves only once, for the proof.
    pub fn rank(&self, name: &str) -> (bool, bool) {
        (self.allowed.iter().all(|(allowed, _)| allowed != name), self.owner.as_deref() == Some(name))
    }
}

fn allowed_nodes(cluster: &Cluster) -> Vec<(String, u8)> {
    let Some(service) = cluster.services.iter().find(|service| service.name == SERVICE) else { return Vec::new() };
    let allowed = cluster.nodes.iter().filter(|node| service.nodes.is_empty() || service.nodes.contains(&node.id));
    allowed.map(|node| (node.name.as_str().into(), node.id.get())).collect()
}

impl Site {
    pub(super) fn serves_page(&self) -> bool {
        self.record.web_port.is_some_and(|port| (0..ATTEMPTS).any(|_| web::fetch(port).is_ok()))
    }

    /// The cluster has the kit's configuration, in which there is a page. `None` if the page is down anyway.
    pub(super) fn plan_proof(&self, was_served: bool) -> Result<Option<Proof>> {
        let (_, cluster) = Found::in_folder(&self.folder)?.built.context("the kit has no configuration")?;
        let first = &self.names().into_iter().next().context("the kit has no nodes")?;
        // A failover may be under way.
        let is_served = || wait_for("the page", SERVES_WITHIN, || Ok(self.serves_page())).is_ok();
        if !was_served && (self.is_page_stopped()? || !is_served()) {
            say("The page is down, so it cannot test the new image.");
            return Ok(None);
        }
        let Service { owner, tainted, obstacles, .. } = self.page_service(first)?;
        let mut allowed = allowed_nodes(&cluster);
        let is_held =
            |(name, id): &(String, u8)| owner.as_ref() == Some(name) && tainted.contains(id) && !self.is_renewed(name);
        ensure!(
            allowed.len() == 1 || !allowed.iter().any(is_held),
            "the page cannot move until the disks have worked for ten minutes; run `cargo xtask kit update` again then"
        );
        allowed.retain(|(_, id)| !obstacles.iter().any(|it| it.kind == "drained" && it.nodes.contains(id)));
        Ok(Some(Proof { allowed, owner }))
    }

    /// Whether an admin has stopped the page's service.
    pub(super) fn is_page_stopped(&self) -> Result<bool> {
        let services = self.services(self.names().first().context("the kit has no nodes")?)?;
        Ok(services.iter().any(|service| service.name == SERVICE && !service.enabled))
    }

    fn is_renewed(&self, name: &str) -> bool {
        self.manifest.nodes.iter().any(|node| node.name == name && self.is_current(node))
    }

    /// Lets a node with the new image serve the page. False if none of them may run it.
    pub(super) fn prove(&self, proof: &Proof) -> Result<bool> {
        let renewed: Vec<_> = proof.allowed.iter().filter(|(name, _)| self.is_renewed(name)).collect();
        let Some(first) = renewed.first() else { return Ok(false) };
        let owner = self.page_service(&first.0)?.owner;
        let (name, id) = renewed.iter().find(|(name, _)| owner.as_ref() == Some(name)).unwrap_or(first);
        let Err(error) = self.serve_from(name, *id) else { return Ok(true) };
        if let Some(owner) = owner.filter(|owner| owner != name)
            && !self.serves_page()
            && let Err(error) = self.move_page(&owner)
        {
            say(format_args!("The page has not returned to {owner}: {error:#}"));
        }
        Err(anyhow!(
            "{name} has the new image, but does not serve the page: {error:#}\n\
             The update stops here. See `cargo xtask kit console {name} 'quorate events'`.\n\
             Correct the kit, and run `cargo xtask kit` and `cargo xtask kit update` again."
        ))
    }

    fn serve_from(&self, name: &str, id: u8) -> Result<()> {
        let is_owner = || Ok::<_, anyhow::Error>(self.page_service(name)?.owner.as_deref() == Some(name));
        if !is_owner()? {
            say(format_args!("Moving the page to {name}, to try the new image."));
            // A node that has just mounted may still be listed as unable. If that lasts, the move says why.
            let is_able = || Ok(self.page_service(name)?.obstacles.iter().all(|it| !it.nodes.contains(&id)));
            let _ = wait_for(&format!("{name} to be ready for the page"), READY_WITHIN, is_able);
            self.move_page(name)?;
        }
        wait_for("the page", SERVES_WITHIN, || Ok(self.serves_page()))?;
        ensure!(is_owner()?, "the service has moved to another node");
        Ok(())
    }

    fn move_page(&self, to: &str) -> Result<()> {
        self.run(to, &format!("quorate service move --yes {SERVICE} {}", quote(to))).map(drop)
    }

    fn page_service(&self, node: &str) -> Result<Service> {
        let found = self.services(node)?.into_iter().find(|service| service.name == SERVICE);
        found.with_context(|| format!("{node} has no service {SERVICE}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kit::source;

    #[test]
    fn a_node_that_can_stand_in_is_renewed_first() {
        let (text, any) = source::tests::five();
        let limited = text.replace("name = \"web\"", "name = \"web\"\nnodes = [\"node1\", \"node4\"]");
        for (cluster, first) in [(any, "node2"), (source::complete(&limited, None).unwrap().1, "node4")] {
            let proof = Proof { allowed: allowed_nodes(&cluster), owner: Some("node1".into()) };
            let names = cluster.nodes.iter().map(|node| node.name.as_str());
            assert_eq!(names.min_by_key(|name| proof.rank(name)), Some(first));
        }
    }
}
