//! Waits until a quorum disk no longer needs its former signing key.

use std::time::Duration;

use super::area::Area;
use super::find::find;
use super::reader::{Extent, read_one};
use super::survey::{Kind, image};
use crate::admin::wait::Wait;
use crate::api::{Exit, Failure};
use crate::config::Cluster;
use crate::disk::image::resolve_at;
use crate::disk::record::{first_record, verify};
use crate::disk::slot::{Owner, Trust};
use crate::disk::{Expect, Unit};

const READ_WITHIN: Duration = Duration::from_secs(30);
const SIGNED_WITHIN_S: u64 = 600;

/// Returns when the header and all slots have the signature of this configuration.
pub fn await_signatures(cluster: &Cluster) -> Result<Exit, Failure> {
    let (Some(qdisk), Some(expect)) = (&cluster.qdisk, Expect::of(cluster)) else { return Ok(Exit::Ok) };
    let path = find(&qdisk.device, &[], READ_WITHIN).map_err(|why| (why.exit(), why.to_string()))?;
    let mut wait = Wait::new("quorate", SIGNED_WITHIN_S);
    loop {
        let area = read_one(&path, Extent::Whole, READ_WITHIN).map_err(|why| (why.exit(), why.to_string()))?;
        if is_signed(&area, &expect) {
            return Ok(Exit::Ok);
        }
        wait.pause("the quorum disk still has the old signature")?;
    }
}

fn is_signed(area: &Area, expect: &Expect) -> bool {
    let Ok(Kind::Quorate(header)) = Kind::of(area) else { return false };
    let (unverified, trust) = (image(area, &header), Trust::Signed(&expect.key, header.uuid));
    let mut written = expect.nodes.iter().filter(|node| unverified.slots[node.index()].valid().is_some());
    let read = |node| resolve_at(&area.records, Unit::SMALLEST, Owner { cluster: expect.cluster, node }, trust);
    verify(first_record(&area.records), &expect.key).is_ok() && written.all(|node| read(node).valid().is_some())
}
