//! The queued acquires that this node serves. Their waits end when the node applies the corresponding events (M29).
//!
//! # When the leader fails
//!
//! The queue is part of the replicated state, so a waiter keeps its position under the next leader. What its call sees
//! depends on the node that serves it. `acquire.rs` turns each [`WaitEnd`] into a response.
//!
//! - **A new leader is elected in time.** The call stays registered here, and ends when this node applies its grant or
//!   its timeout. If the command had no outcome yet, the node resends it to the new leader under the same request id.
//! - **No leader is known for longer than an election (1 s).** `monitor_contact` in `server/mod.rs` ends the wait with
//!   [`WaitEnd::NoLeader`], and the client gets the error reason `WAIT_ADRIFT`. The request stays queued until its
//!   deadline, so a retry with the same request id, on any node, keeps its position.
//! - **The failed leader served the call.** The connection breaks, and the client retries in the same way.
//!
//! A request without a client-supplied id cannot be retried, so it is canceled instead. In the second case, this node
//! cancels it, but only after `no_leader_timeout` (see `cancel.rs`). In the third, the new leader or the restarted node
//! does (see `orphans.rs`).

use std::sync::Arc;

use leasehold_state_machine::{
    Attempt, EndedOutcome, Event, EventKind, GrantOutcome, LossReason, RequestId, RequestView, StateMachine,
};

use super::registry::{CallRegistry, RegisteredCall, RegistryTable};
use crate::error::{CallError, CallResult};

/// The reason why a wait ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum WaitEnd {
    Granted(GrantOutcome),
    /// The wait's deadline passed.
    TimedOut,
    /// The request was canceled, its session ended, or it was granted and the grant has since been lost.
    RequestEnded(EndedOutcome),
    /// A later attempt of the same request has replaced this one.
    Superseded {
        by_attempt: Attempt,
    },
    /// The node has been without a leader for too long.
    NoLeader,
    /// The node is shutting down.
    Stopping,
}

/// The waiting calls on this node, by request id and attempt. A call registers before it submits its command, so it
/// cannot miss an event.
pub(crate) type WaitRegistry = CallRegistry<(RequestId, Attempt), WaitEnd>;
pub(crate) type RegisteredWait = RegisteredCall<(RequestId, Attempt), WaitEnd>;

impl RegistryTable<(RequestId, Attempt), WaitEnd> {
    /// Returns the attempt of the call that is registered for `request`. There is at most one such call.
    fn attempt_of(&self, request: RequestId) -> Option<Attempt> {
        self.first_key_in((request, 0)..=(request, Attempt::MAX)).map(|(_, attempt)| attempt)
    }

    /// Handles an event for one attempt of a request. An attempt earlier than the registered one is ignored, and a
    /// later one supersedes it.
    fn on_attempt_event(&mut self, request: RequestId, attempt: Attempt, end: impl FnOnce() -> Option<WaitEnd>) {
        let Some(registered_attempt) = self.attempt_of(request) else { return };
        if attempt > registered_attempt {
            self.notify((request, registered_attempt), || WaitEnd::Superseded { by_attempt: attempt });
        } else if attempt == registered_attempt
            && let Some(end) = end()
        {
            self.notify((request, registered_attempt), || end.clone());
        }
    }
}

/// Determines how a wait ended when this node missed the event, because a snapshot skipped it or a response was lost.
///
/// The outcome does not show whether the wait or its session expired, so both are reported as `TimedOut`. If the
/// session expired, the client's next attempt reports that.
pub(super) fn wait_end_from_outcome(ended: EndedOutcome) -> WaitEnd {
    match ended {
        EndedOutcome { reason: LossReason::Expired, token: None } => WaitEnd::TimedOut,
        other => WaitEnd::RequestEnded(other),
    }
}

impl WaitRegistry {
    /// Registers a call, superseding any earlier call for the same request. Fails if that call has a later attempt
    /// (M21).
    pub(crate) fn register(self: &Arc<Self>, request: RequestId, attempt: Attempt) -> CallResult<RegisteredWait> {
        self.insert((request, attempt), |table| {
            match table.attempt_of(request) {
                Some(by_attempt) if by_attempt > attempt => return Err(CallError::Superseded { by_attempt }),
                Some(earlier) => table.notify((request, earlier), || WaitEnd::Superseded { by_attempt: attempt }),
                None => {}
            }
            Ok(())
        })
    }

    /// Ends the waits that are affected by the events of an applied entry.
    pub(crate) fn on_applied(&self, events: &[Event]) {
        self.for_each_event(events, |table, event| match &event.kind {
            EventKind::Granted { request, attempt, grant, owner: _ } => {
                table.on_attempt_event(*request, *attempt, || Some(WaitEnd::Granted(grant.clone())));
            }
            EventKind::Queued { request, attempt, .. } => table.on_attempt_event(*request, *attempt, || None),
            EventKind::WaitEnded { request, attempt, reason, timed_out, .. } => {
                let ended = EndedOutcome { reason: *reason, token: None };
                let end = if *timed_out { WaitEnd::TimedOut } else { WaitEnd::RequestEnded(ended) };
                table.on_attempt_event(*request, *attempt, || Some(end));
            }
            EventKind::GrantEnded { .. }
            | EventKind::Converted { .. }
            | EventKind::ValueSet { .. }
            | EventKind::SessionOpened { .. }
            | EventKind::SessionEnded { .. }
            | EventKind::WaitAbandoned { .. } => {}
        });
    }

    /// Checks every registered call against the state, after a snapshot has skipped events.
    pub(crate) fn resync(&self, state: &StateMachine) {
        let mut table = self.table.lock();
        let requests: Vec<RequestId> = table.calls.keys().map(|((request, _), _)| *request).collect();
        for request in requests {
            match state.request_status(request) {
                // Either the acquire is still in flight, or its call will time out.
                RequestView::Unknown => {}
                RequestView::Waiting { attempt } => table.on_attempt_event(request, attempt, || None),
                RequestView::Granted { attempt, grant } => {
                    table.on_attempt_event(request, attempt, || Some(WaitEnd::Granted(grant)));
                }
                RequestView::Cancelled(_) => {
                    let end = WaitEnd::RequestEnded(EndedOutcome { reason: LossReason::Cancelled, token: None });
                    if let Some(attempt) = table.attempt_of(request) {
                        table.notify((request, attempt), || end.clone());
                    }
                }
                RequestView::Ended { attempt, outcome } => {
                    table.on_attempt_event(request, attempt, || Some(wait_end_from_outcome(outcome)))
                }
            }
        }
    }
}

impl RegisteredWait {
    pub(crate) async fn wait_for_end(&mut self) -> WaitEnd {
        // A sender is only removed from the table to send a message, so the fallback is not expected.
        (&mut self.receiver).await.unwrap_or(WaitEnd::Stopping)
    }
}

#[cfg(test)]
#[path = "waits_tests.rs"]
mod tests;
