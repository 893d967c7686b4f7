//! Tracks the grants of a session, and routes loss events from its watch to their guards.

use std::collections::BTreeMap;
use std::sync::Arc;

use leasehold_proto::v1::{EventType, LossReason, WatchEvent};
use parking_lot::Mutex;

use crate::hold::held_grants::HeldGrants;
use crate::hold::held_lease::HeldLease;
use crate::ids::Token;
use crate::loss::Loss;

/// The maximum number of entries in `early_losses`. If a grant arrives whose loss may have been evicted, the session is
/// read from the cluster again.
const EARLY_LOSSES_MAX: usize = 4_096;

/// The grants of a session, shared by the session and its watcher task.
#[derive(Debug)]
pub(crate) struct GrantTracker {
    pub(crate) lease: Arc<HeldLease>,
    pub(crate) namespace: String,
    state: Mutex<TrackerState>,
}

#[derive(Debug, Default)]
struct TrackerState {
    live_grants: BTreeMap<Token, Arc<HeldGrants>>,
    /// Grants that this client is converting to another mode, so that their end is not a loss. The value is true if the
    /// grant was reported as ended, but no response has confirmed yet that this conversion ended it.
    pending_conversions: BTreeMap<Token, bool>,
    /// The number of acquires and conversions that are awaiting a response.
    requests_in_flight: usize,
    /// Grants that ended while a request was in flight. The loss event can arrive before the grant itself.
    early_losses: BTreeMap<Token, Loss>,
    /// The highest token evicted from `early_losses`.
    max_evicted_token: Option<Token>,
}

impl GrantTracker {
    pub(crate) fn new(lease: Arc<HeldLease>, namespace: String) -> Self {
        Self { lease, namespace, state: Mutex::default() }
    }

    /// Registers an in-flight request, until the returned guard is dropped.
    pub(crate) fn begin_request(self: &Arc<Self>) -> InFlightRequest {
        self.state.lock().requests_in_flight += 1;
        InFlightRequest { tracker: self.clone(), converting_token: None }
    }

    /// Like `begin_request`, but for a conversion of the grant with this token.
    pub(crate) fn begin_conversion(self: &Arc<Self>, token: Token) -> InFlightRequest {
        let mut state = self.state.lock();
        state.requests_in_flight += 1;
        state.pending_conversions.insert(token, false);
        InFlightRequest { tracker: self.clone(), converting_token: Some(token) }
    }

    /// Starts tracking these grants, and applies any losses that arrived before them.
    pub(crate) fn track(&self, grants: &Arc<HeldGrants>) {
        let mut state = self.state.lock();
        for token in grants.tokens() {
            state.live_grants.insert(token, grants.clone());
        }
        let ended: Vec<_> =
            grants.tokens().filter_map(|token| Some((token, state.early_losses.remove(&token)?))).collect();
        let needs_recheck = grants.tokens().any(|token| state.max_evicted_token >= Some(token));
        drop(state);
        for (token, loss) in ended {
            grants.mark_lost(token, loss);
        }
        if needs_recheck {
            self.lease.recheck_notify.notify_one();
        }
    }

    /// Stops tracking these grants. Returns whether any of them was tracked.
    pub(crate) fn untrack(&self, grants: &HeldGrants) -> bool {
        let mut state = self.state.lock();
        for token in grants.tokens() {
            state.pending_conversions.entry(token).and_modify(|missing| *missing = false);
        }
        grants.tokens().filter(|token| state.live_grants.remove(token).is_some()).count() > 0
    }

    pub(crate) fn live_grants(&self) -> Vec<(Token, Arc<HeldGrants>)> {
        self.state.lock().live_grants.iter().map(|(token, grants)| (*token, grants.clone())).collect()
    }

    pub(crate) fn untrack_all(&self) {
        self.state.lock().live_grants.clear();
    }

