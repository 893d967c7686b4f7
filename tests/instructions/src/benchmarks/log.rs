//! Fixed benchmark inputs: commands from numbered clients, and a log to apply them from.

use bytes::Bytes;
use leasehold_state_machine::{
    Acquire, ApplyEffects, Batch, BootstrapCluster, ClusterId, Command, EntryId, FencingToken, HeldLock, LEVEL_MAX,
    LeaderStamp, LeaseId, LeaseRequest, Limits, LockRequest, LogTime, Mode, OpenSession, Operation, Outcome, Release,
    RequestId, StateMachine, Wait, codec,
};

/// The leader that assigns the timestamp of every entry.
pub(crate) const LEADER: LeaderStamp = LeaderStamp { term: 1, node: 1 };
/// Initial log time.
const START_TIME_MS: u64 = 1_000;
const CALL_TIMEOUT_MS: u64 = 6_000;

/// A log whose entries are applied as they are appended.
pub(crate) struct LogDriver {
    pub(crate) machine: StateMachine,
    index: u64,
    now: LogTime,
}

impl LogDriver {
    /// Creates the log of a bootstrapped cluster.
    pub(crate) fn new() -> Self {
        let mut log = Self { machine: StateMachine::new(), index: 0, now: LogTime(START_TIME_MS) };
        let limits = Limits::default();
        let bootstrap = BootstrapCluster { cluster: ClusterId(1), counter_start: 1 << 40, limits, level: LEVEL_MAX };
        log.apply(vec![Operation::Bootstrap(bootstrap)]);
        log
    }

    /// Builds the next entry, `elapsed_ms` of log time after the previous one.
    pub(crate) fn next_entry(&mut self, elapsed_ms: u64, operations: Vec<Operation>) -> (EntryId, Batch) {
        self.index += 1;
        self.now = self.now.plus_ms(elapsed_ms);
        let commands = operations.into_iter().map(|operation| command(self.now, operation)).collect();
        (EntryId { leader: LEADER, index: self.index }, Batch { time: self.now, stamped_by: LEADER, commands })
    }

    /// Applies the operations as one entry, 1 ms after the previous one.
    pub(crate) fn apply(&mut self, operations: Vec<Operation>) -> ApplyEffects {
        let (entry, batch) = self.next_entry(1, operations);
        self.machine.apply(entry, &batch)
    }
}

/// Builds a command for a call that starts at `now`.
pub(crate) fn command(now: LogTime, operation: Operation) -> Command {
    Command { not_after: Some(now.plus_ms(CALL_TIMEOUT_MS)), ..Command::new(operation) }
}

/// Encodes an operation as a command, in its wire and log format.
pub(crate) fn encode_operation(operation: Operation) -> Bytes {
    codec::encode_command(&command(LogTime(START_TIME_MS), operation))
}

fn lock_name(client_id: u64) -> String {
    format!("bench/77000/{client_id}")
}

fn acquire_op(client_id: u64, round: u64, name: String, lease: LeaseRequest, wait: Wait) -> Operation {
    Operation::Acquire(Acquire {
        request: RequestId { client: 77_000 + client_id, counter: round },
        attempt: 1,
        lowest_unanswered: round,
        namespace: "default".to_owned(),
        locks: vec![LockRequest { name, mode: Mode::Exclusive }],
        owner: "bench".to_owned(),
        lease,
        wait,
        ..Default::default()
    })
}

/// Builds a try-lock on the client's own lock, with a dedicated lease.
pub(crate) fn try_lock_op(client_id: u64, round: u64, ttl_ms: u64) -> Operation {
    acquire_op(client_id, round, lock_name(client_id), LeaseRequest::Dedicated { ttl_ms }, Wait::Try)
}

/// Builds an acquire that queues for the contended lock.
pub(crate) fn acquire_contended_lock(client_id: u64, round: u64) -> Operation {
    let lease = LeaseRequest::Session { session: session_id(client_id) };
    acquire_op(client_id, round, "bench/wanted".to_owned(), lease, Wait::For { wait_ms: 30_000 })
}

/// Builds a release of the lock acquired by [`try_lock_op`].
pub(crate) fn unlock_op(client_id: u64, token: FencingToken) -> Operation {
    release_op(lock_name(client_id), token)
}

/// Builds an acquire for an even client id, and a release for an odd one.
pub(crate) fn lock_or_unlock(client_id: u64) -> Operation {
    match client_id % 2 {
        0 => try_lock_op(client_id, 1_000 + client_id, 30_000),
        _ => unlock_op(client_id, FencingToken((1 << 50) + client_id)),
    }
}

pub(crate) fn release_contended_lock(token: FencingToken) -> Operation {
    release_op("bench/wanted".to_owned(), token)
}

fn release_op(name: String, token: FencingToken) -> Operation {
    let locks = vec![HeldLock { name, token }];
    Operation::Release(Release { namespace: "default".to_owned(), locks, all_or_nothing: false, exit_status: None })
}

pub(crate) fn session_id(client_id: u64) -> LeaseId {
    LeaseId((1 << 64) + 77_000_000_007 * u128::from(client_id + 1))
}

/// Builds an operation that opens the client's session with a five-minute TTL.
pub(crate) fn open_session(client_id: u64) -> Operation {
    let (namespace, owner) = ("default".to_owned(), format!("bench-{client_id}"));
    let session = session_id(client_id);
    Operation::OpenSession(OpenSession { session, namespace, ttl_ms: 300_000, owner, metadata: String::new() })
}

/// Returns the fencing token of each outcome. Panics if an outcome is not a grant.
pub(crate) fn granted_tokens(outcomes: &[Outcome]) -> Vec<FencingToken> {
    let token = |outcome: &Outcome| match outcome {
        Outcome::Granted(granted) => granted.grants[0].token,
        other => panic!("expected Granted, got {other:?}"),
    };
    outcomes.iter().map(token).collect()
}
