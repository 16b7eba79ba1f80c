//! `quorate cluster evidence`.

use super::session::{Options, Session, Stop};
use crate::admin::prepare::wishes::Wishes;
use crate::api::Client;
use crate::api::report::Keys;

/// Sets `fencing.evidence` in the running cluster. Returns the closing message.
pub fn turn(options: Options<'_>, is_on: bool) -> Result<String, Stop> {
    let mut session = Session::open(options, &[], ("", ""))?;
    if session.cluster.fencing.evidence != is_on {
        session.source.edit(&|tables| tables["fencing"]["evidence"] = is_on.into());
    }
    session.converge(Wishes::default());
    session.carry_out()?;
    let state = format!("fencing.evidence is {}.", if is_on { "on" } else { "off" });
    let Ok(Keys { disks }) = Client::new(None).report() else { return Ok(state) };
    let mut waiting = disks.iter().filter(|disk| disk.role == "active" && disk.queued_writes_ms != Some(0));
    let Some(wait_ms) = waiting.clone().filter_map(|disk| disk.queued_writes_ms).max() else { return Ok(state) };
    let wait = format!("waits {} s for queued writes", f64::from(wait_ms) / 1000.0);
    Ok(match waiting.find(|disk| disk.evidence.is_none()) {
        _ if !is_on => format!("{state} A fence {wait}."),
        None => format!("{state} Only a fence without evidence {wait}."),
        Some(disk) => format!(
            "{state} But {} gives this node no evidence, so a fence still {wait}. Evidence needs LIO with open-iscsi, \
             or Linux's NVMe target.",
            disk.device
        ),
    })
}
