//! Decides when one hook is told the health. It has no I/O and no clock.

use crate::health::{Severity, Subjects, Trouble};

/// A hook that has failed to take the health is tried again after this time. Pagers fail when networks do.
const RETRY_MS: u64 = 30_000;
/// An all-clear waits for at most this time while a reason is pending. The restart of a service hides the faults of its
/// standbys for a moment, and they then have their brief grace time anew.
const RELAPSE_MS: u64 = 10_000;

/// The health that a hook is to be told.
#[derive(Debug, PartialEq, Eq)]
pub struct Page {
    /// The reasons for bad health; none for an all-clear.
    pub subjects: Subjects,
    /// The hook runs only if an earlier agent has left a page open.
    pub is_only_for_open_page: bool,
}

/// Remembers the health that one hook knows.
pub struct Pager {
    /// A hook that fails at each all-clear would page about that without end.
    own_failure: Subjects,
    /// The reasons of the last page; `None` if the hook may not have got that page.
    told: Option<Subjects>,
    /// This agent has not sent the hook a page yet.
    is_new: bool,
    /// No page is sent before this time.
    retry_ms: u64,
    /// The last time at which a reason counted, or a critical one was pending.
    troubled_ms: u64,
}

impl Pager {
    /// For the hook at this position in the configuration, from 0.
    pub fn new(hook: usize) -> Pager {
        let mut own_failure = Subjects::NONE;
        own_failure.insert(Trouble::HookFailed.after(0).of(hook));
        Pager { own_failure, told: Some(Subjects::NONE), is_new: true, retry_ms: 0, troubled_ms: 0 }
    }

    /// The page that has to be sent now.
    ///
    /// `lasting` has the reasons that have outlasted their grace times, and `gravest` includes those that have not.
    /// `is_system_up`: the local file systems are mounted, so an open page of an earlier agent can be found.
    pub fn due(&mut self, now_ms: u64, lasting: &Subjects, gravest: Severity, is_system_up: bool) -> Option<Page> {
        let subjects = lasting.without(&self.own_failure);
        if subjects != Subjects::NONE || gravest == Severity::Critical {
            self.troubled_ms = now_ms;
        }
        let is_news = self.told != Some(subjects);
        let may_owe_an_all_clear = self.is_new && is_system_up;
        if now_ms < self.retry_ms || !(is_news || may_owe_an_all_clear) {
            return None;
        }
        // An all-clear would be premature. In a new agent, even a fault that has paged before is pending again.
        let may_relapse = self.is_new || now_ms < self.troubled_ms + RELAPSE_MS;
        let least = if may_relapse { Severity::Degraded } else { Severity::Critical };
        if subjects == Subjects::NONE && gravest >= least {
            return None;
        }
        self.told = Some(subjects);
        self.is_new = false;
        Some(Page { subjects, is_only_for_open_page: !is_news })
    }

    /// The hook has missed the last page, or was told something else since. It gets the health again at once.
    pub fn repeat(&mut self) {
        self.told = None;
        self.retry_ms = 0;
    }

    /// The hook has failed at the last page.
    pub fn failed(&mut self, now_ms: u64) {
        self.told = None;
        self.retry_ms = now_ms + RETRY_MS;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::health::Severity::{Critical, Degraded, Notice};

    fn about(trouble: Trouble, index: usize) -> Subjects {
        let mut subjects = Subjects::NONE;
        subjects.insert(trouble.after(0).of(index));
        subjects
    }

    #[test]
    fn each_change_is_told_once_and_no_all_clear_is_premature() {
        let (none, offline) = (Subjects::NONE, about(Trouble::NodeOffline, 1));
        let (own, other) = (about(Trouble::HookFailed, 0), about(Trouble::HookFailed, 1));
        let page = |subjects| Some(Page { subjects, is_only_for_open_page: false });
        let mut pager = Pager::new(0);
        assert_eq!(pager.due(0, &none, Notice, false), None, "the record of an open page is not mounted yet");
        for (now_s, lasting, gravest, expected) in [
            (0, none, Degraded, None),
            (0, none, Notice, Some(Page { subjects: none, is_only_for_open_page: true })),
            (0, none, Notice, None),
            (1, offline, Degraded, page(offline)),
            (2, offline, Critical, None),
            (20, none, Critical, None),
            (29, none, Degraded, None),
            (30, none, Degraded, page(none)),
            (31, own, Degraded, None),
            (32, other, Degraded, page(other)),
            (33, none, Notice, page(none)),
        ] {
            assert_eq!(pager.due(now_s * 1000, &lasting, gravest, true), expected, "at {now_s} s");
        }
    }

    #[test]
    fn a_page_that_may_not_have_arrived_is_sent_again() {
        let offline = about(Trouble::NodeOffline, 1);
        let mut pager = Pager::new(0);
        assert!(pager.due(0, &offline, Degraded, true).is_some());
        pager.failed(10);
        assert!(pager.due(RETRY_MS + 9, &offline, Degraded, true).is_none());
        assert!(pager.due(RETRY_MS + 10, &offline, Degraded, true).is_some());
        pager.repeat();
        assert!(pager.due(RETRY_MS + 10, &offline, Degraded, true).is_some());
    }
}