    /// Records that a read of the session did not include a grant. If the grant is being converted, that may be the
    /// cause. It is then not marked as lost, and the session is read again after the conversion.
    pub(crate) fn record_missing_grant(&self, token: Token, loss: Loss) {
        if let Some(missing) = self.state.lock().pending_conversions.get_mut(&token) {
            *missing = true;
            return;
        }
        self.record_grant_ended(token, loss);
    }

    pub(crate) fn handle_event(&self, event: &WatchEvent) {
        let reason = event.reason();
        let ended = match event.r#type() {
            EventType::SessionLost => return self.lease.mark_ended(reason),
            EventType::Converted => (Token(event.replaced), Loss::from_reason(LossReason::Converted, "")),
            EventType::Released => (Token(event.token), Loss::from_reason(LossReason::Released, "")),
            EventType::Expired => return self.lease.mark_ended(LossReason::Expired),
            EventType::ForceReleased => (Token(event.token), Loss::from_reason(LossReason::Forced, &event.note)),
            EventType::Lost if reason == LossReason::LeaseClosed => return self.lease.mark_ended(reason),
            EventType::Lost => (Token(event.token), Loss::from_reason(reason, &event.note)),
            EventType::Unspecified
            | EventType::Queued
            | EventType::Granted
            | EventType::WaitEnded
            | EventType::ValueSet
            | EventType::SessionOpened => return,
        };
        self.record_grant_ended(ended.0, ended.1);
    }

    pub(crate) fn record_grant_ended(&self, token: Token, loss: Loss) {
        let mut state = self.state.lock();
        let converted = matches!(loss, Loss::Ended { reason: Some(LossReason::Converted), .. });
        if converted && let Some(missing) = state.pending_conversions.get_mut(&token) {
            *missing = true;
            return;
        }
        if let Some(grants) = state.live_grants.remove(&token) {
            drop(state);
            grants.mark_lost(token, loss);
        } else if state.requests_in_flight > 0 {
            state.early_losses.insert(token, loss);
            // Evict the lowest token. A pending request, however long it has waited, will be granted a newer one.
            if state.early_losses.len() > EARLY_LOSSES_MAX {
                state.max_evicted_token =
                    state.early_losses.pop_first().map(|(token, _)| token).max(state.max_evicted_token);
            }
        }
    }
}

/// Marks an acquire or conversion as in flight until dropped. Meanwhile, the tracker keeps loss events for unknown
/// tokens, because they may belong to the grant that is about to arrive.
#[derive(Debug)]
pub(crate) struct InFlightRequest {
    tracker: Arc<GrantTracker>,
    converting_token: Option<Token>,
}

