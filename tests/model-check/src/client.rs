//! The client model: its requests, the responses it has received, and the grants it assumes it holds.

use std::collections::BTreeMap;

use leasehold_state_machine::Mode;

use super::scenario::LockIndex;

/// The state of one client. All times are counted in the model's discrete time steps.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Client {
    /// A crashed client neither sends nor receives anything.
    pub(super) crashed: bool,
    pub(super) session: SessionState,
    /// The client's tasks, in the order in which the scenario lists them.
    pub(super) tasks: Vec<Task>,
    pub(super) renewals_sent: u8,
    pub(super) has_force_released: bool,
    /// Number of force-releases reported to the client, by lease.
    pub(super) force_release_counts: BTreeMap<u128, u64>,
    pub(super) next_request_counter: u8,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum SessionState {
    /// The client does not use a session.
    NotConfigured,
    /// `OpenSession` has not been sent yet.
    Unopened,
    /// `OpenSession` was sent at step `sent_at`.
    Opening { sent_at: u8 },
    /// The session is open, and the client relies on it through step `local_deadline`.
    Open { local_deadline: Option<u8> },
    /// The client closed the session or learned that it has ended.
    Ended,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Task {
    /// Index of the current acquire in the task's plan.
    pub(super) acquire_index: u8,
    /// Request counter of the current acquire, or 0 before it is first sent.
    pub(super) request_counter: u8,
    pub(super) phase: AcquirePhase,
    /// The grants that the task assumes it holds.
    pub(super) held_grants: Vec<HeldGrant>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum AcquirePhase {
    /// Not sent yet.
    Ready,
    /// Awaiting a response on `last_call` or on an earlier call that is still open.
    InFlight { last_call: Call, earlier_calls: Vec<Call> },
    /// Awaiting the response to a cancel.
    Cancelling { attempt: u8 },
    /// No call is open. A retry uses the attempt number after `attempt`.
    Finished { attempt: u8, was_granted: bool },
}

/// One send of an acquire. Each call goes through a different node.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Call {
    pub(super) id: CallId,
    pub(super) sent_at: u8,
    /// The in-flight response, if any.
    pub(super) response: Option<Response>,
}

/// Identifies a call within its request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct CallId {
    pub(super) attempt: u8,
    /// Number of earlier calls with the same attempt.
    pub(super) duplicate_index: u8,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Response {
    /// The grants, their local deadline, and the lease's force-release count.
    Granted { lease: u128, grants: Vec<(LockIndex, Mode, u64)>, local_deadline: Option<u8>, force_release_count: u64 },
    /// The acquire failed. For a conversion, `grant_lost` means that the grant being converted has ended too.
    NotGranted { grant_lost: bool },
}

/// A grant that a client assumes it holds.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct HeldGrant {
    pub(super) lease: u128,
    pub(super) lock: LockIndex,
    /// The mode in which the client may use the lock.
    pub(super) mode: Mode,
    pub(super) token: u64,
    /// The last step at which the client may rely on the grant's dedicated lease. `None` if the grant belongs to a
    /// session, or if the client cannot currently rely on the lease.
    pub(super) local_deadline: Option<u8>,
    /// Index of the acquire that obtained this grant.
    pub(super) acquire_index: u8,
}

impl Client {
    pub(super) fn has_session(&self) -> bool {
        matches!(self.session, SessionState::Open { .. })
    }

    /// Returns the lowest counter with no response yet, or the next counter if there is none.
    pub(super) fn lowest_unanswered(&self) -> u8 {
        let is_unanswered =
            |task: &&Task| matches!(task.phase, AcquirePhase::InFlight { .. } | AcquirePhase::Cancelling { .. });
        let counters = self.tasks.iter().filter(is_unanswered).map(|task| task.request_counter);
        counters.min().unwrap_or(self.next_request_counter)
    }

    pub(super) fn renewable_leases(&self, session: u128) -> Vec<u128> {
        let held_leases = self.tasks.iter().flat_map(|task| &task.held_grants).map(|held| held.lease);
        let mut leases: Vec<u128> = held_leases.filter(|lease| *lease != session).collect();
        if self.has_session() {
            leases.push(session);
        }
        leases.sort_unstable();
        leases.dedup();
        leases
    }

    /// Clears local deadlines that have passed, so that otherwise identical states compare equal.
    pub(super) fn clear_expired_deadlines(&mut self, now: u8) {
        let clear_if_expired = |deadline: &mut Option<u8>| *deadline = deadline.filter(|deadline| *deadline >= now);
        if let SessionState::Open { local_deadline } = &mut self.session {
            clear_if_expired(local_deadline);
        }
        for task in &mut self.tasks {
            for call in task.phase.calls_mut() {
                if let Some(Response::Granted { local_deadline, .. }) = &mut call.response {
                    clear_if_expired(local_deadline);
                }
            }
            for held in &mut task.held_grants {
                clear_if_expired(&mut held.local_deadline);
            }
        }
    }

