//! Filters that select the events of a watch.

use std::collections::BTreeSet;

use leasehold_proto::v1;
use leasehold_state_machine::{Event, EventKind, LeaseId};

use crate::convert;

/// Selects the events that a watch receives.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct WatchFilter {
    /// Ignored for a session target, because the session determines the namespace.
    pub(crate) namespace: String,
    pub(crate) target: WatchTarget,
}

/// The locks or the session that a [`WatchFilter`] selects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum WatchTarget {
    /// A single lock.
    Lock(String),
    /// All locks whose names start with this prefix.
    Prefix(String),
    /// The grants and waits of a session, and its end.
    Session(LeaseId),
    /// All locks and sessions of the namespace.
    Namespace,
    /// Only the ends of grants: of these locks, and of those whose names start with one of these prefixes.
    Releases { locks: BTreeSet<String>, prefixes: BTreeSet<String> },
}

impl WatchFilter {
    /// Appends the watch events for those parts of `event` that match this filter.
    pub(crate) fn push_matching(&self, event: &Event, out: &mut Vec<v1::WatchEvent>) {
        match &self.target {
            WatchTarget::Session(session) if event.kind.lease() != Some(*session) => {}
            WatchTarget::Session(_) => convert::push_watch_events(event, |_| true, out),
            _ if *event.namespace != *self.namespace => {}
            WatchTarget::Namespace => convert::push_watch_events(event, |_| true, out),
            WatchTarget::Lock(name) => {
                if event.kind.any_name_matches(|other| other == name) {
                    convert::push_watch_events(event, |other| other == name, out);
                }
            }
            WatchTarget::Prefix(prefix) => {
                if event.kind.any_name_matches(|name| name.starts_with(prefix)) {
                    convert::push_watch_events(event, |name| name.starts_with(prefix), out);
                }
            }
            WatchTarget::Releases { locks, prefixes } => {
                if let EventKind::GrantEnded { name, .. } = &event.kind
                    && (locks.contains(name) || prefixes.iter().any(|prefix| name.starts_with(prefix)))
                {
                    convert::push_watch_events(event, |_| true, out);
                }
            }
        }
    }
}
