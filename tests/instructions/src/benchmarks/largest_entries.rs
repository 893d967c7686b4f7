//! Benchmarks for the entries that take longest to apply. Each is filled to the leader's limits with commands that any
//! client can send.
//!
//! Each benchmark counts one entry as one operation. A node can apply nothing else while it applies that entry, and 100
//! million instructions take about 30 ms.

use leasehold_state_machine::{
    Acquire, CancelAcquire, ChangeSetting, CloseLease, EventKind, FencingToken, HeldLock, LeaseId, LeaseRequest,
    LockRequest, Mode, Operation, Outcome, PRIORITY_MAX, Release, Renew, RenewLease, RequestId, Setting, StoredLimit,
    Wait,
};

use super::log::{LogDriver, encode_operation, open_session, session_id};
use super::measure;

/// The proposer's limit on the size of one entry. The next two constants are its limits on the number of commands, and
/// on the number of grants that an entry ends by closing leases.
const ENTRY_BYTES_MAX: usize = 128 << 10;
const ENTRY_COMMANDS_MAX: usize = 4_096;
const ENDED_GRANTS_MAX: usize = 1_000;

const LOCKS_PER_ACQUIRE_MAX: u64 = 64;
const WAIT: Wait = Wait::For { wait_ms: 30_000 };
const DEDICATED_LEASE: LeaseRequest = LeaseRequest::Dedicated { ttl_ms: 300_000 };

/// Returns as many operations as fit into one entry.
fn fill_entry(operations: impl Iterator<Item = Operation>) -> Vec<Operation> {
    let mut bytes = 0;
    let fits = |operation: &Operation| {
        bytes += encode_operation(operation.clone()).len();
        bytes <= ENTRY_BYTES_MAX
    };
    operations.take(ENTRY_COMMANDS_MAX).take_while(fits).collect()
}

/// Applies the operations as one entry, 1 ms after the previous one, and counts its instructions.
fn measure_apply(log: &mut LogDriver, operations: Vec<Operation>) -> leasehold_state_machine::ApplyEffects {
    let (entry, batch) = log.next_entry(1, operations);
    measure(|| log.machine.apply(entry, &batch))
}

fn acquire(client_id: u64, locks: Vec<LockRequest>, lease: LeaseRequest, wait: Wait) -> Acquire {
    Acquire {
        request: RequestId { client: client_id, counter: 1 },
        attempt: 1,
        lowest_unanswered: 1,
        namespace: "a".to_owned(),
        locks,
        owner: "a".to_owned(),
        lease,
        wait,
        ..Default::default()
    }
}

/// Builds an acquire with a dedicated lease.
fn dedicated_acquire(client_id: u64, locks: Vec<LockRequest>, wait: Wait) -> Operation {
    Operation::Acquire(acquire(client_id, locks, DEDICATED_LEASE, wait))
}

/// Returns requests for `count` locks numbered from `first`, with the shortest possible names.
fn lock_requests(first: u64, count: u64, mode: Mode) -> Vec<LockRequest> {
    (first..first + count).map(|number| LockRequest { name: format!("{number:x}"), mode }).collect()
}

fn granted_tokens(outcomes: &[Outcome]) -> Vec<FencingToken> {
    let tokens = |outcome: &Outcome| match outcome {
        Outcome::Granted(granted) => granted.grants.iter().map(|grant| grant.token).collect::<Vec<_>>(),
        other => panic!("expected Granted, got {other:?}"),
    };
    outcomes.iter().flat_map(tokens).collect()
}

fn largest_acquire(client_id: u64) -> Acquire {
    let locks = lock_requests(client_id * LOCKS_PER_ACQUIRE_MAX, LOCKS_PER_ACQUIRE_MAX, Mode::Exclusive);
    acquire(client_id, locks, DEDICATED_LEASE, Wait::Try)
}

/// Each command acquires 64 locks.
pub(super) fn acquire_many() -> u64 {
    let operations = (1..).map(largest_acquire).map(Operation::Acquire);
    let outcomes = measure_apply(&mut LogDriver::new(), fill_entry(operations)).outcomes;
    assert!(granted_tokens(&outcomes).len() > 5_000);
    1
}

/// Each command releases 1,024 locks that have no waiters.
pub(super) fn release_many() -> u64 {
    let mut log = LogDriver::new();
    let mut held = Vec::new();
    for first in 0..2 {
        let make = |client_id: u64| largest_acquire(first * 10_000 + client_id);
        let operations: Vec<_> = fill_entry((1..).map(|client_id| Operation::Acquire(make(client_id))));
        let names: Vec<_> = (1..=operations.len() as u64).flat_map(|client_id| make(client_id).locks).collect();
        let tokens = granted_tokens(&log.apply(operations).outcomes);
        held.extend(names.into_iter().zip(tokens).map(|(lock, token)| HeldLock { name: lock.name, token }));
    }
    let release = |locks: &[HeldLock]| {
        Operation::Release(Release {
            namespace: "a".to_owned(),
            locks: locks.to_vec(),
            all_or_nothing: false,
            exit_status: None,
        })
    };
    let operations = fill_entry(held.chunks(1_024).map(release));
    assert!(operations.len() > 5);
    measure_apply(&mut log, operations);
    1
}

