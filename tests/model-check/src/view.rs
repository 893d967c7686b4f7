//! A view of the state machine through its public read API, which is all that the invariant checks use.

use leasehold_state_machine::{
    HolderView, LeaseId, LossReason, Mode, RequestView, ReservationView, StateMachine, StoredLimit, WaiterView,
};

use super::machine_state::NAMESPACE;
use super::message::{RequestKey, request_id, request_key, session_id};
use super::modes::{effective_mode, is_compatible};
use super::scenario::{LOCK_NAMES, Scenario};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct MachineView {
    /// In the order of [`LOCK_NAMES`]. A stored limit replaces the limit in the modes of holders and waiters.
    pub(super) locks: [LockState; LOCK_NAMES.len()],
    /// In the order of [`LOCK_NAMES`].
    pub(super) stored_limits: [Option<StoredLimit>; LOCK_NAMES.len()],
    pub(super) requests: Vec<(RequestKey, RequestStatus)>,
    /// The live leases of holders and waiters, and the open sessions.
    pub(super) leases: Vec<u128>,
    /// Whether an item is past its deadline but has not expired yet.
    pub(super) has_overdue_expiry: bool,
    pub(super) has_deadline: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct LockState {
    /// In grant order.
    pub(super) holders: Vec<Holder>,
    /// In queue order.
    pub(super) waiters: Vec<Waiter>,
    pub(super) reservations: Vec<ReservationView>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Holder {
    pub(super) token: u64,
    pub(super) lease: u128,
    pub(super) mode: Mode,
    pub(super) slots: Vec<u32>,
    /// Empty if the holder has no actor.
    pub(super) actor: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Waiter {
    pub(super) request: RequestKey,
    pub(super) mode: Mode,
    /// The waiter's session, or the lease of the grant being converted.
    pub(super) lease: Option<u128>,
    /// Empty if the waiter has no actor.
    pub(super) actor: String,
    pub(super) converted_token: Option<u64>,
    pub(super) priority: i32,
    /// Whether it requests more permits of any lock than the lock has.
    pub(super) is_oversized: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum RequestStatus {
    Waiting { attempt: u32 },
    Granted { attempt: u32, tokens: Vec<u64> },
    Ended { attempt: u32, reason: LossReason },
}

impl MachineView {
    pub(super) fn request_status(&self, request: RequestKey) -> Option<&RequestStatus> {
        self.requests.iter().find(|(key, _)| *key == request).map(|(_, status)| status)
    }

    /// Returns whether there are no holders, waiters, reservations or open sessions.
    pub(super) fn is_idle(&self) -> bool {
        self.leases.is_empty() && self.locks.iter().all(|lock| *lock == LockState::default())
    }
}

/// Builds the view by looking up each of the scenario's locks and requests.
pub(super) fn read_view(scenario: &Scenario, machine: &StateMachine) -> MachineView {
    let mut machine_view = MachineView::default();
    for ((lock, stored), name) in machine_view.locks.iter_mut().zip(&mut machine_view.stored_limits).zip(LOCK_NAMES) {
        let Some(lock_view) = machine.get_lock(NAMESPACE, name) else { continue };
        assert_eq!(lock_view.waiter_count, lock_view.waiters.len(), "small queues are listed in full");
        *stored = lock_view.semaphore.map(|semaphore| semaphore.limit);
        let to_holder = |h: &HolderView| Holder {
            token: h.token.0,
            lease: h.lease.0,
            mode: effective_mode(h.mode, stored.as_ref()),
            slots: h.slots.clone(),
            actor: h.actor.clone(),
        };
        let to_waiter = |w: &WaiterView| Waiter {
            request: request_key(w.request),
            mode: effective_mode(w.mode, stored.as_ref()),
            lease: w.lease.map(|lease| lease.0),
            actor: w.actor.clone(),
            converted_token: w.converted_token.map(|token| token.0),
            priority: w.priority,
            is_oversized: false,
        };
        lock.holders = lock_view.holders.iter().map(to_holder).collect();
        lock.waiters = lock_view.waiters.iter().map(to_waiter).collect();
        lock.reservations = lock_view.reservations;
    }
    let waiters = machine_view.locks.iter().flat_map(|lock| &lock.waiters);
    let oversized: Vec<RequestKey> =
        waiters.filter(|waiter| !is_compatible(waiter.mode, [])).map(|w| w.request).collect();
    for waiter in machine_view.locks.iter_mut().flat_map(|lock| &mut lock.waiters) {
        waiter.is_oversized = oversized.contains(&waiter.request);
    }
    for (client, plan) in (0..).zip(&scenario.clients) {
        let acquire_count: usize = plan.tasks.iter().map(|task| task.acquires.len()).sum();
        for counter in 1..=acquire_count as u8 {
            let status = match machine.request_status(request_id((client, counter))) {
                RequestView::Unknown | RequestView::Cancelled(_) => continue,
                RequestView::Waiting { attempt } => RequestStatus::Waiting { attempt },
                RequestView::Granted { attempt, grant: granted } => RequestStatus::Granted {
                    attempt,
                    tokens: granted.grants.iter().map(|grant| grant.token.0).collect(),
                },
                RequestView::Ended { attempt, outcome } => RequestStatus::Ended { attempt, reason: outcome.reason },
            };
            machine_view.requests.push(((client, counter), status));
        }
    }
    machine_view.leases = live_leases(scenario, machine, &machine_view);
    let earliest = machine.earliest_deadline();
    machine_view.has_overdue_expiry = earliest.is_some_and(|earliest| earliest < machine.now());
    machine_view.has_deadline = earliest.is_some();
    machine_view
}

fn live_leases(scenario: &Scenario, machine: &StateMachine, view: &MachineView) -> Vec<u128> {
    let holders = view.locks.iter().flat_map(|lock| &lock.holders).map(|holder| holder.lease);
    let waiters = view.locks.iter().flat_map(|lock| &lock.waiters).filter_map(|waiter| waiter.lease);
    let sessions = (0..scenario.clients.len() as u8).map(|client| session_id(client).0);
    let mut leases: Vec<u128> = holders.chain(waiters).chain(sessions).collect();
    leases.sort_unstable();
    leases.dedup();
    leases.retain(|lease| machine.lease_left_ms(LeaseId(*lease)).is_some());
    leases
}
