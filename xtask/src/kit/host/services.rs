//! The services of the running cluster.

use anyhow::{Result, bail};
use serde::Deserialize;

use super::site::Site;

/// A log line may cut into an answer.
const ATTEMPTS: usize = 3;

#[derive(Deserialize)]
struct Services {
    services: Vec<Service>,
}

#[derive(Deserialize)]
pub struct Service {
    pub name: String,
    /// No admin has stopped it.
    pub enabled: bool,
    pub owner: Option<String>,
    /// The nodes that may not give it away yet, after a disk fault.
    pub tainted: Vec<u8>,
    pub obstacles: Vec<Obstacle>,
}

/// A reason why some nodes cannot run a service.
#[derive(Deserialize)]
pub struct Obstacle {
    pub nodes: Vec<u8>,
    pub kind: String,
}

impl Site {
    /// The services, as this node sees them.
    pub(super) fn services(&self, node: &str) -> Result<Vec<Service>> {
        for _ in 0..ATTEMPTS {
            let printed = self.run(node, "quorate service list --json; true")?;
            if let Some(Services { services }) = printed.lines().find_map(|line| serde_json::from_str(line).ok()) {
                return Ok(services);
            }
        }
        bail!("{node} does not list its services; see `status` on its console")
    }
}
