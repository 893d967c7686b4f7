//! The commands of the caller, its nodes, the leader and the competitor.

use std::num::NonZeroU64;

use leasehold_state_machine::{
    AbandonedHold, Acquire, Command, EndHold, FencingToken, Hold, LeaseRequest, LockCall, LockCallId, LockRequest,
    Mode, Operation, REQUEST_RETENTION_MS, RequestId, Wait,
};

use super::RepeatedLockPlan;
use crate::machine_state::{NAMESPACE, log_time};
use crate::scenario::{LOCK_NAMES, Scenario};
use crate::seeded::SeededBug;

pub(super) const LOCK_NAME: &str = LOCK_NAMES[0];
/// The request that all calls share.
pub(super) const REQUEST: RequestId = RequestId { client: 1, counter: 1 };

/// Calls are numbered from 0, and each has its own node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Message {
    /// `sent_at` is 0 in scenarios where no record is removed.
    Lock {
        call: u8,
        kind: LockKind,
        is_resumed: bool,
        sent_at: u8,
    },
    /// From the node of a call that has ended, or without a call from the leader.
    Abandon {
        call: Option<u8>,
    },
    /// By the request ID, or by a handle with its token.
    Unlock {
        token: Option<u64>,
    },
    CompetitorLock {
        counter: u8,
    },
    CompetitorUnlock {
        counter: u8,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum LockKind {
    Wait,
    Try,
    Refresh { token: u64 },
}

impl Message {
    pub(super) fn to_command(self, scenario: &Scenario, plan: &RepeatedLockPlan) -> Command {
        let has_bug = |bug| scenario.seeded_bug == Some(bug);
        let call_id = |call: u8| {
            LockCallId(NonZeroU64::MIN.saturating_add(if has_bug(SeededBug::SharesCallId) { 0 } else { call.into() }))
        };
        let competitor = |counter: u8| RequestId { client: 2, counter: counter.into() };
        let end_hold = |request, token| Operation::EndHold(EndHold { request, exit_status: None, token });
        let mut not_after = None;
        let operation = match self {
            Self::Lock { call, kind, is_resumed, sent_at } => {
                if scenario.can_request_ids_expire() && !has_bug(SeededBug::OmitsCallDeadline) {
                    not_after = Some(log_time(scenario, sent_at).plus_ms(REQUEST_RETENTION_MS));
                }
                let (wait, token) = match kind {
                    LockKind::Wait => (Wait::For { wait_ms: scenario.steps_to_ms(plan.wait_steps) }, None),
                    LockKind::Try => (Wait::Try, None),
                    LockKind::Refresh { token } => (Wait::Try, Some(FencingToken(token))),
                };
                let is_resumed = is_resumed && !has_bug(SeededBug::OmitsResumedFlag);
                let call = Some(LockCall { id: call_id(call), node: u32::from(call) + 1, is_resumed });
                let acquire = hold_acquire(REQUEST, scenario.steps_to_ms(plan.ttl_steps), wait);
                Operation::Hold(Hold { acquire, token, call })
            }
            Self::Abandon { call } => {
                Operation::AbandonHolds(vec![AbandonedHold { request: REQUEST, call: call.map(call_id) }])
            }
            Self::Unlock { token } => end_hold(REQUEST, token.map(FencingToken)),
            Self::CompetitorLock { counter } => {
                // Neither its wait nor its grant expires within the scenario.
                let duration_ms = scenario.steps_to_ms(scenario.steps_max + 1);
                let acquire = hold_acquire(competitor(counter), duration_ms, Wait::For { wait_ms: duration_ms });
                Operation::Hold(Hold { acquire, token: None, call: None })
            }
            Self::CompetitorUnlock { counter } => end_hold(competitor(counter), None),
        };
        Command { not_after, ..Command::new(operation) }
    }
}

fn hold_acquire(request: RequestId, ttl_ms: u64, wait: Wait) -> Acquire {
    Acquire {
        request,
        // The calls of one request share no counter.
        attempt: 0,
        namespace: NAMESPACE.into(),
        locks: vec![LockRequest { name: LOCK_NAME.into(), mode: Mode::Exclusive }],
        owner: format!("client-{}", request.client),
        lease: LeaseRequest::Hold { ttl_ms },
        wait,
        ..Acquire::default()
    }
}
