//! An index from events to the watches that they match.
//!
//! It keeps the cost of an event independent of the number of watches on other locks: 4,000 grants took the same time
//! with 10,000 such watches as with none.
//!
//! The watches of a lock are notified in key order, which keeps simulations deterministic.

use std::collections::{BTreeMap, HashMap};
use std::ops::Bound;
use std::sync::Arc;

use leasehold_state_machine::{Event, LeaseId, Revision};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::filter::{WatchFilter, WatchTarget};
use super::ring::previous_revision;

/// Notifies one watch of events.
#[derive(Debug, Default)]
pub(crate) struct WatchSignal {
    /// The first pending event for the watch comes after this revision. Earlier events can be skipped.
    pending_after: Mutex<Option<Revision>>,
    pub(crate) wakeup: Notify,
}

impl WatchSignal {
    /// Signals that a matching event may follow `revision`. If an earlier revision is still pending, it is kept.
    pub(crate) fn notify(&self, revision: Revision) {
        {
            let mut pending = self.pending_after.lock();
            *pending = Some(pending.map_or(revision, |earlier| earlier.min(revision)));
        }
        self.wakeup.notify_one();
    }

    /// Returns the revision to read after, if the watch has been notified since the last call.
    pub(crate) fn take_pending(&self) -> Option<Revision> {
        self.pending_after.lock().take()
    }
}

type Signals = BTreeMap<u64, Arc<WatchSignal>>;

/// Where the watches of a namespace are filed. A watch can be filed under several locks and prefixes.
#[derive(Debug, Default)]
struct NamespaceWatches {
    locks: BTreeMap<Vec<u8>, Signals>,
    prefixes: BTreeMap<Vec<u8>, Signals>,
    /// Watches on all events, including those of sessions.
    everything: Signals,
}

/// All watches of a node, indexed by target.
#[derive(Debug, Default)]
pub(crate) struct WatchIndex {
    namespaces: HashMap<String, NamespaceWatches>,
    sessions: BTreeMap<LeaseId, Signals>,
    last_key: u64,
    count: usize,
}

impl WatchIndex {
    pub(crate) fn len(&self) -> usize {
        self.count
    }

    /// Adds a watch, and returns the key for removing it.
    pub(crate) fn insert(&mut self, filter: &WatchFilter, signal: &Arc<WatchSignal>) -> u64 {
        self.last_key += 1;
        self.count += 1;
        let key = self.last_key;
        self.update_signals(filter, |signals| drop(signals.insert(key, Arc::clone(signal))));
        key
    }

    pub(crate) fn remove(&mut self, filter: &WatchFilter, key: u64) {
        self.count -= 1;
        self.update_signals(filter, |signals| {
            let removed = signals.remove(&key);
            debug_assert!(removed.is_some(), "a watch is removed once");
        });
    }

    /// Calls `update` for each place where a watch with this filter is filed, and drops the places that become empty.
    fn update_signals(&mut self, filter: &WatchFilter, update: impl Fn(&mut Signals)) {
        let namespace = self.namespaces.entry(filter.namespace.clone()).or_default();
        let update_name = |map: &mut _, name: &String| update_entry(map, name.as_bytes().to_vec(), &update);
        match &filter.target {
            WatchTarget::Session(session) => update_entry(&mut self.sessions, *session, &update),
            WatchTarget::Namespace => update(&mut namespace.everything),
            WatchTarget::Lock(name) => update_name(&mut namespace.locks, name),
            WatchTarget::Prefix(prefix) => update_name(&mut namespace.prefixes, prefix),
            WatchTarget::Releases { locks, prefixes } => {
                locks.iter().for_each(|name| update_name(&mut namespace.locks, name));
                prefixes.iter().for_each(|prefix| update_name(&mut namespace.prefixes, prefix));
            }
        }
        if namespace.locks.is_empty() && namespace.prefixes.is_empty() && namespace.everything.is_empty() {
            self.namespaces.remove(&filter.namespace);
        }
    }

    /// Notifies the watches that match `event`.
    pub(crate) fn notify(&self, event: &Event) {
        let before = previous_revision(event.revision);
        let notify = |signals: &Signals| signals.values().for_each(|signal| signal.notify(before));
        event.kind.lease().and_then(|lease| self.sessions.get(&lease)).into_iter().for_each(notify);
        let Some(namespace) = self.namespaces.get(&*event.namespace) else { return };
        notify(&namespace.everything);
        // The closure always returns false, so that every name is visited.
        event.kind.any_name_matches(|name| {
            namespace.locks.get(name.as_bytes()).into_iter().for_each(notify);
            namespace.for_each_prefix_of(name.as_bytes(), notify);
            false
        });
    }

    /// Notifies all watches. Used when the events after `revision` have been evicted from the ring, and the affected
    /// watches can no longer be determined.
    pub(crate) fn notify_all(&self, revision: Revision) {
        let in_namespaces = self.namespaces.values().flat_map(|namespace| {
            namespace.locks.values().chain(namespace.prefixes.values()).chain([&namespace.everything])
        });
        in_namespaces
            .chain(self.sessions.values())
            .flat_map(Signals::values)
            .for_each(|signal| signal.notify(revision));
    }
}

impl NamespaceWatches {
    /// Visits the watched prefixes of `name`, longest first, without a pass over the other prefixes.
    fn for_each_prefix_of(&self, name: &[u8], visit: impl Fn(&Signals)) {
        let mut end = Bound::Included(name);
        while let Some((last, signals)) = self.prefixes.range::<[u8], _>((Bound::Unbounded, end)).next_back() {
            let common = last.iter().zip(name).take_while(|(one, other)| one == other).count();
            end = if common == last.len() {
                visit(signals);
                Bound::Excluded(&name[..common])
            } else {
                // Any longer prefix of `name` would sort after `last`.
                Bound::Included(&name[..common])
            };
        }
    }
}

