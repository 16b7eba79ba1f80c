//! Messages as one line of text, for logs and the console.

use core::fmt;

use super::{LockspaceOrder, LockspaceReport, LockspacesPage, Message};
use crate::base::{Phase, Proposal, View};

struct ViewText<'a>(&'a View);

impl fmt::Display for ViewText<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let view = self.0;
        write!(f, "{} members [{}] victims [{}]", view.id, view.members, view.victims)?;
        if !view.reregister.is_empty() {
            write!(f, " reregister [{}]", view.reregister)?;
        }
        write!(f, "{} config {}", if view.holds_qdisk { " qdisk" } else { "" }, view.config.version)
    }
}

struct ProposalText<'a>(&'a Proposal);

impl fmt::Display for ProposalText<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        ViewText(&self.0.view).fmt(f)?;
        match &self.0.base {
            Some(base) => write!(f, " on {}", base.id),
            None => f.write_str(" on nothing"),
        }
    }
}

struct LockspaceText<'a>(&'a LockspaceReport);

impl fmt::Display for LockspaceText<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let LockspaceReport { name, generation, leaving, running, stopped, failed } = self.0;
        write!(f, " {name} generation {}", generation.0)?;
        if let Some((change, members)) = running {
            write!(f, " runs {change} [{members}]")?;
        }
        for (what, number) in [("stopped", stopped), ("failed", failed)] {
            if *number > 0 {
                write!(f, " {what} {number}")?;
            }
        }
        f.write_str(if *leaving { " leaving" } else { "" })
    }
}

fn phase(phase: Phase) -> &'static str {
    match phase {
        Phase::Abandoned => "abandoned",
        Phase::Accepted => "accepted",
        Phase::Committed => "committed",
        Phase::Active => "active",
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Message::Heartbeat(beat) => write!(
                f,
                "heartbeat {} echo {} known {} promised {} {} {} stopped {} reachable [{}] score {} \
                 config {} lockspaces {} {}",
                beat.number,
                beat.echo,
                beat.known_incarnation,
                beat.promised,
                if beat.active { "active" } else { "committed" },
                beat.committed,
                beat.acked_view,
                beat.reachable,
                beat.score,
                beat.config,
                beat.lockspaces,
                beat.flags
            ),
            Message::ShortHeartbeat { number, echo } => write!(f, "heartbeat {number} echo {echo}"),
            Message::Alive { pause_ms } => write!(f, "alive, may pause for {pause_ms} ms"),
            Message::Prepare { term } => write!(f, "prepare {term}"),
            Message::Promise { term, accepted: Some(proposal), phase: far, flags } => {
                write!(f, "promise {term} {flags} {} {}", phase(*far), ProposalText(proposal))
            }
            Message::Promise { term, accepted: None, flags, .. } => write!(f, "promise {term} {flags} nothing"),
            Message::Refuse { term, promised } => write!(f, "refuse {term} promised {promised}"),
            Message::Accept { round, proposal } => write!(f, "accept round {round} {}", ProposalText(proposal)),
            Message::Accepted { round, id, flags } => write!(f, "accepted round {round} {id} {flags}"),
            Message::Commit { view, phase: far } => write!(f, "{} {}", phase(*far), ViewText(view)),
            Message::Ack { id, lockspaces } => write!(f, "ack {id} lockspaces {lockspaces}"),
            Message::Registered { id, nonce } => write!(f, "registered {id} nonce {:016x}", nonce.0),
            Message::JoinAnswer { id, nonce } => write!(f, "join-answer {id} nonce {:016x}", nonce.0),
            Message::Abandoned { id } => write!(f, "abandoned {id}"),
            Message::Lockspaces(LockspacesPage { view, version, index, count, lockspaces }) => {
                write!(f, "lockspaces {version} under {view} page {index} of {count}")?;
                lockspaces.iter().flatten().try_for_each(|lockspace| LockspaceText(lockspace).fmt(f))
            }
            Message::LockspaceOrder { change, name, order: LockspaceOrder::Stop } => {
                write!(f, "stop {name} for {change}")
            }
            Message::LockspaceOrder { change, name, order: LockspaceOrder::Start { members, .. } } => {
                write!(f, "start {name} for {change} with [{members}]")
            }
            Message::Greeting { known_incarnation, seen_ms_ago: None } => {
                write!(f, "greeting known {known_incarnation}")
            }
            Message::Greeting { known_incarnation, seen_ms_ago: Some(ms) } => {
                write!(f, "greeting known {known_incarnation}, seen {ms} ms ago")
            }
            Message::ConfigAsk { config, offset } => write!(f, "config-ask {config} from {offset}"),
            Message::ConfigChunk { config, offset, total, .. } => {
                write!(f, "config-piece {config}, {offset} of {total}")
            }
            Message::Services(report) => {
                write!(f, "services {} under {}, plan {}", report.version, report.view, report.plan.number)
            }
            Message::Padded { gets_yours, .. } => write!(f, "padded, gets yours: {gets_yours}"),
            Message::Piece(piece) => write!(f, "piece {} of message {}", piece.index, piece.number),
            Message::About { version, failures } => write!(f, "about: version {version}, failures {failures:08x}"),
            Message::NodeFailure(failure) => write!(f, "failure of {} in {}", failure.node, failure.incarnation),
            Message::Removed { config } => write!(f, "removed by {config}"),
        }
    }
}
