//! `quorate cluster evidence`.

use super::session::{Options, Session, Stop};
use crate::admin::prepare::wishes::Wishes;
use crate::api::Client;
use crate::api::report::Keys;

/// Sets `fencing.evidence` in the running cluster. Returns the last words.
pub fn turn(options: Options<'_>, is_on: bool) -> Result<String, Stop> {
    let mut session = Session::open(options, &[], ("", ""))?;
    if session.cluster.fencing.evidence != is_on {
        session.source.edit(&|tables| tables["fencing"]["evidence"] = is_on.into());
    }
    session.converge(Wishes::default());
    session.carry_out()?;
    let wait = format!("waits {} s for queued writes", f64::from(session.cluster.fencing.queued_writes_ms) / 1000.0);
    if !is_on {
        return Ok(format!("fencing.evidence is off. A fence {wait}."));
    }
    let Ok(Keys { disks }) = Client::new(None).report() else { return Ok("fencing.evidence is on.".into()) };
    Ok(match disks.iter().find(|disk| disk.role == "active" && disk.evidence.is_none()) {
        None => format!("fencing.evidence is on. Only a fence without evidence {wait}."),
        Some(disk) => format!(
            "fencing.evidence is on, but each fence still {wait}: {} is neither on LIO with open-iscsi nor on Linux's \
             NVMe target.",
            disk.device
        ),
    })
}
