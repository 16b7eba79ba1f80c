//! The agents on this machine as [`Machines`].

use std::cell::RefCell;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::agent::SELF_FENCE;
use super::cluster::Cluster;
use super::disk::DataDisk;
use crate::disk_file::DiskFile;
use crate::machines::Machines;

/// A cluster in which a process with its workload stands for a machine.
pub struct Processes<'a> {
    cluster: RefCell<&'a mut Cluster>,
    data: DataDisk,
}

impl<'a> Processes<'a> {
    /// Starts all agents.
    pub fn start(cluster: &'a mut Cluster) -> Result<Self> {
        cluster.ids().into_iter().try_for_each(|id| cluster.agent(id).start())?;
        Ok(Self { data: cluster.data[0].clone(), cluster: RefCell::new(cluster) })
    }
}

impl Machines for Processes<'_> {
    fn ids(&self) -> Vec<u8> {
        self.cluster.borrow().ids()
    }

    fn boot(&self, id: u8) -> Result<()> {
        self.cluster.borrow_mut().agent(id).start()
    }

    fn kill(&self, id: u8) -> Result<()> {
        self.cluster.borrow_mut().agent(id).kill()
    }

    fn pause(&self, id: u8) -> Result<()> {
        self.cluster.borrow_mut().pause(id).map(drop)
    }

    /// The workload of a fenced node goes first and tries a write, so that its agent cannot stop it in time.
    fn resume(&self, id: u8) -> Result<()> {
        let mut cluster = self.cluster.borrow_mut();
        let refused = cluster.agent(id).refused_writes();
        if cluster.agent(id).resume_workload()? && !self.data.registrations()?.nodes().contains(&id) {
            cluster.wait_for("a write by the evicted workload to be refused", |cluster| {
                Ok((cluster.agent(id).refused_writes() > refused).then_some(()))
            })?;
        }
        cluster.agent(id).resume()
    }

    fn boot_if_reset(&self, id: u8) -> Result<()> {
        let Some(status) = self.cluster.borrow_mut().agent(id).ended()? else { return Ok(()) };
        ensure!(status.code() == Some(SELF_FENCE), "node {id} exited with {status}, expected {SELF_FENCE}");
        self.boot(id)
    }

    fn set_link(&self, id: u8, up: bool) -> Result<()> {
        self.cluster.borrow().set_link(id, up);
        Ok(())
    }

    fn split(&self, sets: &[&[u8]]) -> Result<()> {
        let cluster = self.cluster.borrow();
        cluster.heal();
        sets.iter().for_each(|set| cluster.split(set));
        Ok(())
    }

    fn command(&self, id: u8, line: &str, _: Duration) -> Result<String> {
        let reply = self.cluster.borrow_mut().agent(id).socket.command(line)?;
        Ok(reply.with_context(|| format!("node {id} does not respond"))?.1)
    }

    fn report(&self, id: u8, topic: &str, within: Duration) -> Result<Value> {
        Ok(serde_json::from_str(&self.command(id, &format!("{topic} json"), within)?)?)
    }

    fn log_length(&self, id: u8) -> u64 {
        self.cluster.borrow_mut().agent(id).log_text().len() as u64
    }

    fn log_since(&self, id: u8, start: u64) -> Result<String> {
        Ok(self.cluster.borrow_mut().agent(id).log_text().split_off(start as usize))
    }

    fn keys(&self) -> Result<Vec<u64>> {
        Ok(self.data.registrations()?.keys)
    }

    fn holder(&self) -> Result<u64> {
        self.data.registrations()?.holder_key()
    }

    fn data_file(&self) -> &DiskFile {
        &self.data.file
    }
}
