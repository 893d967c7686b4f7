//! Calls that wait for an update on a hold: its grant, its loss, or the end of its wait.
//!
//! Several calls may subscribe to the same hold, on this node or on others. All of them are notified.

use std::sync::Arc;

use leasehold_state_machine::{Event, EventKind, GrantOutcome, LeaseId, LogTime, LossReason, RequestId};

use super::registry::{CallRegistry, RegisteredCall};
use crate::error::CallResult;

/// Identifies a hold by its request id while it is queued, and by its lease once it is granted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SubscriptionKey {
    Request(RequestId),
    Lease(LeaseId),
}

/// A change in the state of a hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum HoldUpdate {
    /// The grant and its log time.
    Granted(GrantOutcome, LogTime),
    Lost {
        reason: LossReason,
        /// The reason given for a force-release.
        note: String,
    },
    WaitEnded(LossReason),
    /// This node has been without a leader for longer than an election.
    NoLeader,
    /// This node can no longer track the hold, or its wait was abandoned. The client must repeat its request.
    Unknown,
}

/// The calls on this node that are subscribed to holds.
pub(crate) type HoldSubscribers = CallRegistry<SubscriptionKey, HoldUpdate>;
pub(super) type HoldSubscription = RegisteredCall<SubscriptionKey, HoldUpdate>;

impl HoldSubscribers {
    /// Subscribes to a hold. Earlier updates are not delivered.
    pub(super) fn subscribe(self: &Arc<Self>, key: SubscriptionKey) -> CallResult<HoldSubscription> {
        self.insert(key, |_| Ok(()))
    }

    /// Notifies subscribers of the events of an applied entry.
    pub(crate) fn on_applied(&self, events: &[Event]) {
        self.for_each_event(events, |table, event| match &event.kind {
            EventKind::Granted { request, grant, .. } => {
                table.notify(SubscriptionKey::Request(*request), || HoldUpdate::Granted(grant.clone(), event.time));
            }
            EventKind::WaitEnded { request, reason, .. } => {
                table.notify(SubscriptionKey::Request(*request), || HoldUpdate::WaitEnded(*reason));
            }
            EventKind::WaitAbandoned { request } => {
                table.notify(SubscriptionKey::Request(*request), || HoldUpdate::Unknown);
            }
            EventKind::GrantEnded { lease, reason, note, .. } => {
                let lost = || HoldUpdate::Lost { reason: *reason, note: note.clone() };
                table.notify(SubscriptionKey::Lease(*lease), lost);
            }
            EventKind::Queued { .. }
            | EventKind::Converted { .. }
            | EventKind::ValueSet { .. }
            | EventKind::SessionOpened { .. }
            | EventKind::SessionEnded { .. } => {}
        });
    }
}

impl HoldSubscription {
    pub(super) async fn wait_for_update(&mut self) -> HoldUpdate {
        (&mut self.receiver).await.unwrap_or(HoldUpdate::Unknown)
    }
}

#[cfg(test)]
mod tests {
    use leasehold_state_machine::Revision;

    use super::*;
    use crate::error::CallError;

    fn wait_ended_event(counter: u64) -> Event {
        let request = RequestId { client: 1, counter };
        let (names, owner, lease) = (Vec::new(), "o".into(), None);
        let reason = LossReason::Released;
        let kind = EventKind::WaitEnded { request, attempt: 1, reason, timed_out: false, names, owner, lease };
        Event { revision: Revision { index: 1, ordinal: 0 }, time: LogTime(0), namespace: "n".into(), kind }
    }

    #[tokio::test]
    async fn update_reaches_only_subscribers_of_that_hold() {
        let subscribers = HoldSubscribers::new(3);
        let request = |counter| SubscriptionKey::Request(RequestId { client: 1, counter });
        let mut calls = [request(1), request(1), request(2)].map(|key| subscribers.subscribe(key).unwrap());
        assert!(subscribers.subscribe(request(3)).is_err(), "the limit applies");
        subscribers.on_applied(&[wait_ended_event(1)]);
        assert_eq!(calls[0].wait_for_update().await, HoldUpdate::WaitEnded(LossReason::Released));
        assert_eq!(calls[1].wait_for_update().await, HoldUpdate::WaitEnded(LossReason::Released));
        assert_eq!(subscribers.table.lock().calls.len(), 1);
        subscribers.close(&HoldUpdate::Unknown);
        assert_eq!(calls[2].wait_for_update().await, HoldUpdate::Unknown);
        drop(calls);
        assert!(subscribers.table.lock().calls.is_empty());
        assert!(matches!(subscribers.subscribe(request(1)), Err(CallError::Stopping)));
    }
}
