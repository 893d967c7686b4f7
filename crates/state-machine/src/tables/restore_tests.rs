//! Tests with rows that match their hash but are inconsistent with each other. Only a bug could produce such rows.

use super::log::*;
use super::*;
use crate::StateMachine;
use crate::tables::keys::{SequenceNumber, WaiterId};
use crate::tables::rows::{LeaseEnd, RequestState, RequestedLock, Waiter};
use crate::{AccessEntry, CloseLease, FencingToken, LeaseId, LeaseRequest, Mode, Operation, Role, TokenHash};

/// The valid state that the tests corrupt.
struct Fixture {
    log: TestLog,
    /// Token of an exclusive grant with its own lease.
    exclusive_token: FencingToken,
    lease: LeaseId,
    sessions: [LeaseId; 2],
    /// One shared grant per session, both on the same lock.
    shared_tokens: [FencingToken; 2],
    /// The first waits for the exclusive lock with its own lease. The second waits for the same lock under the second
    /// session. The third is an upgrade of `shared_tokens[0]`.
    waiters: [WaiterId; 3],
}

fn fixture() -> Fixture {
    let mut log = TestLog::bootstrapped();
    let sessions = [LeaseId(1 << 64), LeaseId(2 << 64)];
    for session in sessions {
        log.apply(0, open_session(session, 60_000));
    }
    let in_session =
        |operation, session| modify_acquire(operation, |acquire| acquire.lease = LeaseRequest::Session { session });
    let share = |operation| modify_acquire(operation, |acquire| acquire.locks[0].mode = Mode::Shared);
    // Create two lock delays, two closed leases and some released leases.
    for (client, name) in [(1, "delayed"), (2, "delayed too")] {
        let delayed = modify_acquire(in_session(try_lock(req_id(client, 1), name, 1), sessions[0]), |acquire| {
            acquire.lock_delay_ms = 50_000
        });
        let token = log.expect_granted(0, delayed).grants[0].token;
        log.apply(0, force_release(name, token));
        let lease = log.expect_granted(0, try_lock(req_id(client, 2), &format!("{name}, closed"), 60_000)).lease;
        log.apply(0, Operation::CloseLease(CloseLease { lease }));
    }
    for counter in 10..50 {
        let token = log.expect_granted(0, try_lock(req_id(3, counter), "given back", 60_000)).grants[0].token;
        log.release(0, "given back", token);
    }
    // Make the newest record a lease end record.
    let lease = log.expect_granted(0, try_lock(req_id(3, 50), "closed last", 60_000)).lease;
    log.apply(0, Operation::CloseLease(CloseLease { lease }));
    let exclusive_token = log.expect_granted(0, try_lock(req_id(4, 1), "held", 60_000));
    let shared_tokens = sessions.map(|session| {
        let client = 5 + (session.0 >> 64) as u64;
        log.expect_granted(0, share(in_session(try_lock(req_id(client, 1), "shared", 1), session))).grants[0].token
    });
    log.expect_queued(0, lock_with_wait(req_id(8, 1), "held", 60_000, 30_000));
    log.expect_queued(0, in_session(lock_with_wait(req_id(7, 2), "held", 1, 30_000), sessions[1]));
    let upgrade = modify_acquire(lock_with_wait(req_id(6, 2), "shared", 1, 30_000), |acquire| {
        (acquire.lease, acquire.owner) = (LeaseRequest::Convert { token: shared_tokens[0] }, String::new());
    });
    log.expect_queued(0, upgrade);
    let waiters: Vec<_> = log.machine.tables().waiters.keys().copied().collect();
    let (lease, exclusive_token) = (exclusive_token.lease, exclusive_token.grants[0].token);
    Fixture { log, exclusive_token, lease, sessions, shared_tokens, waiters: waiters.try_into().unwrap() }
}

