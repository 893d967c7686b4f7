//! The entries that hold up everybody longest: as full as the leader makes them, of commands that any client may send.
//!
//! An operation is an entry, and every node applies nothing else meanwhile. 100 million instructions are about 30 ms.

use bytes::Bytes;
use leasehold_state_machine::{
    Acquire, CancelAcquire, CloseLease, EventKind, FencingToken, HeldLock, LeaseId, LeaseRequest, LockRequest, Mode,
    Operation, Outcome, Release, Renew, RenewLease, RequestId, Wait,
};

use super::counted;
use super::log::{Log, encoded, open_session, session};

/// As in the leader's proposer: bytes and commands of an entry, at most, and grants that the leases end which it
/// closes.
const BYTES_MAX: usize = 128 << 10;
const COMMANDS_MAX: usize = 4_096;
const ENDS_MAX: usize = 1_000;

/// Locks of one acquire, at most.
const LOCKS_MAX: u64 = 64;
const TTL_MS: u64 = 300_000;
const WAIT_MS: u64 = 30_000;

/// As many as fit into one entry.
fn full(operations: impl Iterator<Item = Operation>) -> Vec<Operation> {
    let mut bytes = 0;
    let fits = |operation: &Operation| {
        bytes += encoded(operation.clone()).len();
        bytes <= BYTES_MAX
    };
    operations.take(COMMANDS_MAX).take_while(fits).collect()
}

/// Applies them as one entry, 1 ms after the last one, and is counted at it.
fn apply(log: &mut Log, operations: Vec<Operation>) -> leasehold_state_machine::Effects {
    let (entry, batch) = log.next(1, operations);
    counted(|| log.machine.apply(entry, &batch))
}

fn acquire(caller: u64, locks: Vec<LockRequest>, lease: LeaseRequest, wait: Wait) -> Acquire {
    Acquire {
        request: RequestId { client: caller, counter: 1 },
        attempt: 1,
        lowest_unanswered: 1,
        namespace: "a".to_owned(),
        locks,
        owner: "a".to_owned(),
        metadata: String::new(),
        lease,
        wait,
        actor: None,
        lock_delay_ms: 0,
        value: Bytes::new(),
    }
}

fn own() -> LeaseRequest {
    LeaseRequest::Own { ttl_ms: TTL_MS }
}

/// So many locks from a number on, by the shortest names.
fn locks(first: u64, count: u64, mode: Mode) -> Vec<LockRequest> {
    (first..first + count).map(|number| LockRequest { name: format!("{number:x}"), mode }).collect()
}

fn granted(outcomes: &[Outcome]) -> Vec<FencingToken> {
    let tokens = |outcome: &Outcome| match outcome {
        Outcome::Granted(granted) => granted.grants.iter().map(|grant| grant.token).collect::<Vec<_>>(),
        other => panic!("granted was expected, not {other:?}"),
    };
    outcomes.iter().flat_map(tokens).collect()
}

fn acquires_of_64() -> Vec<Operation> {
    let one = |caller| {
        Operation::Acquire(acquire(caller, locks(caller * LOCKS_MAX, LOCKS_MAX, Mode::Exclusive), own(), Wait::Try))
    };
    full((1..).map(one))
}

/// Each command takes 64 locks.
pub(super) fn acquire_many() -> u64 {
    let outcomes = apply(&mut Log::new(), acquires_of_64()).outcomes;
    assert!(granted(&outcomes).len() > 5_000);
    1
}

