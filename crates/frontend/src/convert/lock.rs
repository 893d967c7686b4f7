//! Converts views of locks and fencing tokens to protobuf messages.

use leasehold_proto::v1;
use leasehold_state_machine::{
    GrantView, HolderView, LockView, ReservationView, SemaphoreView, StateMachine, TokenView, WaiterView,
};
use prost::Message;

use super::{WireMode, loss, loss_reason, saturating_u32, wire_mode};

/// Encoded size at which the holder list and the waiter list of a lock are each truncated. `holder_count` and
/// `waiter_count` still report the totals.
const LIST_BYTES_MAX: usize = 512 * 1024;

/// Converts `views` until their encoded size reaches `LIST_BYTES_MAX`.
fn convert_within_limit<V, M: Message>(views: Vec<V>, convert: impl Fn(V) -> M) -> Vec<M> {
    let mut bytes = 0;
    let fits = |message: &M| {
        let before = bytes;
        bytes += message.encoded_len();
        before < LIST_BYTES_MAX
    };
    views.into_iter().map(convert).take_while(fits).collect()
}

/// Returns the view of a lock that has no holders, waiters or recorded loss.
pub(crate) fn free_lock_view(namespace: String, name: String) -> LockView {
    LockView { namespace, name, ..LockView::default() }
}

/// Converts a view that was just taken from `state`.
pub(crate) fn lock_info(state: &StateMachine, view: LockView, revision: u64) -> v1::LockInfo {
    v1::LockInfo {
        namespace: view.namespace,
        name: view.name,
        holder_count: saturating_u32(view.holder_count),
        holders: convert_within_limit(view.holders, |view| current_holder(state, view)),
        waiters: convert_within_limit(view.waiters, waiter),
        waiter_count: saturating_u32(view.waiter_count),
        last_lost: loss_reason(view.last_lost.as_ref().map(|lost| lost.reason)).into(),
        last_lost_token: view.last_lost.as_ref().map_or(0, |lost| lost.token.0),
        revision,
        delay_left_ms: view.delay_left_ms,
        loss: view.last_lost.map(loss),
        reservations: convert_within_limit(view.reservations, reservation),
        semaphore: view.semaphore.map(|SemaphoreView { limit, used_permits, draining_slots }| v1::SemaphoreInfo {
            limit: limit.slot_count,
            excluded: limit.excluded.into_iter().collect(),
            used_permits,
            draining_slots,
        }),
    }
}

/// Returns the slot of a grant of one permit.
pub(super) fn single_slot(slots: &[u32]) -> Option<u32> {
    if let [slot] = slots { Some(*slot) } else { None }
}

/// Converts a principal's grant, adjusting its times for the `elapsed_ms` since the view was taken.
pub(crate) fn principal_lock(state: &StateMachine, view: GrantView, elapsed_ms: u64) -> v1::PrincipalLock {
    let GrantView { namespace, name, holder: mut grant, waiter_count } = view;
    (grant.held_ms, grant.left_ms) = (grant.held_ms + elapsed_ms, grant.left_ms.saturating_sub(elapsed_ms));
    v1::PrincipalLock {
        namespace,
        name,
        holder: Some(current_holder(state, grant)),
        waiter_count: saturating_u32(waiter_count),
    }
}

/// Converts a holder that `state` still has, and adds what the outcome of an acquire does not carry.
fn current_holder(state: &StateMachine, view: HolderView) -> v1::Holder {
    v1::Holder {
        ttl_ms: state.lease_ttl_ms(view.lease).unwrap_or_default(),
        renewed: state.renewal_count(view.lease) > 0,
        lock_delay_ms: state.lock_delay_ms(view.token).unwrap_or_default(),
        ..holder(view)
    }
}

pub(super) fn holder(view: HolderView) -> v1::Holder {
    let WireMode { mode, permits, limit } = wire_mode(view.mode);
    v1::Holder {
        token: view.token.0,
        owner: view.owner,
        lease: view.lease.to_hex(),
        mode,
        held_ms: view.held_ms,
        left_ms: view.left_ms,
        metadata: view.metadata,
        actor: view.actor,
        version: view.version,
        value: view.value.into(),
        principal: view.principal,
        slot: single_slot(&view.slots),
        slots: view.slots,
        min_hold_ms: view.min_hold_ms,
        permits,
        limit,
        ttl_ms: 0,
        renewed: false,
        lock_delay_ms: 0,
    }
}

fn reservation(view: ReservationView) -> v1::Reservation {
    let ReservationView { token, owner, mode, slots, left_ms } = view;
    let WireMode { mode, permits, limit } = wire_mode(mode);
    v1::Reservation { token: token.0, owner, mode, permits, limit, slot: single_slot(&slots), slots, left_ms }
}

fn waiter(view: WaiterView) -> v1::Waiter {
    let WireMode { mode, permits, limit } = wire_mode(view.mode);
    v1::Waiter {
        position: view.position,
        owner: view.owner,
        mode,
        waited_ms: view.waited_ms,
        left_ms: view.left_ms,
        lease: view.lease.map(|lease| lease.to_string()).unwrap_or_default(),
        actor: view.actor,
        metadata: view.metadata,
        converts: view.converted_token.map_or(0, |token| token.0),
        permits,
        limit,
        priority: view.priority,
        oversized: view.is_oversized,
    }
}

pub(crate) fn check_token_response(view: TokenView, revision: u64) -> v1::CheckTokenResponse {
    let unknown = v1::CheckTokenResponse { revision, ..Default::default() };
    match view {
        TokenView::Current { mode, left_ms } => {
            v1::CheckTokenResponse { current: true, mode: wire_mode(mode).mode, left_ms, ..unknown }
        }
        TokenView::Ended { loss: lost } => v1::CheckTokenResponse { loss: lost.map(loss), ..unknown },
        TokenView::Invalid => unknown,
    }
}

#[cfg(test)]
mod tests {
    use leasehold_state_machine::{FencingToken, LeaseId, Mode};

    use super::*;

    #[test]
    fn holder_list_is_truncated_to_byte_limit() {
        let holder = |token| HolderView {
            token: FencingToken(token),
            owner: "o".repeat(256),
            lease: LeaseId(1),
            mode: Mode::Shared,
            held_ms: 0,
            left_ms: 0,
            metadata: "m".repeat(1024),
            actor: String::new(),
            version: 0,
            value: vec![7; 4096].into(),
            principal: "p".repeat(128),
            slots: Vec::new(),
            min_hold_ms: 0,
        };
        let view = LockView {
            namespace: "default".into(),
            name: "a".into(),
            holders: (1..=1_000).map(holder).collect(),
            holder_count: 5_000,
            ..LockView::default()
        };
        let lock = lock_info(&StateMachine::default(), view, 9);
        assert!(lock.encoded_len() < LIST_BYTES_MAX + 16 * 1024, "{}", lock.encoded_len());
        assert_eq!((lock.holder_count, lock.holders[0].token), (5_000, 1));
    }
}
