//! What readers see of a machine: all that the rules know of it.

use leasehold_state_machine::{HolderView, LeaseId, LossReason, Mode, RequestView, StateMachine, WaiterView};

use super::machine_state::NAMESPACE;
use super::message::{RequestKey, request_id, request_key, session_id};
use super::scenario::{LOCK_NAMES, Scenario};

/// What readers see of a machine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct MachineView {
    /// In the order of [`LOCKS`].
    pub(super) locks: [LockState; LOCK_NAMES.len()],
    /// Requests that are known.
    pub(super) requests: Vec<(RequestKey, RequestStatus)>,
    /// Leases of holders and waiters, and sessions, that are alive.
    pub(super) leases: Vec<u128>,
    /// Something is due that has not expired.
    pub(super) has_overdue_item: bool,
    /// Something will expire.
    pub(super) has_deadline: bool,
}

/// One lock.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct LockState {
    /// In grant order.
    pub(super) holders: Vec<Holder>,
    /// In queue order.
    pub(super) waiters: Vec<Waiter>,
}

/// One holder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Holder {
    /// Its token.
    pub(super) token: u64,
    /// Its lease.
    pub(super) lease: u128,
    /// How it holds.
    pub(super) mode: Mode,
    /// Its actor; empty: none.
    pub(super) actor: String,
}

/// One waiter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Waiter {
    /// Its request.
    pub(super) request: RequestKey,
    /// How it wants to hold.
    pub(super) mode: Mode,
    /// Its session, or the lease of what it converts.
    pub(super) lease: Option<u128>,
    /// Its actor; empty: none.
    pub(super) actor: String,
    /// Token of the grant that it converts.
    pub(super) converted_token: Option<u64>,
}

/// What became of a request.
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

    /// Nothing is held or awaited, and no session is open.
    pub(super) fn is_idle(&self) -> bool {
        self.leases.is_empty() && self.locks.iter().all(|lock| lock.holders.is_empty() && lock.waiters.is_empty())
    }
}

/// What readers see of a machine. Every lock and request is asked for by name.
pub(super) fn read_view(scenario: &Scenario, machine: &StateMachine) -> MachineView {
    let mut machine_view = MachineView::default();
    for (lock, name) in machine_view.locks.iter_mut().zip(LOCK_NAMES) {
        let Some(lock_view) = machine.lock(NAMESPACE, name) else { continue };
        assert_eq!(lock_view.waiter_count, lock_view.waiters.len(), "small queues are seen whole");
        let to_holder =
            |h: &HolderView| Holder { token: h.token.0, lease: h.lease.0, mode: h.mode, actor: h.actor.clone() };
        let to_waiter = |w: &WaiterView| Waiter {
            request: request_key(w.request),
            mode: w.mode,
            lease: w.lease.map(|lease| lease.0),
            actor: w.actor.clone(),
            converted_token: w.converted_token.map(|token| token.0),
        };
        lock.holders = lock_view.holders.iter().map(to_holder).collect();
        lock.waiters = lock_view.waiters.iter().map(to_waiter).collect();
    }
    for (client, plan) in (0..).zip(&scenario.clients) {
        let acquire_count: usize = plan.tasks.iter().map(|task| task.acquires.len()).sum();
        for counter in 1..=acquire_count as u8 {
            let status = match machine.request(request_id((client, counter))) {
                RequestView::Unknown => continue,
                RequestView::Waiting { attempt } => RequestStatus::Waiting { attempt },
                RequestView::Granted { attempt, granted } => RequestStatus::Granted {
                    attempt,
                    tokens: granted.grants.iter().map(|grant| grant.token.0).collect(),
                },
                RequestView::Ended { attempt, ended } => RequestStatus::Ended { attempt, reason: ended.reason },
            };
            machine_view.requests.push(((client, counter), status));
        }
    }
    machine_view.leases = live_leases(scenario, machine, &machine_view);
    let earliest = machine.earliest_deadline();
    machine_view.has_overdue_item = earliest.is_some_and(|earliest| earliest < machine.now());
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