/// Each command renews 1,000 leases.
pub(super) fn renew_many() -> u64 {
    let mut log = LogDriver::new();
    let make = |client_id| dedicated_acquire(client_id, lock_requests(client_id, 1, Mode::Exclusive), Wait::Try);
    let mut leases = Vec::new();
    while leases.len() < 30_000 {
        let first = 1 + leases.len() as u64;
        for outcome in log.apply((first..first + 3_000).map(make).collect()).outcomes {
            let Outcome::Granted(granted) = outcome else { panic!("expected Granted, got {outcome:?}") };
            leases.push(granted.lease);
        }
    }
    let renew = |leases: &[LeaseId]| {
        let make = |lease: &LeaseId| RenewLease { lease: *lease, ttl_ms: None, exact_for_token: None };
        Operation::Renew(Renew { leases: leases.iter().map(make).collect(), all_or_nothing: false })
    };
    let operations = fill_entry(leases.chunks(1_000).map(renew));
    assert!(operations.len() > 5);
    measure_apply(&mut log, operations);
    1
}

/// Closes a session that holds 1,000 locks.
pub(super) fn close_session() -> u64 {
    let mut log = LogDriver::new();
    log.apply(vec![open_session(1)]);
    let lease = LeaseRequest::Session { session: session_id(1) };
    for first in (0..ENDED_GRANTS_MAX as u64).step_by(50) {
        let mut acquire = acquire(1 + first, lock_requests(first, 50, Mode::Exclusive), lease, Wait::Try);
        "default".clone_into(&mut acquire.namespace);
        granted_tokens(&log.apply(vec![Operation::Acquire(acquire)]).outcomes);
    }
    let events = measure_apply(&mut log, vec![Operation::CloseLease(CloseLease { lease: session_id(1) })]).events;
    assert!(events.len() > ENDED_GRANTS_MAX);
    1
}

/// Applies an entry in which each command queues for 64 held locks. Returns the number of waiters.
fn enqueue_waiters(log: &mut LogDriver, apply_entry: impl Fn(&mut LogDriver, Vec<Operation>)) -> u64 {
    let locks = || lock_requests(0, LOCKS_PER_ACQUIRE_MAX, Mode::Exclusive);
    let held = dedicated_acquire(1, locks(), Wait::Try);
    log.apply(vec![held]);
    let make = |client_id| dedicated_acquire(client_id, locks(), WAIT);
    let operations = fill_entry((2..).map(make));
    let waiters = operations.len() as u64;
    assert!(waiters > 200);
    apply_entry(log, operations);
    waiters
}

/// Each command queues for 64 locks.
pub(super) fn enqueue_many() -> u64 {
    enqueue_waiters(&mut LogDriver::new(), |log, operations| drop(measure_apply(log, operations)));
    1
}

/// Each command cancels a wait for 64 locks.
pub(super) fn cancel_many() -> u64 {
    let mut log = LogDriver::new();
    let waiters = enqueue_waiters(&mut log, |log, operations| drop(log.apply(operations)));
    let cancel = |client_id| {
        let request = RequestId { client: client_id, counter: 1 };
        Operation::CancelAcquire(CancelAcquire { request, attempt: 1, unless_renewed: false })
    };
    measure_apply(&mut log, (2..2 + waiters).map(cancel).collect());
    1
}

/// One release grants the lock to a large number of shared waiters.
pub(super) fn grant_shared_waiters() -> u64 {
    const WAITERS: u64 = 20_000;
    let mut log = LogDriver::new();
    let lock = |mode| lock_requests(0, 1, mode);
    let held = log.apply(vec![dedicated_acquire(1, lock(Mode::Exclusive), Wait::Try)]).outcomes;
    for first in (0..WAITERS).step_by(1_000) {
        let make = |client_id| dedicated_acquire(client_id, lock(Mode::Shared), WAIT);
        log.apply((2 + first..1_002 + first).map(make).collect());
    }
    let locks = vec![HeldLock { name: "0".to_owned(), token: granted_tokens(&held)[0] }];
    let release =
        Operation::Release(Release { namespace: "a".to_owned(), locks, all_or_nothing: false, exit_status: None });
    let events = measure_apply(&mut log, vec![release]).events;
    assert!(events.iter().filter(|event| matches!(event.kind, EventKind::Granted { .. })).count() > 1_000);
    1
}

/// Try-locks on a lock with many shared holders, each with an owner and metadata of maximum size.
pub(super) fn deny_try_locks() -> u64 {
    let mut log = LogDriver::new();
    let shared_acquire = |client_id| {
        let mut acquire = acquire(client_id, lock_requests(0, 1, Mode::Shared), DEDICATED_LEASE, Wait::Try);
        acquire.owner = "o".repeat(256);
        acquire.metadata = "m".repeat(1_024);
        Operation::Acquire(acquire)
    };
    log.apply((1..=16).map(shared_acquire).collect());
    let make = |client_id| dedicated_acquire(client_id, lock_requests(0, 1, Mode::Exclusive), Wait::Try);
    let outcomes = measure_apply(&mut log, fill_entry((100..).map(make))).outcomes;
    assert!(outcomes.len() > 1_000 && outcomes.iter().all(|outcome| matches!(outcome, Outcome::Held(_))));
    1
}

