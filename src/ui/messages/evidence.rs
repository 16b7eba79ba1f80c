//! How the wait for a fenced node's queued writes ends, in words. They are short, since a node's last failure has them.

use core::fmt::{self, Display, Formatter};

use super::Plain;
use crate::cluster::requests::{NoEvidence, WaitEnd};
use crate::scsi::sessions::Gap;

impl Display for Plain<WaitEnd> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.0 {
            WaitEnd::Evidence => f.write_str("ended on evidence"),
            WaitEnd::TrustedAbort => f.write_str("ended on the trusted abort"),
            WaitEnd::Timer(why) => write!(f, "timer: {}", Plain(why)),
            WaitEnd::OpenLogin => f.write_str("UNPROVEN: the target left a login open"),
        }
    }
}

impl Display for Plain<NoEvidence> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self.0 {
            NoEvidence::Off => "fencing.evidence is off",
            NoEvidence::Target => "this storage gives no evidence",
            NoEvidence::Rebooted => "a node had already rebooted",
            NoEvidence::UnknownWriters => "unknown machines may have written",
            NoEvidence::WasOff => "fencing.evidence was not on yet",
            NoEvidence::NotOwnFence => "the coordinator did not remove the key",
            NoEvidence::Sessions(gap) => return Plain(gap).fmt(f),
        })
    }
}

impl Display for Plain<Gap> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(match self.0 {
            Gap::NotListed => "there is no complete list of sessions",
            Gap::TooManyKeys => "there are too many sessions to list",
            Gap::TooSlow => "the target listed the sessions too late",
            Gap::KeysChanged => "the list of sessions may be outdated",
            Gap::OtherInitiator => "the node does not use open-iscsi",
            Gap::NoPortal => "no session leads to the node's portal",
            Gap::Unreachable => "the coordinator cannot reach the portal",
            Gap::Refused(0) => "the target offers no usable login",
            Gap::Refused(status) => return write!(f, "the target refused the login ({status:04x}h)"),
        })
    }
}

/// The name of an end in JSON, and the reason for a timer.
pub fn in_json(end: WaitEnd) -> (&'static str, Option<Plain<NoEvidence>>) {
    match end {
        WaitEnd::Evidence => ("evidence", None),
        WaitEnd::TrustedAbort => ("abort", None),
        WaitEnd::Timer(why) => ("timer", Some(Plain(why))),
        WaitEnd::OpenLogin => ("open-login", None),
    }
}