/// Applies `change`, recomputes the hash and reloads the rows. Returns the inconsistency that was reported, if any.
fn restore_error_after(change: impl FnOnce(&Fixture, &mut Tables)) -> Option<String> {
    let mut state = fixture();
    let mut machine = std::mem::take(&mut state.log.machine);
    change(&state, machine.tables_mut());
    // Recompute the hash, because the change bypassed the tracker.
    let rows = machine.to_rows().split_off(1);
    let header = machine.tables().header.clone();
    let header_hash = row_hash(HEADER_KEY, &tail::encode(&header));
    let state_hash = rows.iter().fold(header_hash, |sum, (key, value)| sum.wrapping_add(row_hash(key, value)));
    let header = (HEADER_KEY.to_vec(), tail::encode(&HeaderRow { header, state_hash }));
    match StateMachine::from_rows(std::iter::once(header).chain(rows)) {
        Ok(_) => None,
        Err(RestoreError::Inconsistent(message)) => Some(message),
        Err(other) => panic!("rejected, but not as inconsistent: {other}"),
    }
}

fn assert_rejected(expected: &str, change: impl FnOnce(&Fixture, &mut Tables)) {
    match restore_error_after(change) {
        Some(message) => assert!(message.contains(expected), "rejected with {message:?}, expected {expected:?}"),
        None => panic!("accepted, though {expected:?}"),
    }
}

fn waiter_mut(tables: &mut Tables, id: WaiterId) -> &mut Waiter {
    tables.waiters.get_mut(&id).unwrap()
}

#[test]
fn unmodified_rows_are_restored() {
    assert_eq!(restore_error_after(|_, _| {}), None);
}

#[test]
fn unallocated_ids_are_rejected() {
    assert_rejected("was never issued", |fixture, tables| tables.header.next_lease = fixture.lease.0 as u64);
    assert_rejected("never issued", |fixture, tables| tables.header.next_token = fixture.shared_tokens[1].0);
    assert_rejected("has an unallocated number", |fixture, tables| tables.header.next_waiter = fixture.waiters[2].0);
    assert_rejected("is duplicated or misnumbered", |_, tables| tables.header.next_delay_id -= 1);
    assert_rejected("lease end record", |_, tables| tables.header.next_sequence -= 1);
    assert_rejected("loss of", |_, tables| tables.header.next_sequence -= 2);
}

#[test]
fn inconsistent_leases_grants_and_requests_are_rejected() {
    assert_rejected("has the wrong type of id", |fixture, tables| {
        tables.leases.get_mut(&fixture.sessions[0]).unwrap().session = None
    });
    assert_rejected("has no grants", |fixture, tables| drop(tables.grants.remove(&fixture.exclusive_token)));
    assert_rejected("holds nothing", |fixture, tables| drop(tables.grants.remove(&fixture.shared_tokens[1])));
    // The request records a different token.
    assert_rejected("does not match its request", |fixture, tables| {
        let at = tables.requests.find(&req_id(4, 1)).unwrap();
        let RequestState::Granted { first_token, .. } = &mut tables.requests.row_mut(at).value.state else { panic!() };
        assert_eq!(*first_token, fixture.exclusive_token);
        first_token.0 += 1;
    });
}

#[test]
fn waiters_with_invalid_references_are_rejected() {
    assert_rejected("does not match its request", |fixture, tables| {
        waiter_mut(tables, fixture.waiters[0]).claim.locks = Box::default();
    });
    assert_rejected("does not match its request", |_, tables| {
        let at = tables.requests.find(&req_id(8, 1)).unwrap();
        tables.requests.row_mut(at).value.state = RequestState::TryLockDenied { until: LogTime(1) };
    });
    let not_open = "is not open in its namespace";
    assert_rejected(not_open, |fixture, tables| {
        waiter_mut(tables, fixture.waiters[1]).claim.lease = LeaseRequest::Session { session: fixture.lease };
    });
    assert_rejected(not_open, |fixture, tables| {
        waiter_mut(tables, fixture.waiters[1]).claim.namespace = "other".into()
    });
    let no_upgrade = "is not a shared grant of this lock, or is already being converted";
    // Upgrades of a different lock, of an exclusive grant, and of a lock that already has a pending upgrade.
    assert_rejected(no_upgrade, |fixture, tables| {
        let lock = tables.lock_of(tables.grants.get(&fixture.exclusive_token).unwrap()).clone();
        waiter_mut(tables, fixture.waiters[2]).claim.locks = [RequestedLock { lock, mode: Mode::Exclusive }].into();
    });
    assert_rejected(no_upgrade, |fixture, tables| {
        waiter_mut(tables, fixture.waiters[0]).claim.lease = LeaseRequest::Convert { token: fixture.exclusive_token };
    });
    assert_rejected(no_upgrade, |fixture, tables| {
        let requested = waiter_mut(tables, fixture.waiters[2]).claim.locks.clone();
        let claim = &mut waiter_mut(tables, fixture.waiters[1]).claim;
        (claim.lease, claim.locks) = (LeaseRequest::Convert { token: fixture.shared_tokens[1] }, requested.clone());
        // The earlier waiter is accepted as the upgrade, so the later one is rejected.
        let last = fixture.waiters[2];
        assert!(fixture.waiters[1] < last && waiter_mut(tables, last).claim.locks == requested);
    });
}