/// Each command gives back 1,024 locks, for which nobody waits.
pub(super) fn release_many() -> u64 {
    let mut log = Log::new();
    let mut held = Vec::new();
    for first in 0..2 {
        let one = |caller: u64| {
            let caller = first * 10_000 + caller;
            acquire(caller, locks(caller * LOCKS_MAX, LOCKS_MAX, Mode::Exclusive), own(), Wait::Try)
        };
        let operations: Vec<_> = full((1..).map(|caller| Operation::Acquire(one(caller))));
        let names: Vec<_> = (1..=operations.len() as u64).flat_map(|caller| one(caller).locks).collect();
        let tokens = granted(&log.apply(operations).outcomes);
        held.extend(names.into_iter().zip(tokens).map(|(lock, token)| HeldLock { name: lock.name, token }));
    }
    let release = |locks: &[HeldLock]| {
        Operation::Release(Release { namespace: "a".to_owned(), locks: locks.to_vec(), all_or_nothing: false })
    };
    let operations = full(held.chunks(1_024).map(release));
    assert!(operations.len() > 5);
    apply(&mut log, operations);
    1
}

/// Each command renews 10,000 leases.
pub(super) fn renew_many() -> u64 {
    let mut log = Log::new();
    let one = |caller: u64| Operation::Acquire(acquire(caller, locks(caller, 1, Mode::Exclusive), own(), Wait::Try));
    let mut leases = Vec::new();
    while leases.len() < 30_000 {
        let first = 1 + leases.len() as u64;
        for outcome in log.apply((first..first + 3_000).map(one).collect()).outcomes {
            let Outcome::Granted(granted) = outcome else { panic!("granted was expected, not {outcome:?}") };
            leases.push(granted.lease);
        }
    }
    let renew = |leases: &[LeaseId]| {
        let one = |lease: &LeaseId| RenewLease { lease: *lease, ttl_ms: None, exact: None };
        Operation::Renew(Renew { leases: leases.iter().map(one).collect(), all_or_nothing: false })
    };
    let operations = full(leases.chunks(1_000).map(renew));
    assert!(operations.len() > 5);
    apply(&mut log, operations);
    1
}

/// Sessions are closed that have 1,000 locks together.
pub(super) fn close() -> u64 {
    let mut log = Log::new();
    log.apply(vec![open_session(1)]);
    let lease = LeaseRequest::Session { session: session(1) };
    for first in (0..ENDS_MAX as u64).step_by(50) {
        let mut acquire = acquire(1 + first, locks(first, 50, Mode::Exclusive), lease, Wait::Try);
        "default".clone_into(&mut acquire.namespace);
        granted(&log.apply(vec![Operation::Acquire(acquire)]).outcomes);
    }
    let events = apply(&mut log, vec![Operation::CloseLease(CloseLease { lease: session(1) })]).events;
    assert!(events.len() > ENDS_MAX);
    1
}

/// Each command queues for 64 locks that are held.
fn wait_for_64(log: &mut Log, count: impl Fn(&mut Log, Vec<Operation>)) -> u64 {
    let held = acquire(1, locks(0, LOCKS_MAX, Mode::Exclusive), own(), Wait::Try);
    log.apply(vec![Operation::Acquire(held)]);
    let wait = Wait::For { wait_ms: WAIT_MS };
    let one = |caller| Operation::Acquire(acquire(caller, locks(0, LOCKS_MAX, Mode::Exclusive), own(), wait));
    let operations = full((2..).map(one));
    let waiters = operations.len() as u64;
    assert!(waiters > 200);
    count(log, operations);
    waiters
}

/// Each command queues for 64 locks.
pub(super) fn wait_for_many() -> u64 {
    wait_for_64(&mut Log::new(), |log, operations| drop(apply(log, operations)));
    1
}

/// Each command gives up a wait for 64 locks.
pub(super) fn cancel_many() -> u64 {
    let mut log = Log::new();
    let waiters = wait_for_64(&mut log, |log, operations| drop(log.apply(operations)));
    let cancel = |caller| {
        let request = RequestId { client: caller, counter: 1 };
        Operation::CancelAcquire(CancelAcquire { request, attempt: 1, unless_renewed: false })
    };
    apply(&mut log, (2..2 + waiters).map(cancel).collect());
    1
}