    /// Crashes the client. It may keep using its locks until their local deadlines.
    pub(super) fn crash(&mut self, session: u128) {
        self.crashed = true;
        let is_session_valid = self.local_deadline_for(session, session, None).is_some();
        let is_valid =
            |held: &HeldGrant| if held.lease == session { is_session_valid } else { held.local_deadline.is_some() };
        for task in &mut self.tasks {
            task.phase = AcquirePhase::Finished { attempt: 0, was_granted: false };
            task.held_grants.retain(is_valid);
        }
    }

    /// Returns the local deadline of a lease. A session's is stored once; a dedicated lease's is stored with each
    /// grant.
    pub(super) fn local_deadline_for(&self, lease: u128, session: u128, grant_deadline: Option<u8>) -> Option<u8> {
        match self.session {
            SessionState::Open { local_deadline } if lease == session => local_deadline,
            _ => grant_deadline,
        }
    }

    /// Handles a force-release count reported for `lease`. If the count has increased, drops the lease's grants that
    /// are not in `live_tokens`. Returns whether the count differs from the one that the client had recorded, in which
    /// case the client must recheck its grants.
    pub(super) fn reconcile_force_releases(
        &mut self,
        lease: u128,
        force_release_count: u64,
        live_tokens: &[u64],
    ) -> bool {
        let known = self.force_release_counts.get(&lease).copied().unwrap_or(0);
        if force_release_count > known {
            self.force_release_counts.insert(lease, force_release_count);
            for task in &mut self.tasks {
                task.held_grants.retain(|held| held.lease != lease || live_tokens.contains(&held.token));
            }
        }
        force_release_count != known
    }

    /// Records a successful renewal.
    pub(super) fn record_renewal(&mut self, lease: u128, session: u128, local_deadline: Option<u8>) {
        if let SessionState::Open { local_deadline: session_deadline } = &mut self.session
            && lease == session
        {
            *session_deadline = (*session_deadline).max(local_deadline);
        }
        for held in self.tasks.iter_mut().flat_map(|task| &mut task.held_grants).filter(|held| held.lease == lease) {
            held.local_deadline = if lease == session { None } else { held.local_deadline.max(local_deadline) };
        }
    }

    pub(super) fn remove_grants_of_lease(&mut self, lease: u128) {
        for task in &mut self.tasks {
            task.held_grants.retain(|held| held.lease != lease);
        }
    }
}

impl Call {
    pub(super) fn new(id: CallId, sent_at: u8) -> Self {
        Self { id, sent_at, response: None }
    }
}

impl AcquirePhase {
    /// Iterates over the open calls.
    pub(super) fn calls(&self) -> impl Iterator<Item = &Call> {
        let (last_call, earlier_calls) = match self {
            Self::InFlight { last_call, earlier_calls } => (Some(last_call), earlier_calls.as_slice()),
            Self::Ready | Self::Cancelling { .. } | Self::Finished { .. } => (None, &[][..]),
        };
        earlier_calls.iter().chain(last_call)
    }

    pub(super) fn calls_mut(&mut self) -> impl Iterator<Item = &mut Call> {
        let (last_call, earlier_calls) = match self {
            Self::InFlight { last_call, earlier_calls } => (Some(last_call), earlier_calls.as_mut_slice()),
            Self::Ready | Self::Cancelling { .. } | Self::Finished { .. } => (None, &mut [][..]),
        };
        earlier_calls.iter_mut().chain(last_call)
    }

    /// Closes a call. If no other call is open, the acquire finishes without a grant after `attempt_count` attempts.
    pub(super) fn remove_call(&mut self, id: CallId, attempt_count: u8) {
        let Self::InFlight { last_call, earlier_calls } = self else { return };
        if last_call.id != id {
            earlier_calls.retain(|call| call.id != id);
        } else if let Some(before) = earlier_calls.pop() {
            *last_call = before;
        } else {
            *self = Self::Finished { attempt: attempt_count, was_granted: false };
        }
    }
}

impl Task {
    pub(super) fn add_grants(&mut self, lease: u128, grants: &[(LockIndex, Mode, u64)], local_deadline: Option<u8>) {
        let acquire_index = self.acquire_index;
        for &(lock, mode, token) in grants {
            self.held_grants.push(HeldGrant { lease, lock, mode, token, local_deadline, acquire_index });
        }
    }

    /// Updates the task's grant on `lock` with the result of a conversion. Does nothing if the task has already dropped
    /// that grant because its lease ended. If `grant` is `None`, the converted grant has already ended and is removed.
    pub(super) fn apply_conversion(
        &mut self,
        lease: u128,
        lock: LockIndex,
        grant: Option<(LockIndex, Mode, u64)>,
        local_deadline: Option<u8>,
    ) {
        let Some((_, mode, token)) = grant else {
            self.held_grants.retain(|held| held.lock != lock);
            return;
        };
        for held in self.held_grants.iter_mut().filter(|held| held.lease == lease && held.lock == lock) {
            (held.mode, held.token, held.local_deadline) = (mode, token, held.local_deadline.max(local_deadline));
        }
    }
}
