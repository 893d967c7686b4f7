//! A client: what it has asked for, what it was told, and what it may count on by that.

use std::collections::BTreeMap;

use leasehold_state_machine::Mode;

use super::scenario::LockIndex;

/// One client. All times are steps.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Client {
    /// It does nothing any more, and hears nothing.
    pub(super) crashed: bool,
    /// Its session.
    pub(super) session: SessionState,
    /// In the order of its plan.
    pub(super) tasks: Vec<Task>,
    /// Renewals that it has sent.
    pub(super) renewals_sent: u8,
    /// It has ended a grant by force.
    pub(super) has_force_released: bool,
    /// Leases that it knows to have lost grants by force, and how many.
    pub(super) known_force_releases: BTreeMap<u128, u64>,
    /// Counter of its next request.
    pub(super) next_counter: u8,
}

/// See [`Client::session`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum SessionState {
    /// It has none.
    Unused,
    /// Not asked for yet.
    Unopened,
    /// Asked for at this step.
    Opening { sent_at: u8 },
    /// It was told that it is open, and counts on it through this step.
    Open { local_deadline: Option<u8> },
    /// It has closed it, or was told that it has ended.
    Ended,
}

/// One task.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Task {
    /// Which ask it is at.
    pub(super) acquire_index: u8,
    /// Counter of that ask's request; 0 before its first send.
    pub(super) counter: u8,
    /// How far that is.
    pub(super) phase: AcquirePhase,
    /// What it holds, as far as it knows.
    pub(super) held_grants: Vec<HeldGrant>,
}

/// See [`Task::phase`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum AcquirePhase {
    /// Not sent.
    Ready,
    /// Sent, and listening: to `last`, and to calls that were sent before it and not given up.
    InFlight { last: Call, earlier: Vec<Call> },
    /// A cancel was sent, and is not answered.
    Cancelling { attempt: u8 },
    /// Answered.
    Finished { attempt: u8, granted: bool },
}

/// One send of an acquire, through a node of its own.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Call {
    /// Which.
    pub(super) id: CallId,
    /// At which step it was sent.
    pub(super) sent_at: u8,
    /// The answer that is on its way back.
    pub(super) response: Option<Response>,
}

/// Names a call among those of its request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct CallId {
    /// Its attempt.
    pub(super) attempt: u8,
    /// How many calls of the same attempt were sent before it.
    pub(super) duplicate_index: u8,
}

/// The answer to a call.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Response {
    /// Granted, with what can be counted on, and how many grants of its lease were ended by force.
    Granted { lease: u128, grants: Vec<(LockIndex, Mode, u64)>, local_deadline: Option<u8>, forced_releases: u64 },
    /// Not granted. `lost`: what was to be converted is gone too.
    NotGranted { grant_lost: bool },
}

/// A lock that a client holds, as far as it knows.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct HeldGrant {
    /// The lease it hangs on.
    pub(super) lease: u128,
    /// Which lock.
    pub(super) lock: LockIndex,
    /// The mode in which the client may use it.
    pub(super) mode: Mode,
    /// Its token.
    pub(super) token: u64,
    /// Through which step it counts on a lease of its own; None: on nothing.
    pub(super) local_deadline: Option<u8>,
    /// Of which ask it is.
    pub(super) acquire_index: u8,
}

impl Client {
    /// Whether it may use its session.
    pub(super) fn has_session(&self) -> bool {
        matches!(self.session, SessionState::Open { .. })
    }

    /// The lowest counter that it has no answer for, or that of a new request.
    pub(super) fn lowest_unanswered(&self) -> u8 {
        let is_unanswered =
            |task: &&Task| matches!(task.phase, AcquirePhase::InFlight { .. } | AcquirePhase::Cancelling { .. });
        let counters = self.tasks.iter().filter(is_unanswered).map(|task| task.counter);
        counters.min().unwrap_or(self.next_counter)
    }

    /// Leases that it may renew.
    pub(super) fn renewable_leases(&self, session: u128) -> Vec<u128> {
        let held_leases = self.tasks.iter().flat_map(|task| &task.held_grants).map(|held_grant| held_grant.lease);
        let mut leases: Vec<u128> = held_leases.filter(|lease| *lease != session).collect();
        if self.has_session() {
            leases.push(session);
        }
        leases.sort_unstable();
        leases.dedup();
        leases
    }

    /// Forgets what is no longer counted on, so that states that differ in nothing else are the same.
    pub(super) fn clear_expired_deadlines(&mut self, now: u8) {
        let clear_if_expired = |local_deadline: &mut Option<u8>| {
            *local_deadline = local_deadline.filter(|local_deadline| *local_deadline >= now)
        };
        if let SessionState::Open { local_deadline } = &mut self.session {
            clear_if_expired(local_deadline);
        }
        for task in &mut self.tasks {
            for call in task.phase.calls_mut() {
                if let Some(Response::Granted { local_deadline, .. }) = &mut call.response {
                    clear_if_expired(local_deadline);
                }
            }
            for held_grant in &mut task.held_grants {
                clear_if_expired(&mut held_grant.local_deadline);
            }
        }
    }

