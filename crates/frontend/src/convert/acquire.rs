//! Converts the outcomes of acquires, releases, cancels and value updates to protobuf messages.

use leasehold_proto::v1;
use leasehold_proto::v1::acquire_response::Result as AcquireResult;
use leasehold_state_machine::{
    CancelOutcome, Deadlock, DeadlockStep, EndedOutcome, GrantOutcome, GrantedLock, HeldOutcome, ReleaseOutcome,
    SetValueOutcome,
};

use super::lock::{holder, single_slot};
use super::{grant, loss_reason, wire_mode};

fn acquire_response(result: AcquireResult) -> v1::AcquireResponse {
    v1::AcquireResponse { result: Some(result), priority: 0 }
}

pub(crate) fn granted_response(granted: GrantOutcome) -> v1::AcquireResponse {
    acquire_response(AcquireResult::Granted(v1::Granted {
        lease: granted.lease.to_hex(),
        grants: grants(&granted.grants),
        // A client measures the TTL from when it sent the request. If `confirm` is set, the request has waited since
        // then, so no TTL is reported. The client gets one by renewing the lease (M50).
        ttl_ms: if granted.confirm { 0 } else { granted.left_ms },
        confirm: granted.confirm,
        forced: granted.forced,
        min_hold_ms: granted.min_hold_ms,
    }))
}

pub(crate) fn grants(grants: &[GrantedLock]) -> Vec<v1::Grant> {
    let to_message = |GrantedLock { name, mode, token, slots }: &GrantedLock| v1::Grant {
        slot: single_slot(slots),
        slots: slots.clone(),
        ..grant(name.clone(), *mode, *token)
    };
    grants.iter().map(to_message).collect()
}

pub(crate) fn held_response(held: HeldOutcome) -> v1::AcquireResponse {
    let HeldOutcome { name, holders, waiter_count, by_self, delay_left_ms, min_hold_left_ms } = held;
    let holders = holders.into_iter().map(holder).collect();
    let busy = v1::Busy { name, holders, waiters: waiter_count, by_self, delay_left_ms, min_hold_left_ms };
    acquire_response(AcquireResult::Busy(busy))
}

pub(crate) fn ended_response(ended: EndedOutcome) -> v1::AcquireResponse {
    let token = ended.token.map_or(0, |token| token.0);
    acquire_response(AcquireResult::Ended(v1::Ended { reason: loss_reason(Some(ended.reason)).into(), token }))
}

pub(crate) fn wait_ended_response(waiters: u32) -> v1::AcquireResponse {
    acquire_response(AcquireResult::WaitEnded(v1::WaitEnded { waiters }))
}

pub(crate) fn deadlock_response(deadlock: Deadlock) -> v1::AcquireResponse {
    let step = |step: DeadlockStep| {
        let DeadlockStep { lease, actor, owner, name } = step;
        v1::DeadlockStep { session: lease.to_string(), actor, owner, name }
    };
    let Deadlock { cycle, more } = deadlock;
    acquire_response(AcquireResult::Deadlock(v1::Deadlock { cycle: cycle.into_iter().map(step).collect(), more }))
}

pub(crate) fn cancel_response(cancelled: CancelOutcome) -> v1::CancelAcquireResponse {
    let mut response = v1::CancelAcquireResponse::default();
    match cancelled {
        CancelOutcome::LeftQueue => response.left_queue = true,
        CancelOutcome::GrantReleased => response.undid_grant = true,
        CancelOutcome::Kept { token, mode } => {
            response.kept_token = token.0;
            response.kept_mode = wire_mode(mode).mode;
        }
        CancelOutcome::Superseded | CancelOutcome::NotFound => {}
    }
    response
}

/// Builds a release response. Per-lock results are included only if the request had a list of locks.
pub(crate) fn release_response(locks: &[ReleaseOutcome], has_lock_list: bool) -> v1::ReleaseResponse {
    let first_ended = locks.iter().find(|lock| !lock.released && !lock.still_held);
    let to_message = |lock: &ReleaseOutcome| v1::ReleasedLock {
        released: lock.released,
        reason: loss_reason(lock.reason).into(),
        still_held: lock.still_held,
    };
    v1::ReleaseResponse {
        released: locks.iter().all(|lock| lock.released),
        reason: loss_reason(first_ended.and_then(|lock| lock.reason)).into(),
        locks: if has_lock_list { locks.iter().map(to_message).collect() } else { Vec::new() },
    }
}

pub(crate) fn force_release_response(released: ReleaseOutcome) -> v1::ForceReleaseResponse {
    v1::ForceReleaseResponse { released: released.released, reason: loss_reason(released.reason).into() }
}

pub(crate) fn set_value_response(set: SetValueOutcome) -> v1::SetValueResponse {
    match set {
        SetValueOutcome::Set { version } => v1::SetValueResponse { set: true, version, ..Default::default() },
        SetValueOutcome::Conflict { version } => v1::SetValueResponse { version, ..Default::default() },
        SetValueOutcome::NotHeld { reason } => {
            v1::SetValueResponse { not_held: true, reason: loss_reason(reason).into(), ..Default::default() }
        }
    }
}

#[cfg(test)]
mod tests {
    use leasehold_state_machine::{LossReason, Mode};

    use super::super::WireMode;
    use super::*;

    #[test]
    fn multi_lock_release_reports_reason_of_first_ended_grant() {
        let result = |released, reason, still_held| ReleaseOutcome { released, reason, still_held };
        let results = [result(false, None, true), result(false, Some(LossReason::Forced), false)];
        let response = release_response(&results, true);
        assert_eq!((response.released, response.reason()), (false, v1::LossReason::Forced));
        assert!(response.locks[0].still_held && !response.locks[1].still_held);
        let response = release_response(&[result(true, None, false)], false);
        assert!(response.released && response.locks.is_empty());
    }

    #[test]
    fn only_permits_mode_sets_permits_and_limit() {
        let permits = wire_mode(Mode::Permits { permits: 2, limit: 5 });
        assert_eq!(permits, WireMode { mode: v1::Mode::Permits.into(), permits: 2, limit: 5 });
        assert_eq!(wire_mode(Mode::Shared), WireMode { mode: v1::Mode::Shared.into(), permits: 0, limit: 0 });
    }
}
