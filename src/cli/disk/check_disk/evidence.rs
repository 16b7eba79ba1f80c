//! One machine's part in the trial of `fencing.evidence`: A logs in as B, and B has to notice that.

use std::path::{Path, PathBuf};

use super::device;
use crate::admin::prepare::disk_tests::LIO_VENDOR;
use crate::admin::run::disk_test::answer::Answer;
use crate::api::{Client, Exit, socket};
use crate::base::PrKey;
use crate::drv::SgDisk;
use crate::drv::disk::iscsi::{self, OwnSession};
use crate::drv::disk::login::{self, Connection};
use crate::drv::disk::wwid;
use crate::drv::os::clock;
use crate::scsi::cdb::FULL_STATUS_BYTES_MAX;
use crate::scsi::sessions::{Attempt, Gap, listed_in};
use crate::ui::input::query::{Goal, SocketQuery};
use crate::ui::messages::Plain;

/// The disk is idle, so a login that takes longer is no evidence to rely on.
const LOGIN_MS: u64 = 20_000;

/// The kind of target, by the disk's directory in sysfs: `lio`, `changed lio` or `other`.
pub fn target_kind(unit: Option<&Path>) -> &'static str {
    match unit.filter(|unit| iscsi::is_lio(unit)) {
        None => "other",
        Some(unit) if wwid::attribute(unit, "device/vendor").as_deref() == Some(LIO_VENDOR) => "lio",
        Some(_) => "changed lio",
    }
}

/// A name for this machine's present connection to the disk, or the reason to leave the trial out.
pub fn connection(unit: Option<&Path>) -> Answer {
    let Some(session) = unit.and_then(OwnSession::of) else { return Answer::Failed("does not use open-iscsi".into()) };
    if session.has_capitals() {
        return Answer::Failed("has capitals in its initiator name; write it in small letters".into());
    }
    if socket::names().iter().any(|name| has_agent(name)) {
        return Answer::Failed("is a running node, whose session must not be interrupted".into());
    }
    let is_other = |other: &PathBuf| other.file_name() != unit.and_then(Path::file_name);
    if session.units().filter(is_other).any(|other| device::is_in_use(&other)) {
        return Answer::Failed("uses another disk of this target, whose session must not be interrupted".into());
    }
    if !wwid::entries(Path::new("/proc")).any(|process| wwid::attribute(&process, "comm").as_deref() == Some("iscsid"))
    {
        return Answer::Failed("runs no iscsid, so it would not log in again".into());
    }
    session.of_connection("local_port").map_or(Answer::Failed("has no connection".into()), Answer::Text)
}

fn has_agent(socket: &str) -> bool {
    !matches!(Client::new(Some(socket)).command(SocketQuery::Reached(Goal::Member)), Err((Exit::NoAgent, _)))
}

/// Logs in as the session that has this key, as a coordinator does after a fence.
pub fn end_session(device: &Path, key: PrKey, timeout_ms: u32) -> Answer {
    end(device, key, timeout_ms).map_or_else(Answer::Failed, |()| Answer::Good)
}

fn end(device: &Path, key: PrKey, timeout_ms: u32) -> Result<(), String> {
    let words = |gap: Gap| Plain(gap).to_string();
    let (room, mut listed) = (&mut [0; FULL_STATUS_BYTES_MAX], None);
    let disk = SgDisk::open(device).map_err(|error| error.to_string())?;
    disk.full_status(room, timeout_ms).map_err(|_| words(Gap::NotListed))?;
    let keep = |session| {
        listed = Some(session);
        Ok(())
    };
    listed_in(room, key, keep).map_err(words)?;
    let session = listed.ok_or(words(Gap::NotListed))?;
    let paths = iscsi::paths_of(device);
    let path = login::path_to(&session, &paths).ok_or(words(Gap::NoPortal))?;
    let connection = Connection::open(path.session).ok_or(words(Gap::Unreachable))?;
    let deadline_ms = clock::boottime_ms() + LOGIN_MS;
    match connection.end(&session, &|| clock::boottime_ms() < deadline_ms) {
        Attempt::Completed(_) => Ok(()),
        Attempt::Failed(status) => Err(words(Gap::Refused(status))),
        Attempt::NoPortal => Err(words(Gap::NoPortal)),
        Attempt::Late | Attempt::NoConnection | Attempt::Broken => Err("the target did not answer the login".into()),
    }
}
