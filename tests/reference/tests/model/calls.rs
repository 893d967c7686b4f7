//! Tracks client calls, each of which goes through a different node. Several can be in flight for one request ID. The
//! tracker records each call's outcome and whether it was aborted.

use leasehold_state_machine::{
    AbandonAcquire, Acquire, ApplyEffects, Attempt, Batch, CancelAcquire, CancelOutcome, EventKind, FencingToken,
    LEVEL_RESEND_TRACKING, LeaseRequest, LogTime, Operation, Outcome, REQUEST_RETENTION_MS, RequestId,
};

use crate::invariants;
use crate::run::CheckResult;

/// One send of an acquire that was applied.
#[derive(Debug)]
pub struct Call {
    request: RequestId,
    pub attempt: Attempt,
    /// Without a dedicated lease, the wait or grant outlives the call.
    has_dedicated_lease: bool,
    applied_at: LogTime,
    /// The format level when the call was applied.
    level: u32,
    /// The client never receives the response to an aborted call.
    is_aborted: bool,
    pub is_queued: bool,
    /// The tokens reported to this call.
    pub granted_tokens: Vec<FencingToken>,
}

#[derive(Default)]
pub struct CallTracker {
    calls: Vec<Call>,
    /// One item per command in the next entry. If the command cancels an aborted call, the item is the time at which
    /// that call was applied; otherwise it is `None`.
    aborted_call_times: Vec<Option<LogTime>>,
}

impl CallTracker {
    pub fn record_client_command(&mut self) {
        self.aborted_call_times.push(None);
    }

    /// Aborts a call whose node would then abandon its wait or grant, and returns the command that the node sends.
    /// `nth_last` selects among those calls, where 0 is the most recent.
    pub fn abort_call(&mut self, nth_last: usize) -> Option<Operation> {
        let is_candidate = |index: &usize| self.is_abandonable(*index);
        let index = (0..self.calls.len()).rev().filter(is_candidate).nth(nth_last)?;
        let call = &mut self.calls[index];
        call.is_aborted = true;
        if let Some(last) = self.aborted_call_times.last_mut() {
            *last = Some(call.applied_at);
        }
        let Call { request, attempt, level, .. } = *call;
        Some(if level >= LEVEL_RESEND_TRACKING {
            Operation::AbandonAcquire(AbandonAcquire { request, attempt })
        } else {
            Operation::CancelAcquire(CancelAcquire { request, attempt, unless_renewed: true })
        })
    }

    fn is_abandonable(&self, index: usize) -> bool {
        let call = &self.calls[index];
        let has_wait_or_grant =
            call.has_dedicated_lease && !call.is_aborted && (call.is_queued || !call.granted_tokens.is_empty());
        // Below this level, nodes abandon only waits, because another call may have reported a grant.
        has_wait_or_grant && (call.level >= LEVEL_RESEND_TRACKING || (call.is_queued && call.granted_tokens.is_empty()))
    }

    /// Iterates over a request's calls that have not been aborted.
    pub fn live_calls(&self, request: RequestId) -> impl Iterator<Item = &Call> {
        self.calls.iter().filter(move |call| call.request == request && !call.is_aborted)
    }

    /// Records the outcomes and grants of an applied entry. `record_coverage` receives the outcomes of cancels sent by
    /// nodes.
    pub fn record_effects(
        &mut self,
        batch: &Batch,
        effects: &ApplyEffects,
        now: LogTime,
        level: u32,
        mut record_coverage: impl FnMut(String),
    ) -> CheckResult {
        let aborted_call_times = std::mem::take(&mut self.aborted_call_times);
        // A call always ends before its request ID can expire and be reused.
        let is_retained = |applied_at: LogTime| now <= applied_at.plus_ms(REQUEST_RETENTION_MS);
        self.calls.retain(|call| is_retained(call.applied_at));
        for (index, (command, outcome)) in batch.commands.iter().zip(&effects.outcomes).enumerate() {
            let is_node_cancel = aborted_call_times.get(index).copied().flatten().is_some_and(is_retained);
            match (&command.operation, outcome) {
                (Operation::Acquire(acquire), outcome) => self.record_acquire(acquire, now, level, outcome),
                (operation, Outcome::Cancelled(cancelled)) if is_node_cancel => {
                    record_coverage(format!("broken call {}", cancel_label(cancelled)));
                    invariants::check_abandon_isolation(self, operation, cancelled, effects)?;
                }
                // The client canceled the grant itself, so it no longer relies on it.
                (Operation::CancelAcquire(cancel), Outcome::Cancelled(CancelOutcome::GrantReleased)) => {
                    let request_calls = self.calls.iter_mut().filter(|call| call.request == cancel.request);
                    request_calls.for_each(|call| call.granted_tokens.clear());
                }
                _ => {}
            }
        }
        for event in &effects.events {
            let EventKind::Granted { request, attempt, grant: granted, .. } = &event.kind else { continue };
            let is_recipient =
                |call: &&mut Call| call.is_queued && (call.request, call.attempt) == (*request, *attempt);
            for call in self.calls.iter_mut().filter(is_recipient) {
                call.granted_tokens = granted.grants.iter().map(|grant| grant.token).collect();
            }
        }
        Ok(())
    }

    fn record_acquire(&mut self, acquire: &Acquire, applied_at: LogTime, level: u32, outcome: &Outcome) {
        let granted_tokens = match outcome {
            Outcome::Granted(granted) => granted.grants.iter().map(|grant| grant.token).collect(),
            _ => Vec::new(),
        };
        self.calls.push(Call {
            request: acquire.request,
            attempt: acquire.attempt,
            has_dedicated_lease: matches!(acquire.lease, LeaseRequest::Dedicated { .. }),
            applied_at,
            level,
            is_aborted: false,
            is_queued: matches!(outcome, Outcome::Queued(_)),
            granted_tokens,
        });
    }
}

fn cancel_label(cancelled: &CancelOutcome) -> &'static str {
    match cancelled {
        CancelOutcome::LeftQueue => "LeftQueue",
        CancelOutcome::GrantReleased => "GrantReleased",
        CancelOutcome::Kept { .. } => "Kept",
        CancelOutcome::Superseded => "Superseded",
        CancelOutcome::NotFound => "NotFound",
    }
}
