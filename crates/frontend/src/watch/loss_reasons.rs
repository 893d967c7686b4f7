//! Searches the recent events for the reasons why grants ended. The state records only the most recent loss of each
//! lock (M60).

use std::collections::BTreeMap;

use leasehold_state_machine::{EventKind, FencingToken, LossReason, Revision};
use tokio::sync::Mutex;

use super::EventBus;

/// Maximum number of cached reasons. A larger cache is cleared and refilled from the ring.
const CACHED_REASONS_MAX: usize = 262_144;

/// The loss reasons read from the ring so far, filled on demand. They are cached because many calls look them up at the
/// same time after a leader fails.
#[derive(Debug, Default)]
pub(super) struct LossReasonCache(Mutex<CachedReasons>);

#[derive(Debug, Default)]
struct CachedReasons {
    /// Exclusive start of the range of events that have been read.
    start_revision: Revision,
    /// Inclusive end of the range of events that have been read.
    end_revision: Revision,
    reasons: BTreeMap<FencingToken, LossReason>,
}

/// The loss reasons of grants, based on the entries that this node has applied.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct LossReasons {
    /// One per token, in order. `None` if no loss was found.
    pub(crate) reasons: Vec<Option<LossReason>>,
    /// The lookup covered all losses after this revision.
    pub(crate) complete_after: Revision,
}

impl EventBus {
    pub(crate) async fn loss_reasons(&self, tokens: &[FencingToken]) -> LossReasons {
        let mut cache = self.loss_reason_cache.0.lock().await;
        if cache.reasons.len() > CACHED_REASONS_MAX {
            *cache = CachedReasons::default();
        }
        loop {
            let chunk = match self.events_after(cache.end_revision) {
                Ok(chunk) => chunk,
                Err(gap) => {
                    *cache = CachedReasons {
                        start_revision: gap.oldest_revision,
                        end_revision: gap.oldest_revision,
                        reasons: BTreeMap::new(),
                    };
                    continue;
                }
            };
            let events = chunk.entries.iter().flat_map(|events| events.iter());
            cache.reasons.extend(events.filter_map(|event| match &event.kind {
                EventKind::GrantEnded { token, reason, .. } => Some((*token, *reason)),
                EventKind::Converted { old_token, .. } => Some((*old_token, LossReason::Converted)),
                _ => None,
            }));
            cache.end_revision = chunk.end_revision;
            if !chunk.has_more {
                break;
            }
            tokio::task::yield_now().await;
        }
        let reasons = tokens.iter().map(|token| cache.reasons.get(token).copied()).collect();
        LossReasons { reasons, complete_after: cache.start_revision }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use leasehold_consensus::ApplyObserver as _;
    use leasehold_state_machine::{Batch, EntryId, Event, LeaderStamp, LeaseId, LogTime, Mode, StateMachine};

    use super::super::ring::last_revision_of;
    use super::*;
    use crate::options::FrontendOptions;

    const RELEASED: Option<LossReason> = Some(LossReason::Released);
    const EXPIRED: Option<LossReason> = Some(LossReason::Expired);

    /// A fake node that applies entries in which grants end.
    struct FakeNode {
        event_bus: Arc<EventBus>,
        state: StateMachine,
        index: u64,
    }

    impl FakeNode {
        fn new(watch_events_max: usize) -> Self {
            let options = FrontendOptions { watch_events_max, ..FrontendOptions::default() };
            let event_bus = EventBus::new(&options, leasehold_consensus::clock::Clock::system());
            let state = StateMachine::new();
            event_bus.reset(&state);
            Self { event_bus, state, index: 0 }
        }

        fn end_grants(&mut self, tokens: impl IntoIterator<Item = u64>, reason: Option<LossReason>) {
            self.index += 1;
            let leader = LeaderStamp { term: 1, node: 1 };
            let batch = Batch { time: LogTime(0), stamped_by: leader, commands: Vec::new() };
            self.state.apply(EntryId { index: self.index, leader }, &batch);
            let lost = |(ordinal, token)| Event {
                revision: Revision { index: self.index, ordinal },
                time: LogTime(0),
                namespace: "default".into(),
                kind: EventKind::GrantEnded {
                    name: "lock".into(),
                    token: FencingToken(token),
                    mode: Mode::Shared,
                    lease: LeaseId(1),
                    owner: "o".into(),
                    reason: reason.unwrap(),
                    note: String::new(),
                    reserved_ms: 0,
                    exit_status: None,
                },
            };
            let events = (0..).zip(tokens).map(lost).collect();
            self.event_bus.on_applied(events, &self.state);
        }

        async fn loss_reasons(&self, tokens: &[u64]) -> (Vec<Option<LossReason>>, Revision) {
            let tokens: Vec<_> = tokens.iter().copied().map(FencingToken).collect();
            let LossReasons { reasons, complete_after } = self.event_bus.loss_reasons(&tokens).await;
            (reasons, complete_after)
        }
    }

    #[tokio::test]
    async fn loss_reasons_are_found_across_chunks_and_later_entries() {
        let mut node = FakeNode::new(100_000);
        node.end_grants([1], RELEASED);
        // More events than `EVENTS_PER_READ`.
        node.end_grants(10..3_000, RELEASED);
        node.end_grants([7], EXPIRED);
        let all = Revision::default();
        assert_eq!(node.loss_reasons(&[7, 2_999, 5]).await, (vec![EXPIRED, RELEASED, None], all));
        node.end_grants([5], RELEASED);
        assert_eq!(node.loss_reasons(&[1, 5]).await, (vec![RELEASED, RELEASED], all), "includes later events");
    }

    #[tokio::test]
    async fn evicted_or_skipped_events_advance_complete_after() {
        let mut node = FakeNode::new(10);
        node.end_grants([1], RELEASED);
        node.end_grants(10..30, RELEASED);
        node.end_grants([2], EXPIRED);
        assert_eq!(node.loss_reasons(&[1, 2]).await, (vec![None, EXPIRED], Revision { index: 2, ordinal: 19 }));
        // Install a snapshot. The entries that it skips may have ended other grants.
        node.index = 50;
        node.end_grants([], RELEASED);
        node.state = StateMachine::from_rows(node.state.to_rows()).unwrap();
        node.event_bus.reset(&node.state);
        assert_eq!(node.loss_reasons(&[2]).await, (vec![None], last_revision_of(51)));
    }
}
