//! Generates the commands of `Lock` calls and of their cleanup, and labels what they do to a hold (M137 to M140).

use std::num::NonZeroU64;

use leasehold_state_machine::{
    Acquire, Batch, EndedOutcome, LockCall, LockCallId, LogTime, LossReason, Operation, Outcome, Rejection, RequestId,
    RequestView, StateMachine, UNSERVED_MS_MAX,
};
use proptest::prelude::*;

use crate::coverage::Coverage;
use crate::steps::{AcquireSpec, HoldTokenSelector, LeaseRequestSpec, ModeSpec, Step};
use crate::strategies::{acquire_strategy, token_strategy};

pub const NODES: std::ops::RangeInclusive<u64> = 1..=2;
/// Long enough for cleanup to shorten a wait or a grant.
pub const LONG_DURATION_MS_MAX: u64 = 3 * UNSERVED_MS_MAX;
/// How many of the latest holds the steps repeat and end.
const ACTIVE_HOLD_COUNT: usize = 3;

fn call_id() -> impl Strategy<Value = LockCallId> {
    prop_oneof![3 => Just(0u64), 1 => 1..3u64].prop_map(|number| LockCallId(NonZeroU64::MIN.saturating_add(number)))
}

pub fn call_strategy() -> impl Strategy<Value = LockCall> {
    (call_id(), NODES, prop::bool::weighted(0.2)).prop_map(|(id, node, is_resumed)| LockCall {
        id,
        node: node as u32,
        is_resumed,
    })
}

pub fn hold_token_strategy() -> impl Strategy<Value = HoldTokenSelector> {
    prop_oneof![Just(HoldTokenSelector::Own), token_strategy().prop_map(HoldTokenSelector::Any)]
}

pub fn abandon_step() -> impl Strategy<Value = Step> {
    prop::collection::vec((0..=ACTIVE_HOLD_COUNT, prop::option::weighted(0.7, call_id())), 0..3)
        .prop_map(Step::AbandonHolds)
}

/// Generates steps for a few holds that compete for two locks.
pub fn lock_call_step() -> impl Strategy<Value = Step> {
    let duration_ms = || 1_000..LONG_DURATION_MS_MAX;
    let acquire = (acquire_strategy(), 0..2usize, duration_ms(), duration_ms(), prop::bool::weighted(0.8)).prop_map(
        |(acquire, name, ttl_ms, wait_ms, is_single_lock)| AcquireSpec {
            locks: if is_single_lock { vec![(name, ModeSpec::Exclusive)] } else { acquire.locks },
            lease: LeaseRequestSpec::Dedicated { ttl_ms },
            wait_ms: Some(wait_ms),
            ..acquire
        },
    );
    let hold = (
        prop::option::weighted(0.7, 0..ACTIVE_HOLD_COUNT),
        acquire,
        prop_oneof![5 => Just(0u32), 1 => 1..4u32],
        prop::option::weighted(0.1, hold_token_strategy()),
        0..16u8,
        prop::option::weighted(0.9, call_strategy()),
    )
        .prop_map(|(nth_last, new_acquire, send_number, token, varied_field, call)| Step::Hold {
            nth_last,
            new_acquire,
            send_number,
            token,
            varied_field,
            call,
        });
    let end = (0..2 * ACTIVE_HOLD_COUNT, prop::option::of(hold_token_strategy()))
        .prop_map(|(nth_last, token)| Step::EndHold { nth_last: Some(nth_last), exit_status: None, token });
    prop_oneof![6 => hold, 3 => abandon_step(), 2 => end]
}

/// The latest holds before an entry.
pub struct HoldsBeforeEntry {
    now: LogTime,
    views: Vec<(RequestId, RequestView)>,
}

impl HoldsBeforeEntry {
    pub fn capture(machine: &StateMachine, holds: &[Acquire]) -> Self {
        let latest = holds.iter().rev().take(2 * ACTIVE_HOLD_COUNT);
        Self {
            now: machine.now(),
            views: latest.map(|hold| (hold.request, machine.request_status(hold.request))).collect(),
        }
    }

    pub fn record_coverage(
        &self,
        machine: &StateMachine,
        batch: &Batch,
        outcomes: &[Outcome],
        coverage: &mut Coverage,
    ) {
        for (id, before) in &self.views {
            let after = machine.request_status(*id);
            let expired = EndedOutcome { reason: LossReason::Expired, token: None };
            if matches!(before, RequestView::Granted { .. })
                && matches!(after, RequestView::Ended { outcome, .. } if outcome == expired)
            {
                coverage.record("lock call: unconfirmed grant expired".into());
            }
            for (command, outcome) in batch.commands.iter().zip(outcomes) {
                let change = Change { id: *id, before, after: &after, elapsed_ms: machine.now().0 - self.now.0 };
                if let Some(label) = change.label(&command.operation, outcome) {
                    coverage.record(format!("lock call: {label}"));
                }
            }
        }
    }
}

/// One hold before and after an entry.
struct Change<'a> {
    id: RequestId,
    before: &'a RequestView,
    after: &'a RequestView,
    elapsed_ms: u64,
}

impl Change<'_> {
    fn label(&self, operation: &Operation, outcome: &Outcome) -> Option<&'static str> {
        let kept_grant = match (self.before, self.after) {
            (RequestView::Granted { grant: old, .. }, RequestView::Granted { grant: new, .. }) => {
                (old.lease == new.lease).then_some((old, new))
            }
            _ => None,
        };
        match (operation, outcome) {
            (Operation::Hold(hold), _) if hold.acquire.request != self.id => None,
            (Operation::Hold(hold), Outcome::Rejected(Rejection::NotHeld { .. })) => match hold.token {
                None => Some("resumed without a record"),
                Some(_) => kept_grant.map(|_| "renewal with another token"),
            },
            (Operation::Hold(hold), Outcome::Granted(_)) if hold.call.is_some() => {
                kept_grant.filter(|(old, _)| old.left_ms == UNSERVED_MS_MAX).map(|_| "confirmed")
            }
            (Operation::EndHold(end), Outcome::Released(released)) if end.request == self.id && end.token.is_some() => {
                match self.after {
                    RequestView::Granted { .. } => Some("release with another token kept a grant"),
                    RequestView::Waiting { .. } => Some("release with a token kept a wait"),
                    _ => released[0].released.then_some("released with its token"),
                }
            }
            (Operation::AbandonHolds(holds), Outcome::Done) => {
                let abandoned = holds.iter().find(|hold| hold.request == self.id)?;
                if matches!(self.after, RequestView::Waiting { .. }) {
                    return Some(if abandoned.call.is_some() {
                        "wait abandoned by a call"
                    } else {
                        "wait abandoned by a node"
                    });
                }
                let (_, new) = kept_grant.filter(|(old, _)| old.left_ms > UNSERVED_MS_MAX + self.elapsed_ms)?;
                Some(match abandoned.call {
                    _ if new.left_ms <= UNSERVED_MS_MAX => "cleanup shortened a grant",
                    Some(_) => "cleanup by a call kept a grant",
                    None => "cleanup by a node kept a grant",
                })
            }
            _ => None,
        }
    }
}
