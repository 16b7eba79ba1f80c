//! V6: the requests that bind a node. They are derived from the history of its view, not from the flags in that view.
//!
//! A history ends where a quorum has forgotten its views (B4), and that of a service also at a configuration without
//! it. Only a stop passes on to a new service that has a resource of the removed one.

use quorate::base::directives::Verb;
use quorate::base::{NodeId, ServiceId, ViewId};
use quorate::cluster::services::spec::{Role, ServiceSpec};

use super::{Checker, Known};

/// The requests active for one service on one node.
pub(crate) struct Wishes {
    pub stopped: bool,
    pub frozen: bool,
    pub drained: bool,
    /// The resets that were ordered since an operator last started the service.
    pub resets: usize,
}

impl Checker {
    /// A view and the views from which it descends, the newest first.
    pub(crate) fn ancestors(&self, view: ViewId) -> impl Iterator<Item = &Known> {
        let parent = |known: &&Known| self.views.get(&known.parent.filter(|parent| *parent < known.view.id)?);
        std::iter::successors(self.views.get(&view), parent)
    }

    /// The same views with their definitions of a service, for as long as they have one.
    pub(crate) fn history_of(&self, view: ViewId, service: ServiceId) -> impl Iterator<Item = (ViewId, &ServiceSpec)> {
        self.ancestors(view).map_while(move |known| {
            let spec = self.settings_of(known.view.config).services.iter().find(|spec| spec.id == service)?;
            Some((known.view.id, spec))
        })
    }

    /// Does this view or a later one carry out a request with `--force` about the service?
    pub(crate) fn is_forced_since(&self, view: ViewId, service: ServiceId) -> bool {
        let mut amendments = self.views.range(view..).filter_map(|(_, known)| known.amendment);
        amendments.any(|it| it.request.service == service && it.request.force)
    }

    /// Does the service begin, in the history of this view, as the new name of a stopped one?
    fn inherits_a_stop(&self, view: ViewId, service: ServiceId, node: NodeId) -> bool {
        let Some((first, heir)) = self.history_of(view, service).last() else { return false };
        let (known, Some(parent)) = (&self.views[&first], self.ancestors(first).nth(1)) else { return false };
        // A coordinator that has booted with the new configuration does not know the old one.
        if !first.term.node.is_some_and(|by| parent.view.has_member(by, first.term.incarnation)) {
            return false;
        }
        let is_kept = |id| self.settings_of(known.view.config).services.iter().any(|spec| spec.id == id);
        let is_asked_for = |id| known.amendment.is_some_and(|it| it.request.service == id);
        let has = |old: &ServiceSpec, digest| old.resources.iter().any(|resource| resource.digest == digest);
        self.settings_of(parent.view.config).services.iter().any(|old| {
            let is_same = heir.resources.iter().any(|own| own.role != Role::Requirement && has(old, own.digest));
            is_same && !is_kept(old.id) && !is_asked_for(old.id) && self.wishes(parent.view.id, old.id, node).stopped
        })
    }

    pub(crate) fn wishes(&self, view: ViewId, service: ServiceId, node: NodeId) -> Wishes {
        let requests = self.history_of(view, service).filter_map(|(id, _)| Some(self.views[&id].amendment?.request));
        let relevant = requests.filter(|request| match request.service {
            _ if request.verb == Verb::DrainFailed => request.node == Some(node),
            ServiceId::NONE => request.node == Some(node),
            named => named == service,
        });
        let verbs: Vec<Verb> = relevant.map(|request| request.verb).collect();
        let since = |ends: &[Verb], wanted: Verb| {
            verbs.iter().take_while(|verb| !ends.contains(verb)).filter(|verb| **verb == wanted).count()
        };
        let starts = [Verb::Start, Verb::Restart, Verb::Move];
        let was_started = verbs.iter().any(|verb| starts.contains(verb));
        Wishes {
            stopped: since(&starts, Verb::Stop) + since(&starts, Verb::Conflict) > 0
                || (!was_started && self.inherits_a_stop(view, service, node)),
            frozen: since(&[Verb::Thaw], Verb::Freeze) > 0,
            drained: since(&[Verb::Undrain, Verb::DrainFailed], Verb::Drain) > 0,
            resets: since(&starts, Verb::Reset),
        }
    }
}