impl Drop for InFlightRequest {
    fn drop(&mut self) {
        let mut state = self.tracker.state.lock();
        state.requests_in_flight -= 1;
        if self.converting_token.and_then(|token| state.pending_conversions.remove(&token)) == Some(true) {
            self.tracker.lease.recheck_notify.notify_one();
        }
        if state.requests_in_flight == 0 {
            state.early_losses.clear();
            state.max_evicted_token = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::FutureExt as _;

    use super::*;
    use crate::clock::Clock;
    use crate::hold::held_lease::LeaseKind;
    use crate::mode::{GrantInfo, LockMode};

    fn new_tracker() -> (Arc<GrantTracker>, Clock) {
        let clock = Clock::system();
        let minute = Duration::from_secs(60);
        let lease = HeldLease::new(LeaseKind::Session, "ab".into(), minute, clock.now().after(minute));
        (Arc::new(GrantTracker::new(Arc::new(lease), "default".into())), clock)
    }

    fn new_grant(tracker: &GrantTracker, token: u64) -> Arc<HeldGrants> {
        let grant = GrantInfo { name: format!("lock-{token}"), mode: LockMode::Exclusive, token: Token(token) };
        Arc::new(HeldGrants::new(tracker.lease.clone(), vec![grant]))
    }

    fn watch_event(kind: EventType, token: u64) -> WatchEvent {
        WatchEvent { r#type: kind.into(), token, note: "note".into(), ..WatchEvent::default() }
    }

    #[test]
    fn force_release_affects_only_matching_grant() {
        let (tracker, clock) = new_tracker();
        let (one, two) = (new_grant(&tracker, 1), new_grant(&tracker, 2));
        tracker.track(&one);
        tracker.track(&two);
        tracker.handle_event(&watch_event(EventType::ForceReleased, 1));
        assert_eq!(one.loss(&clock), Some(Loss::from_reason(LossReason::Forced, "note")));
        assert!(two.is_held(&clock));
    }

    #[test]
    fn loss_received_before_grant_is_applied_when_tracked() {
        let (tracker, clock) = new_tracker();
        let in_flight = tracker.begin_request();
        tracker.handle_event(&watch_event(EventType::ForceReleased, 1));
        let one = new_grant(&tracker, 1);
        tracker.track(&one);
        drop(in_flight);
        assert!(!one.is_held(&clock));
    }

    #[test]
    fn early_loss_is_discarded_when_no_request_is_in_flight() {
        let (tracker, clock) = new_tracker();
        tracker.handle_event(&watch_event(EventType::ForceReleased, 1));
        let one = new_grant(&tracker, 1);
        tracker.track(&one);
        assert!(one.is_held(&clock));
    }

    #[test]
    fn only_conversion_by_another_client_counts_as_loss() {
        let (tracker, clock) = new_tracker();
        let (one, two) = (new_grant(&tracker, 1), new_grant(&tracker, 2));
        tracker.track(&one);
        tracker.track(&two);
        let _converting = tracker.begin_conversion(Token(1));
        for replaced in [1, 2] {
            tracker.handle_event(&WatchEvent { replaced, ..watch_event(EventType::Converted, replaced + 10) });
        }
        assert!(one.is_held(&clock));
        assert_eq!(two.loss(&clock), Some(Loss::from_reason(LossReason::Converted, "")));
    }

    #[test]
    fn grant_missing_during_conversion_triggers_recheck() {
        let (tracker, clock) = new_tracker();
        let one = new_grant(&tracker, 1);
        tracker.track(&one);
        let forced = || Loss::from_reason(LossReason::Forced, "note");
        let recheck_requested = || tracker.lease.recheck_notify.notified().now_or_never().is_some();
        let converting = tracker.begin_conversion(Token(1));
        tracker.record_missing_grant(Token(1), forced());
        assert!(one.is_held(&clock) && !recheck_requested());
        drop(converting);
        assert!(recheck_requested());
        tracker.record_missing_grant(Token(1), forced());
        assert_eq!(one.loss(&clock), Some(forced()));
    }

    /// Either another client converted the grant, or this client did and the response was lost.
    #[test]
    fn unclaimed_conversion_triggers_recheck() {
        let (tracker, _) = new_tracker();
        let recheck_requested = || tracker.lease.recheck_notify.notified().now_or_never().is_some();
        for claimed in [true, false] {
            let one = new_grant(&tracker, 1);
            tracker.track(&one);
            let converting = tracker.begin_conversion(Token(1));
            tracker.handle_event(&WatchEvent { replaced: 1, ..watch_event(EventType::Converted, 2) });
            if claimed {
                tracker.untrack(&one);
            }
            drop(converting);
            assert_eq!(recheck_requested(), !claimed);
        }
    }

    #[test]
    fn session_loss_marks_all_grants_lost() {
        let (tracker, clock) = new_tracker();
        let (one, two) = (new_grant(&tracker, 1), new_grant(&tracker, 2));
        tracker.track(&one);
        tracker.track(&two);
        let end = WatchEvent { reason: LossReason::LeaseClosed.into(), ..watch_event(EventType::SessionLost, 0) };
        tracker.handle_event(&end);
        let expected = Some(Loss::SessionEnded { reason: Some(LossReason::LeaseClosed) });
        assert_eq!((one.loss(&clock), two.loss(&clock)), (expected.clone(), expected));
        assert!(one.loss_token().is_cancelled());
    }
}