/// Thousands of sessions each hold their own lock, and then all request the same additional lock. Every acquire
/// specifies an actor, so that it takes part in deadlock detection.
pub(super) fn detect_deadlocks() -> u64 {
    const CLIENTS: u64 = 3_000;
    let mut log = LogDriver::new();
    log.apply((0..CLIENTS).map(open_session).collect());
    let make = |client_id: u64, counter, lock, wait| {
        let lease = LeaseRequest::Session { session: session_id(client_id) };
        let mut acquire = acquire(client_id, lock_requests(lock, 1, Mode::Exclusive), lease, wait);
        "default".clone_into(&mut acquire.namespace);
        acquire.actor = Some("a".into());
        acquire.request.counter = counter;
        Operation::Acquire(acquire)
    };
    log.apply((0..CLIENTS).map(|client_id| make(client_id, 1, 1 + client_id, Wait::Try)).collect());
    let operations = fill_entry((0..CLIENTS).map(|client_id| make(client_id, 2, 0, WAIT)));
    let outcomes = measure_apply(&mut log, operations).outcomes;
    assert!(outcomes.len() > 1_000 && matches!(outcomes[1_000], Outcome::Queued(_)), "{:?}", outcomes[1_000]);
    1
}

/// Commands request locks with many shared holders while more leases are due than one entry can expire.
pub(super) fn scan_shared_holders() -> u64 {
    const LOCKS: u64 = 8;
    const SHARED_HOLDERS: u64 = 1_100;
    const EXPIRED_LEASES: u64 = 60_000;
    let mut log = LogDriver::new();
    let shared_acquire = |client_id| dedicated_acquire(client_id, lock_requests(0, LOCKS, Mode::Shared), Wait::Try);
    log.apply((1..=SHARED_HOLDERS).map(shared_acquire).collect());
    for first in (0..EXPIRED_LEASES).step_by(3_000) {
        let short_lived_acquire = |client_id| {
            let lease = LeaseRequest::Dedicated { ttl_ms: 1_000 };
            Operation::Acquire(acquire(client_id, lock_requests(client_id, 1, Mode::Exclusive), lease, Wait::Try))
        };
        log.apply((10_000 + first..13_000 + first).map(short_lived_acquire).collect());
    }
    let (entry, batch) = log.next_entry(1_100, Vec::new());
    log.machine.apply(entry, &batch);
    let make = |client_id| dedicated_acquire(client_id, lock_requests(0, LOCKS, Mode::Exclusive), Wait::Try);
    let operations = fill_entry((1_000_000..).map(make));
    assert!(operations.len() > 500);
    measure_apply(&mut log, operations);
    1
}

/// A request for one permit of a semaphore. Consecutive clients cycle through all priorities.
fn wait_for_permit(client_id: u64) -> Operation {
    let locks = lock_requests(0, 1, Mode::Permits { permits: 1, limit: 1 });
    let priority = (client_id % (2 * PRIORITY_MAX as u64 + 1)) as i32 - PRIORITY_MAX;
    Operation::Acquire(Acquire { priority, ..acquire(client_id, locks, DEDICATED_LEASE, WAIT) })
}

/// Returns a log whose semaphore has one holder and this many waiters.
fn log_with_queue(waiter_count: u64) -> LogDriver {
    let mut log = LogDriver::new();
    let clients: Vec<u64> = (1..=waiter_count + 1).collect();
    for clients in clients.chunks(ENTRY_COMMANDS_MAX) {
        log.apply(clients.iter().copied().map(wait_for_permit).collect());
    }
    assert_eq!(log.machine.table_sizes().waits as u64, waiter_count);
    log
}

/// Each command joins a queue of nearly 100,000 waiters, in which all priorities are in use.
pub(super) fn enqueue_with_priorities() -> u64 {
    let operations = fill_entry((1_000_000..).map(wait_for_permit));
    let mut log = log_with_queue(100_000 - operations.len() as u64);
    let outcomes = measure_apply(&mut log, operations).outcomes;
    assert!(outcomes.len() > 2_000 && outcomes.iter().all(|outcome| matches!(outcome, Outcome::Queued(_))));
    1
}

/// The commands pause and resume a semaphore with 100,000 waiters, in turn.
pub(super) fn change_limit() -> u64 {
    let set = |slot_count| {
        let limit = StoredLimit { slot_count, ..StoredLimit::default() };
        let setting = Setting::Semaphore { namespace: "a".to_owned(), name: "0".to_owned(), limit };
        Operation::ChangeSetting(ChangeSetting::Set(setting))
    };
    let outcomes =
        measure_apply(&mut log_with_queue(100_000), fill_entry([0, 1].into_iter().cycle().map(set))).outcomes;
    assert!(outcomes.iter().all(|outcome| *outcome == Outcome::Done));
    1
}
