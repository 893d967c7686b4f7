//! Helpers for commands with sessions and modes, built on [`crate::log`].
#![allow(unreachable_pub, dead_code)]

use crate::log::*;
use leasehold_state_machine::*;

pub const SHARED: Mode = Mode::Shared;
pub const EXCLUSIVE: Mode = Mode::Exclusive;
pub const DEFAULT_WAIT: Wait = Wait::For { wait_ms: 20_000 };

/// Returns the ID of a test's `n`th session.
pub fn session_id(n: u64) -> LeaseId {
    LeaseId(u128::from(n) << 64)
}

/// Opens sessions 1 to `count` at log time 0.
pub fn open_sessions(log: &mut TestLog, count: u64, ttl_ms: u64) {
    for n in 1..=count {
        assert_eq!(
            log.apply(0, open_session(session_id(n), ttl_ms)),
            Outcome::SessionOpened(OpenSessionOutcome { left_ms: ttl_ms })
        );
    }
}

/// Sets the mode of all locks in an acquire.
pub fn with_mode(operation: Operation, mode: Mode) -> Operation {
    modify_acquire(operation, |acquire| acquire.locks.iter_mut().for_each(|lock| lock.mode = mode))
}

/// Attaches an acquire to the `n`th session.
pub fn in_session(operation: Operation, n: u64) -> Operation {
    modify_acquire(operation, |acquire| acquire.lease = LeaseRequest::Session { session: session_id(n) })
}

pub fn with_actor(operation: Operation, actor: &str) -> Operation {
    modify_acquire(operation, |acquire| acquire.actor = Some(actor.into()))
}

/// Builds a waiting acquire in the session `session_id(client)`.
pub fn wait_in_session(client: u64, counter: u64, name: &str, lock_mode: Mode, wait_ms: u64) -> Operation {
    in_session(with_mode(lock_with_wait(req_id(client, counter), name, 1, wait_ms), lock_mode), client)
}

/// Like [`wait_in_session`], but does not wait.
pub fn try_lock_in_session(client: u64, counter: u64, name: &str, lock_mode: Mode) -> Operation {
    in_session(with_mode(try_lock(req_id(client, counter), name, 1), lock_mode), client)
}

/// Builds a request to convert the grant with this token.
pub fn convert_lock(request: RequestId, name: &str, token: FencingToken, lock_mode: Mode, wait: Wait) -> Operation {
    let acquire = new_acquire(request, &[name], 1, wait);
    let plain = Acquire { owner: String::new(), lease: LeaseRequest::Convert { token }, ..acquire };
    with_mode(Operation::Acquire(plain), lock_mode)
}

pub fn close_lease(lease: LeaseId) -> Operation {
    Operation::CloseLease(CloseLease { lease })
}

pub fn first_token(granted: &GrantOutcome) -> FencingToken {
    granted.grants[0].token
}

impl TestLog {
    /// Returns the requests that the last entry granted, in order.
    pub fn granted_requests(&self) -> Vec<RequestId> {
        self.last_grants().into_iter().map(|(request, _)| request).collect()
    }

    pub fn holder_tokens(&self, name: &str) -> Vec<FencingToken> {
        self.machine
            .get_lock(NAMESPACE, name)
            .map_or_else(Vec::new, |l| l.holders.iter().map(|holder| holder.token).collect())
    }

    /// Returns the waits that the last entry ended, as `(request, reason, timed_out)`.
    pub fn ended_waits(&self) -> Vec<(RequestId, LossReason, bool)> {
        let ended = |event: &Event| match event.kind {
            EventKind::WaitEnded { request, reason, timed_out, .. } => Some((request, reason, timed_out)),
            _ => None,
        };
        self.last_events.iter().filter_map(ended).collect()
    }
}

/// Returns an acquire that waits for all of the given locks, and requests the last one in shared mode.
pub fn acquire_last_lock_shared(request: RequestId, names: &[&str]) -> Operation {
    let acquire = Operation::Acquire(new_acquire(request, names, 60_000, Wait::For { wait_ms: 10_000 }));
    modify_acquire(acquire, |acquire| acquire.locks.last_mut().unwrap().mode = SHARED)
}