    /// It stops for ever. What it holds it may go on using for as long as it counts on it.
    pub(super) fn crash(&mut self, session: u128) {
        self.crashed = true;
        let is_session_valid = self.local_deadline_for(session, session, None).is_some();
        for task in &mut self.tasks {
            task.phase = AcquirePhase::Finished { attempt: 0, granted: false };
            task.held_grants.retain(|held_grant| {
                if held_grant.lease == session { is_session_valid } else { held_grant.local_deadline.is_some() }
            });
        }
    }

    /// Through which step it counts on a lease: its session's time is kept in one place, that of others with each hold.
    pub(super) fn local_deadline_for(&self, lease: u128, session: u128, grant_deadline: Option<u8>) -> Option<u8> {
        match self.session {
            SessionState::Open { local_deadline } if lease == session => local_deadline,
            _ => grant_deadline,
        }
    }

    /// It was told how many grants of a lease were ended by force. Unless it knew, it must look which are still there:
    /// then it keeps only those that are `held`. Whether it must.
    pub(super) fn reconcile_force_releases(&mut self, lease: u128, forced_releases: u64, live_tokens: &[u64]) -> bool {
        let known = self.known_force_releases.get(&lease).copied().unwrap_or(0);
        if forced_releases > known {
            self.known_force_releases.insert(lease, forced_releases);
            for task in &mut self.tasks {
                task.held_grants
                    .retain(|held_grant| held_grant.lease != lease || live_tokens.contains(&held_grant.token));
            }
        }
        forced_releases != known
    }

    /// A renewal was answered: the lease is alive.
    pub(super) fn record_renewal(&mut self, lease: u128, session: u128, local_deadline: Option<u8>) {
        if let SessionState::Open { local_deadline: session_deadline } = &mut self.session
            && lease == session
        {
            *session_deadline = (*session_deadline).max(local_deadline);
        }
        for held_grant in
            self.tasks.iter_mut().flat_map(|task| &mut task.held_grants).filter(|held_grant| held_grant.lease == lease)
        {
            held_grant.local_deadline =
                if lease == session { None } else { held_grant.local_deadline.max(local_deadline) };
        }
    }

    /// Drops what hangs on a lease that has ended.
    pub(super) fn remove_grants_of_lease(&mut self, lease: u128) {
        for task in &mut self.tasks {
            task.held_grants.retain(|held_grant| held_grant.lease != lease);
        }
    }
}

impl Call {
    pub(super) fn new(id: CallId, sent_at: u8) -> Self {
        Self { id, sent_at, response: None }
    }
}

impl AcquirePhase {
    /// The calls that are listened to.
    pub(super) fn calls(&self) -> impl Iterator<Item = &Call> {
        let (last, earlier) = match self {
            Self::InFlight { last, earlier } => (Some(last), earlier.as_slice()),
            Self::Ready | Self::Cancelling { .. } | Self::Finished { .. } => (None, &[][..]),
        };
        earlier.iter().chain(last)
    }

    pub(super) fn calls_mut(&mut self) -> impl Iterator<Item = &mut Call> {
        let (last, earlier) = match self {
            Self::InFlight { last, earlier } => (Some(last), earlier.as_mut_slice()),
            Self::Ready | Self::Cancelling { .. } | Self::Finished { .. } => (None, &mut [][..]),
        };
        earlier.iter_mut().chain(last)
    }

    /// Stops to listen to a call. Without any other the task has settled for nothing, after so many attempts.
    pub(super) fn remove_call(&mut self, id: CallId, attempts: u8) {
        let Self::InFlight { last, earlier } = self else { return };
        if last.id != id {
            earlier.retain(|call| call.id != id);
        } else if let Some(before) = earlier.pop() {
            *last = before;
        } else {
            *self = Self::Finished { attempt: attempts, granted: false };
        }
    }
}

impl Task {
    /// It was granted these locks.
    pub(super) fn add_grants(&mut self, lease: u128, grants: &[(LockIndex, Mode, u64)], local_deadline: Option<u8>) {
        let acquire_index = self.acquire_index;
        let held_grant = |&(lock, mode, token): &(LockIndex, Mode, u64)| HeldGrant {
            lease,
            lock,
            mode,
            token,
            local_deadline,
            acquire_index,
        };
        self.held_grants.extend(grants.iter().map(held_grant));
    }

    /// What it holds of a lock was converted to `grant`. It ignores this if it knows that the lease has ended since.
    /// None: the grant is gone already.
    pub(super) fn apply_conversion(
        &mut self,
        lease: u128,
        lock: LockIndex,
        grant: Option<(LockIndex, Mode, u64)>,
        local_deadline: Option<u8>,
    ) {
        let Some((_, mode, token)) = grant else {
            self.held_grants.retain(|held_grant| held_grant.lock != lock);
            return;
        };
        for held_grant in
            self.held_grants.iter_mut().filter(|held_grant| held_grant.lease == lease && held_grant.lock == lock)
        {
            (held_grant.mode, held_grant.token, held_grant.local_deadline) =
                (mode, token, held_grant.local_deadline.max(local_deadline));
        }
    }
}
