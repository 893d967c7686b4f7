//! Checks the responses that all WebSocket clients receive, against the simulation's true time.
//!
//! A hold is one client's claim on a lock, from queuing to release. Until the TTL in a response has passed, or the
//! client starts to release:
//!
//! - after `held`, no other hold gets the lock;
//! - after `waiting`, no hold that began later gets the lock;
//! - the hold is not lost.
//!
//! Each token belongs to one hold, and is greater than the tokens that were known when that hold began.
//!
//! A loss poll reports `lost` only once the log has ended the grant.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use leasehold_state_machine::{FencingToken, TokenView};
use leasehold_testkit::clock::Moment;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::monitor::Monitor;

/// An event on a WebSocket client. The counts show whether a run covered each case.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum WebSocketEvent {
    /// A grant in response to a hold's second request: the long poll that follows an initial `waiting` response.
    GrantedInFirstLongPoll,
    /// Any other grant.
    Granted,
    /// A confirmed renewal that was a long poll.
    Renewed,
    /// A renewal after a quarter of the TTL, confirmed by the leader. A node may delay it for others (M141).
    RenewedAtLeader,
    /// The same, confirmed by a follower.
    RenewedAtFollower,
    /// A loss poll reported a release.
    PolledRelease,
    /// A loss poll reported any other end.
    PolledLoss,
    /// A hold was left to expire.
    Abandoned,
    /// A client dropped its connection.
    Cut,
}

/// What a client may assume about one hold.
#[derive(Debug)]
struct HoldGuarantee {
    lock: String,
    began_at: Moment,
    /// The start of the hold's current uninterrupted time in the queue.
    queued_since: Moment,
    /// The fencing token, and when the client first received it.
    grant: Option<(u64, Moment)>,
    guaranteed_until: Moment,
    is_releasing: bool,
}

#[derive(Default)]
struct TrackedHolds {
    by_id: BTreeMap<String, HoldGuarantee>,
    event_counts: BTreeMap<WebSocketEvent, u64>,
}

#[derive(Clone)]
pub(crate) struct HoldChecker {
    monitor: Monitor,
    holds: Arc<Mutex<TrackedHolds>>,
}

impl HoldChecker {
    pub(crate) fn new(monitor: Monitor) -> Self {
        Self { monitor, holds: Arc::default() }
    }

    pub(crate) fn event_counts(&self) -> BTreeMap<WebSocketEvent, u64> {
        self.holds.lock().event_counts.clone()
    }

    pub(super) fn record_event(&self, event: WebSocketEvent) {
        *self.holds.lock().event_counts.entry(event).or_default() += 1;
    }

    pub(super) fn trace(&self, message: fmt::Arguments<'_>) {
        self.monitor.log(format_args!("websocket: {message}"));
    }

    pub(super) fn record_started(&self, id: &str, lock: &str) {
        let (lock, now) = (lock.to_owned(), Moment::now());
        let (grant, guaranteed_until, is_releasing) = (None, Moment(0), false);
        let hold = HoldGuarantee { lock, began_at: now, queued_since: now, grant, guaranteed_until, is_releasing };
        self.holds.lock().by_id.insert(id.to_owned(), hold);
    }

    pub(super) fn record_waiting(&self, id: &str, until: Moment) {
        self.update_hold(id, |hold, now| {
            if hold.grant.is_some() {
                return Some("a granted hold is waiting again");
            }
            if now >= hold.guaranteed_until {
                hold.queued_since = now;
            }
            hold.guaranteed_until = hold.guaranteed_until.max(until);
            None
        });
    }

    pub(super) fn record_held(&self, id: &str, token: u64, until: Moment) {
        self.update_hold(id, |hold, now| {
            // The TTL of a queue position does not carry over to the grant.
            hold.guaranteed_until = if hold.grant.is_some() { hold.guaranteed_until.max(until) } else { until };
            (hold.grant.get_or_insert((token, now)).0 != token).then_some("the token of a hold changed")
        });
        let holds = self.holds.lock();
        let hold = &holds.by_id[id];
        for (other_id, other) in holds.by_id.iter().filter(|(key, other)| other.lock == hold.lock && *key != id) {
            if let Some(problem) = find_conflict(other, hold).or_else(|| find_conflict(hold, other)) {
                self.record_violation(format_args!("{problem}: {id} {hold:?} and {other_id} {other:?}"));
            }
        }
    }

    pub(super) fn record_lost(&self, id: &str, reason: &str) {
        self.update_hold(id, |hold, now| {
            let is_early = now < hold.guaranteed_until || (reason == "released" && !hold.is_releasing);
            is_early.then_some("a hold was lost before the promised time")
        });
    }