#[test]
fn waiters_with_foreign_or_repeated_locks_are_rejected() {
    let invalid_lock = "is outside its namespace, or is requested twice";
    // The first has its own lease and the last is an upgrade, so no session reveals their namespace.
    for waiter in [0, 2] {
        assert_rejected(invalid_lock, |fixture, tables| {
            waiter_mut(tables, fixture.waiters[waiter]).claim.namespace = "other".into();
        });
    }
    assert_rejected(invalid_lock, |fixture, tables| {
        let claim = &mut waiter_mut(tables, fixture.waiters[0]).claim;
        claim.locks = [claim.locks[0].clone(), claim.locks[0].clone()].into();
    });
}

#[test]
fn inconsistent_principals_and_owners_are_rejected() {
    let add_two_principals = |tables: &mut Tables| {
        let entry = |name: &str| AccessEntry {
            name: name.into(),
            role: Role::Use,
            namespaces: vec!["*".into()],
            tokens: vec![TokenHash::from_token(name.as_bytes())],
            configured: false,
            created_at: LogTime(0),
        };
        tables.import_access_entries(&[entry("a"), entry("b")], true);
    };
    assert_eq!(restore_error_after(|_, tables| add_two_principals(tables)), None);
    let changes: [fn(&mut AccessEntry); 3] = [
        |entry| entry.name = "a".into(),
        |entry| entry.tokens[0] = TokenHash::from_token(b"a"),
        |entry| entry.tokens.clear(),
    ];
    for change in changes {
        assert_rejected("has a duplicate name, an invalid number or invalid tokens", |_, tables| {
            add_two_principals(tables);
            change(&mut tables.access.entries.get_mut(&2).unwrap().entry);
        });
    }
    assert_rejected("principal 2 has an unallocated number", |_, tables| {
        add_two_principals(tables);
        tables.access.settings = None;
    });
    for (lease, principal_id) in [(LeaseId(1), 0), (LeaseId(1 << 64), 1)] {
        assert_rejected("or its principal", |_, tables| tables.set_lease_owner(lease, principal_id));
    }
    assert_rejected("or its principal", |_, tables| tables.set_waiter_owner(WaiterId(99), 0));
}

/// Modifies the lease end records in one chunk.
type LeaseEndMutation = fn(&mut [(LeaseId, LeaseEnd)]);