fn update_entry<K: Ord + Clone>(map: &mut BTreeMap<K, Signals>, target: K, update: impl Fn(&mut Signals)) {
    let signals = map.entry(target.clone()).or_default();
    update(signals);
    if signals.is_empty() {
        map.remove(&target);
    }
}

#[cfg(test)]
mod tests {
    use leasehold_state_machine::{
        EventKind, FencingToken, GrantOutcome, GrantedLock, LogTime, LossReason, Mode, RequestId,
    };

    use super::*;

    fn event(namespace: &str, kind: EventKind) -> Event {
        Event { revision: Revision { index: 7, ordinal: 3 }, time: LogTime(1), namespace: namespace.into(), kind }
    }

    fn sample_events() -> Vec<Event> {
        let lock = |name: &str| GrantedLock {
            name: name.into(),
            mode: Mode::Shared,
            token: FencingToken(4),
            slots: Vec::new(),
        };
        let granted = GrantOutcome {
            lease: LeaseId(1 << 90),
            grants: [lock("a/1"), lock("b")].into(),
            left_ms: 1,
            confirm: false,
            forced: 0,
            min_hold_ms: 0,
        };
        let grant = || EventKind::Granted {
            request: RequestId::default(),
            attempt: 1,
            grant: granted.clone(),
            owner: "me".into(),
        };
        let lost = |name: &str, lease| EventKind::GrantEnded {
            name: name.into(),
            token: FencingToken(4),
            mode: Mode::Exclusive,
            lease: LeaseId(lease),
            owner: "me".into(),
            reason: LossReason::Expired,
            note: String::new(),
            reserved_ms: 0,
            exit_status: None,
        };
        let ended =
            |lease| EventKind::SessionEnded { lease: LeaseId(lease), owner: "me".into(), reason: LossReason::Expired };
        vec![
            event("default", grant()),
            event("other", grant()),
            event("default", lost("a/1", 1 << 90)),
            event("default", lost("a", 5)),
            event("default", ended(1 << 90)),
            event("default", EventKind::SessionOpened { lease: LeaseId(1 << 91), owner: "me".into() }),
        ]
    }

    #[test]
    fn index_notifies_every_watch_whose_filter_matches() {
        let lock = |name: &str| WatchTarget::Lock(name.into());
        let prefix = |name: &str| WatchTarget::Prefix(name.into());
        let session = |id| WatchTarget::Session(LeaseId(id));
        let targets = [
            lock("a/1"),
            lock("a"),
            lock("b"),
            lock("c"),
            prefix(""),
            prefix("a"),
            prefix("a/"),
            prefix("x"),
            session(1 << 90),
            session(1 << 91),
            session(1 << 92),
            WatchTarget::Namespace,
            WatchTarget::Releases { locks: ["a".into(), "c".into()].into(), prefixes: ["a/".into()].into() },
        ];
        for namespace in ["default", "other", "third"] {
            for target in &targets {
                let filter = WatchFilter { namespace: namespace.into(), target: target.clone() };
                for event in sample_events() {
                    let mut index = WatchIndex::default();
                    let signal = Arc::new(WatchSignal::default());
                    let key = index.insert(&filter, &signal);
                    index.notify(&event);
                    let mut delivered = Vec::new();
                    filter.push_matching(&event, &mut delivered);
                    let notified = signal.take_pending();
                    assert!(delivered.is_empty() || notified.is_some(), "{filter:?} misses {event:?}");
                    assert!(notified.is_none_or(|after| after == Revision { index: 7, ordinal: 2 }));
                    index.remove(&filter, key);
                    assert!(index.namespaces.is_empty() && index.sessions.is_empty() && index.len() == 0);
                }
            }
        }
    }

    #[test]
    fn index_notifies_exactly_the_prefixes_of_a_name() {
        let prefixes = ["", "\u{1}", "a", "a.", "a/", "a/0", "a/1", "a/1x", "a/2", "b", "é"];
        let mut index = WatchIndex::default();
        let signals = prefixes.map(|prefix| {
            let signal = Arc::new(WatchSignal::default());
            index.insert(&WatchFilter { namespace: "n".into(), target: WatchTarget::Prefix(prefix.into()) }, &signal);
            (prefix, signal)
        });
        for name in ["a/1", "a/10", "a/3", "a0", "c", "è", "éa"] {
            let (token, lease, value) = (FencingToken(1), LeaseId(1), bytes::Bytes::new());
            index.notify(&event("n", EventKind::ValueSet { name: name.into(), token, lease, version: 1, value }));
            for (prefix, signal) in &signals {
                assert_eq!(signal.take_pending().is_some(), name.starts_with(prefix), "{prefix:?} of {name:?}");
            }
        }
    }

    #[test]
    fn lock_filter_matches_only_that_lock() {
        let filter = WatchFilter { namespace: "default".into(), target: WatchTarget::Lock("b".into()) };
        let mut delivered = Vec::new();
        sample_events().iter().for_each(|event| filter.push_matching(event, &mut delivered));
        assert_eq!(delivered.len(), 1);
        assert_eq!((delivered[0].name.as_str(), delivered[0].r#type()), ("b", leasehold_proto::v1::EventType::Granted));
    }

    #[test]
    fn signal_keeps_earliest_revision() {
        let signal = WatchSignal::default();
        let at = |index| Revision { index, ordinal: 0 };
        signal.notify(at(5));
        signal.notify(at(9));
        assert_eq!(signal.take_pending(), Some(at(5)));
        assert_eq!(signal.take_pending(), None);
    }
}