/// One release lets in very many who share.
pub(super) fn wake_sharers() -> u64 {
    const WAITERS: u64 = 20_000;
    let mut log = Log::new();
    let lock = |mode| locks(0, 1, mode);
    let held = log.apply(vec![Operation::Acquire(acquire(1, lock(Mode::Exclusive), own(), Wait::Try))]).outcomes;
    let wait = Wait::For { wait_ms: WAIT_MS };
    for first in (0..WAITERS).step_by(1_000) {
        let one = |caller| Operation::Acquire(acquire(caller, lock(Mode::Shared), own(), wait));
        log.apply((2 + first..1_002 + first).map(one).collect());
    }
    let locks = vec![HeldLock { name: "0".to_owned(), token: granted(&held)[0] }];
    let release = Operation::Release(Release { namespace: "a".to_owned(), locks, all_or_nothing: false });
    let events = apply(&mut log, vec![release]).events;
    assert!(events.iter().filter(|event| matches!(event.kind, EventKind::Granted { .. })).count() > 1_000);
    1
}

/// Tries of a lock that many share, with as much to say of each as may be.
pub(super) fn refuse_many() -> u64 {
    let mut log = Log::new();
    let sharer = |caller| {
        let mut acquire = acquire(caller, locks(0, 1, Mode::Shared), own(), Wait::Try);
        acquire.owner = "o".repeat(256);
        acquire.metadata = "m".repeat(1_024);
        Operation::Acquire(acquire)
    };
    log.apply((1..=16).map(sharer).collect());
    let one = |caller| Operation::Acquire(acquire(caller, locks(0, 1, Mode::Exclusive), own(), Wait::Try));
    let outcomes = apply(&mut log, full((100..).map(one))).outcomes;
    assert!(outcomes.len() > 1_000 && outcomes.iter().all(|outcome| matches!(outcome, Outcome::Held(_))));
    1
}

/// Sessions whose actors hold a lock each queue for one more, which all of them want: each looks for a cycle of waits.
pub(super) fn search_cycles() -> u64 {
    const CALLERS: u64 = 3_000;
    let mut log = Log::new();
    log.apply((0..CALLERS).map(open_session).collect());
    let one = |caller: u64, counter, lock, wait| {
        let lease = LeaseRequest::Session { session: session(caller) };
        let mut acquire = acquire(caller, locks(lock, 1, Mode::Exclusive), lease, wait);
        "default".clone_into(&mut acquire.namespace);
        acquire.actor = Some("a".to_owned());
        acquire.request.counter = counter;
        Operation::Acquire(acquire)
    };
    log.apply((0..CALLERS).map(|caller| one(caller, 1, 1 + caller, Wait::Try)).collect());
    let wait = Wait::For { wait_ms: WAIT_MS };
    let outcomes = apply(&mut log, full((0..CALLERS).map(|caller| one(caller, 2, 0, wait)))).outcomes;
    assert!(outcomes.len() > 1_000 && matches!(outcomes[1_000], Outcome::Queued(_)), "{:?}", outcomes[1_000]);
    1
}

/// While more has run out than an entry ends, commands ask for locks that very many share.
pub(super) fn look_at_holders() -> u64 {
    const LOCKS: u64 = 8;
    const SHARERS: u64 = 1_100;
    const DUE: u64 = 60_000;
    let mut log = Log::new();
    let share = |caller| Operation::Acquire(acquire(caller, locks(0, LOCKS, Mode::Shared), own(), Wait::Try));
    log.apply((1..=SHARERS).map(share).collect());
    for first in (0..DUE).step_by(3_000) {
        let short = |caller| {
            let lease = LeaseRequest::Own { ttl_ms: 1_000 };
            Operation::Acquire(acquire(caller, locks(caller, 1, Mode::Exclusive), lease, Wait::Try))
        };
        log.apply((10_000 + first..13_000 + first).map(short).collect());
    }
    let (entry, batch) = log.next(1_100, Vec::new());
    log.machine.apply(entry, &batch);
    let one = |caller| Operation::Acquire(acquire(caller, locks(0, LOCKS, Mode::Exclusive), own(), Wait::Try));
    let operations = full((1_000_000..).map(one));
    assert!(operations.len() > 500);
    apply(&mut log, operations);
    1
}