    /// Returns whether a node is running, and has the hold's grant in its state.
    pub(super) fn node_has_grant(&self, node: u64, id: &str) -> bool {
        let holds = self.holds.lock();
        let HoldGuarantee { lock, grant, .. } = &holds.by_id[id];
        self.monitor.node(node).zip(*grant).is_some_and(|(node, (token, _))| {
            matches!(node.state().check_token("default", lock, FencingToken(token)), TokenView::Current { .. })
        })
    }

    pub(super) fn record_polled_loss(&self, id: &str, node: u64, response: &Value) {
        let (Some("lost"), Some(reason)) = (response["state"].as_str(), response["reason"].as_str()) else {
            return self.record_violation(format_args!("the loss poll of {id} returned {response}"));
        };
        self.record_lost(id, reason);
        self.record_event(if reason == "released" {
            WebSocketEvent::PolledRelease
        } else {
            WebSocketEvent::PolledLoss
        });
        let newest = Some(self.monitor.highest_applied_index());
        let mut nodes = self.monitor.leaders().into_iter().chain([node]);
        if nodes.any(|node| self.monitor.applied_index(node) == newest && self.node_has_grant(node, id)) {
            self.record_violation(format_args!(
                "node {node} reported {response} to the loss poll of {id}, which is held"
            ));
        }
    }

    pub(super) fn record_unreported_end(&self, id: &str, node: u64) {
        self.record_violation(format_args!("node {node} applied the end of {id}, but left its loss poll open"));
    }

    pub(super) fn record_routine_renewal(&self, node: u64) {
        let is_leader = self.monitor.leaders().contains(&node);
        self.record_event(if is_leader { WebSocketEvent::RenewedAtLeader } else { WebSocketEvent::RenewedAtFollower });
    }

    /// Call this before the first release request is sent.
    pub(super) fn record_releasing(&self, id: &str) {
        self.update_hold(id, |hold, now| {
            (hold.guaranteed_until, hold.is_releasing) = (hold.guaranteed_until.min(now), true);
            None
        });
    }

    pub(super) fn record_rejection(&self, request: &Value, error: &Value) {
        self.record_violation(format_args!("a valid request was rejected: {request}: {error}"));
    }

    /// Applies `change` to a hold, and records a violation if it returns a problem.
    fn update_hold(&self, id: &str, change: impl FnOnce(&mut HoldGuarantee, Moment) -> Option<&'static str>) {
        let mut holds = self.holds.lock();
        let hold = holds.by_id.get_mut(id).expect("the hold has started");
        if let Some(problem) = change(hold, Moment::now()) {
            self.record_violation(format_args!("{problem}: {id} {hold:?}"));
        }
    }

    fn record_violation(&self, problem: fmt::Arguments<'_>) {
        self.monitor.record_violation(format!("C16 (Hold keeps its promises): on the WebSocket, {problem}"));
    }
}

/// Describes how the grant of `second` violates the guarantee of `first`, if it does. Both must be holds of the same
/// lock.
fn find_conflict(first: &HoldGuarantee, second: &HoldGuarantee) -> Option<&'static str> {
    let (token, granted) = second.grant?;
    let is_guaranteed = granted < first.guaranteed_until;
    match first.grant {
        None => (is_guaranteed && first.queued_since < second.began_at).then_some("a hold overtook a queued one"),
        Some((other, _)) if other == token => Some("two holds have the same token"),
        Some((other, _)) if other < token => is_guaranteed.then_some("two holds have the lock at once"),
        Some((_, received)) => (received < second.began_at).then_some("a later hold has a smaller token"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_guarantee(began_at: u64, grant: Option<(u64, u64)>, until: u64) -> HoldGuarantee {
        let (began_at, grant) = (Moment(began_at), grant.map(|(token, at)| (token, Moment(at))));
        HoldGuarantee {
            lock: "a".to_owned(),
            began_at,
            queued_since: began_at,
            grant,
            guaranteed_until: Moment(until),
            is_releasing: false,
        }
    }

    #[test]
    fn each_kind_of_conflict_is_detected() {
        let second = sample_guarantee(20, Some((5, 30)), 90);
        for (first, problem) in [
            (sample_guarantee(10, Some((4, 11)), 30), None),
            (sample_guarantee(10, Some((4, 11)), 31), Some("two holds have the lock at once")),
            (sample_guarantee(10, Some((5, 11)), 12), Some("two holds have the same token")),
            (sample_guarantee(10, Some((6, 11)), 12), Some("a later hold has a smaller token")),
            (sample_guarantee(10, None, 30), None),
            (sample_guarantee(21, None, 99), None),
            (sample_guarantee(10, None, 31), Some("a hold overtook a queued one")),
        ] {
            assert_eq!(find_conflict(&first, &second), problem, "{first:?}");
        }
    }
}