#[test]
fn inconsistent_end_records_and_lock_delays_are_rejected() {
    let loss_record = "loss record";
    let sequences = |tables: &Tables| tables.losses.sequence_numbers().collect::<Vec<SequenceNumber>>();
    assert_rejected(loss_record, |_, tables| {
        let first = sequences(tables)[0];
        tables.losses.get_by_sequence_mut(first).unwrap().1.sequence += 1;
    });
    assert_rejected(loss_record, |_, tables| {
        let sequences = sequences(tables);
        let token = tables.losses.get_by_sequence(sequences[0]).unwrap().1.token;
        tables.losses.get_by_sequence_mut(sequences[1]).unwrap().1.token = token;
    });
    assert_rejected(loss_record, |_, tables| {
        let sequences = sequences(tables);
        let lock = tables.losses.get_by_sequence(sequences[0]).unwrap().0.clone();
        tables.losses.get_by_sequence_mut(sequences[1]).unwrap().0 = lock;
    });
    for token in [
        |fixture: &Fixture, _: &Tables| fixture.exclusive_token,
        |_: &Fixture, tables: &Tables| FencingToken(tables.header.next_token),
    ] {
        assert_rejected("which never ended", |fixture, tables| {
            let (token, first) = (token(fixture, tables), sequences(tables)[0]);
            tables.losses.get_by_sequence_mut(first).unwrap().1.token = token;
        });
    }
    for lease in [
        |fixture: &Fixture, _: &Tables| fixture.lease.0 as u64,
        |_: &Fixture, tables: &Tables| tables.header.next_lease,
    ] {
        assert_rejected("is marked released, but has not ended", |fixture, tables| {
            let lease = lease(fixture, tables);
            let row = lease / 1_024;
            tables.released_leases.0.get_mut(&row).unwrap().bits[(lease % 1_024 / 64) as usize] |= 1 << (lease % 64);
        });
    }
    // A duplicate lease, a duplicate sequence number, and a sequence number that belongs to another chunk.
    let changes: [LeaseEndMutation; 3] = [
        |ends| ends[1].0 = ends[0].0,
        |ends| ends[1].1.sequence = ends[0].1.sequence,
        |ends| ends.last_mut().unwrap().1.sequence += 128,
    ];
    for change in changes {
        assert_rejected("is duplicated or misnumbered", |_, tables| {
            let chunk = tables.lease_ends.chunks().next().unwrap();
            change(tables.lease_ends.chunk_mut(chunk).unwrap().records.make_contiguous());
        });
    }
    assert_rejected("is duplicated or misnumbered", |_, tables| {
        let number = tables.delays_by_number.keys().next().copied().unwrap();
        let last = tables.delays.keys().last().cloned().unwrap();
        let delay = tables.delays.get_mut(&last).unwrap();
        assert_ne!(delay.id, number);
        delay.id = number;
    });
}

/// Formats the derived state, excluding slots and the deadline index.
fn derived_state(tables: &Tables) -> String {
    let namespaces =
        tables.namespaces.iter().map(|(name, namespace)| (name, namespace.lease_count, &namespace.sessions));
    let namespaces: Vec<_> = namespaces.collect();
    let Tables { actors, lock_delay_count, delays_by_number, .. } = tables;
    format!("{namespaces:?} {actors:?} {lock_delay_count} {delays_by_number:?}")
}

/// Compares the indexes with freshly rebuilt ones. A leaked entry would otherwise go unnoticed: it would not affect
/// responses for a long time, and a restart would remove it.
#[test]
fn ended_grants_and_waits_leave_no_index_entries() {
    let Fixture { mut log, exclusive_token, sessions, shared_tokens, .. } = fixture();
    let task = |operation, counter| {
        modify_acquire(operation, |acquire| {
            acquire.request = req_id(20, counter);
            acquire.lease = LeaseRequest::Session { session: sessions[1] };
            (acquire.actor, acquire.lock_delay_ms) = (Some("task".into()), 10);
        })
    };
    let token = log.expect_granted(1, task(try_lock(req_id(0, 0), "by a task", 1), 1)).grants[0].token;
    log.expect_queued(1, task(lock_with_wait(req_id(0, 0), "held", 1, 20_000), 2));
    log.expect_queued(1, task(lock_with_wait(req_id(0, 0), "shared", 1, 30_000), 3));
    let close = Operation::CloseLease(CloseLease { lease: sessions[0] });
    let steps = [
        release("by a task", token),
        cancel(req_id(20, 2), 2),
        force_release("shared", shared_tokens[1]),
        Operation::Tick,
        release("held", exclusive_token),
        close,
        Operation::Tick,
    ];
    for (at, step) in (2..).zip(steps) {
        log.apply(at * 7_000, step);
        let copy = StateMachine::from_rows(log.machine.to_rows()).unwrap();
        assert_eq!(derived_state(log.machine.tables()), derived_state(copy.tables()), "at {at}");
    }
    log.tick(200_000);
    log.tick(400_000);
    let tables = log.machine.tables();
    assert!(
        tables.actors.is_empty() && tables.namespaces.len() == 0 && tables.lock_delay_count == 0,
        "{}",
        derived_state(tables)
    );
}
