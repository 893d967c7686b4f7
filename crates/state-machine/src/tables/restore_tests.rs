//! Rows that agree with their hash and contradict each other: no node writes them, so a defect made them.

use super::log::*;
use super::*;
use crate::StateMachine;
use crate::tables::keys::{Age, WaiterId};
use crate::tables::rows::{LeaseEnd, RequestState, Waiter, Wanted};
use crate::{AccessEntry, CloseLease, FencingToken, LeaseId, LeaseRequest, Mode, Operation, Role, TokenHash};

/// What the rows below are about.
struct State {
    log: Log,
    /// Of a lock that is held alone, under a lease of its own.
    held: FencingToken,
    lease: LeaseId,
    sessions: [LeaseId; 2],
    /// One grant of each session on a lock that they share.
    shared: [FencingToken; 2],
    /// The first waits for `held` under a lease of its own, the second under the second session. The third is an
    /// upgrade of `shared[0]`.
    waiters: [WaiterId; 3],
}

fn state() -> State {
    let mut log = Log::founded();
    let sessions = [LeaseId(1 << 64), LeaseId(2 << 64)];
    for session in sessions {
        log.one(0, open_session(session, 60_000));
    }
    let under = |operation, session| with(operation, |acquire| acquire.lease = LeaseRequest::Session { session });
    let share = |operation| with(operation, |acquire| acquire.locks[0].mode = Mode::Shared);
    // Two lock-delays, and two leases that were closed; some that were given back.
    for (client, name) in [(1, "delayed"), (2, "delayed too")] {
        let delayed =
            with(under(try_lock(id(client, 1), name, 1), sessions[0]), |acquire| acquire.lock_delay_ms = 50_000);
        let token = log.granted(0, delayed).grants[0].token;
        log.one(0, force_release(name, token));
        let lease = log.granted(0, try_lock(id(client, 2), &format!("{name}, closed"), 60_000)).lease;
        log.one(0, Operation::CloseLease(CloseLease { lease }));
    }
    for counter in 10..50 {
        let token = log.granted(0, try_lock(id(3, counter), "given back", 60_000)).grants[0].token;
        log.released(0, "given back", token);
    }
    // The end of a lease is to be the youngest of all.
    let lease = log.granted(0, try_lock(id(3, 50), "closed last", 60_000)).lease;
    log.one(0, Operation::CloseLease(CloseLease { lease }));
    let held = log.granted(0, try_lock(id(4, 1), "held", 60_000));
    let shared = sessions.map(|session| {
        let client = 5 + (session.0 >> 64) as u64;
        log.granted(0, share(under(try_lock(id(client, 1), "shared", 1), session))).grants[0].token
    });
    log.queued(0, wait_lock(id(8, 1), "held", 60_000, 30_000));
    log.queued(0, under(wait_lock(id(7, 2), "held", 1, 30_000), sessions[1]));
    let upgrade = with(wait_lock(id(6, 2), "shared", 1, 30_000), |acquire| {
        (acquire.lease, acquire.owner) = (LeaseRequest::Convert { token: shared[0] }, String::new());
    });
    log.queued(0, upgrade);
    let waiters: Vec<_> = log.machine.tables().waiters.keys().copied().collect();
    let (lease, held) = (held.lease, held.grants[0].token);
    State { log, held, lease, sessions, shared, waiters: waiters.try_into().unwrap() }
}

/// Builds tables from the rows after this change, with the hash that they have; why they were refused.
fn refusal(change: impl FnOnce(&State, &mut Tables)) -> Option<String> {
    let mut state = state();
    let mut machine = std::mem::take(&mut state.log.machine);
    change(&state, machine.tables_mut());
    // The header's hash does not know of the change.
    let rows = machine.rows().split_off(1);
    let header = machine.tables().header.clone();
    let header_hash = row_hash(HEADER_KEY, &tail::encode(&header));
    let state_hash = rows.iter().fold(header_hash, |sum, (key, value)| sum.wrapping_add(row_hash(key, value)));
    let header = (HEADER_KEY.to_vec(), tail::encode(&HeaderRow { header, state_hash }));
    match StateMachine::from_rows(std::iter::once(header).chain(rows)) {
        Ok(_) => None,
        Err(RestoreError::Inconsistent(what)) => Some(what),
        Err(other) => panic!("refused, but not as a contradiction: {other}"),
    }
}

fn assert_refused(why: &str, change: impl FnOnce(&State, &mut Tables)) {
    match refusal(change) {
        Some(what) => assert!(what.contains(why), "refused because {what:?}, not because {why:?}"),
        None => panic!("accepted, though {why:?}"),
    }
}

fn waiter(tables: &mut Tables, id: WaiterId) -> &mut Waiter {
    tables.waiters.get_mut(&id).unwrap()
}

#[test]
fn the_rows_as_they_are_make_a_machine() {
    assert_eq!(refusal(|_, _| {}), None);
}

#[test]
fn numbers_that_were_never_given_out_are_refused() {
    assert_refused("was never issued", |state, tables| tables.header.next_lease = state.lease.0 as u64);
    assert_refused("never issued", |state, tables| tables.header.next_token = state.shared[1].0);
    assert_refused("has an unallocated number", |state, tables| tables.header.next_waiter = state.waiters[2].0);
    assert_refused("is duplicated or misnumbered", |_, tables| tables.header.next_delay -= 1);
    assert_refused("lease end record", |_, tables| tables.header.next_loss -= 1);
    assert_refused("loss of", |_, tables| tables.header.next_loss -= 2);
}

#[test]
fn what_hangs_on_nothing_is_refused() {
    assert_refused("has the wrong type of id", |state, tables| {
        tables.leases.get_mut(&state.sessions[0]).unwrap().session = None
    });
    assert_refused("has no grants", |state, tables| drop(tables.grants.remove(&state.held)));
    assert_refused("holds nothing", |state, tables| drop(tables.grants.remove(&state.shared[1])));
    // Its request had another token.
    assert_refused("does not match its request", |state, tables| {
        let at = tables.requests.find(&id(4, 1)).unwrap();
        let RequestState::Granted { first, .. } = &mut tables.requests.row_mut(at).value.state else { panic!() };
        assert_eq!(*first, state.held);
        first.0 += 1;
    });
}

#[test]
fn waiters_that_hang_on_nothing_are_refused() {
    assert_refused("does not match its request", |state, tables| {
        waiter(tables, state.waiters[0]).claim.wanted = Box::default();
    });
    assert_refused("does not match its request", |_, tables| {
        let at = tables.requests.find(&id(8, 1)).unwrap();
        tables.requests.row_mut(at).value.state = RequestState::Held { until: LogTime(1) };
    });
    let not_open = "is not open in its namespace";
    assert_refused(not_open, |state, tables| {
        waiter(tables, state.waiters[1]).claim.lease = LeaseRequest::Session { session: state.lease };
    });
    assert_refused(not_open, |state, tables| waiter(tables, state.waiters[1]).claim.namespace = "other".into());
    let no_upgrade = "is not a shared grant of this lock, or is already being converted";
    // That of another lock; one that is held alone; one beside another.
    assert_refused(no_upgrade, |state, tables| {
        let lock = tables.lock_of(tables.grants.get(&state.held).unwrap()).clone();
        waiter(tables, state.waiters[2]).claim.wanted = [Wanted { lock, mode: Mode::Exclusive }].into();
    });
    assert_refused(no_upgrade, |state, tables| {
        waiter(tables, state.waiters[0]).claim.lease = LeaseRequest::Convert { token: state.held };
    });
    assert_refused(no_upgrade, |state, tables| {
        let wanted = waiter(tables, state.waiters[2]).claim.wanted.clone();
        let claim = &mut waiter(tables, state.waiters[1]).claim;
        (claim.lease, claim.wanted) = (LeaseRequest::Convert { token: state.shared[1] }, wanted.clone());
        // The first of the two in the queue is the upgrade that may be there.
        let last = state.waiters[2];
        assert!(state.waiters[1] < last && waiter(tables, last).claim.wanted == wanted);
    });
}

#[test]
fn callers_and_owners_that_contradict_each_other_are_refused() {
    let two = |tables: &mut Tables| {
        let entry = |name: &str| AccessEntry {
            name: name.into(),
            role: Role::Use,
            namespaces: vec!["*".into()],
            tokens: vec![TokenHash::of(name.as_bytes())],
            configured: false,
            since: LogTime(0),
        };
        tables.found_access(&[entry("a"), entry("b")], true);
    };
    assert_eq!(refusal(|_, tables| two(tables)), None);
    let changes: [fn(&mut AccessEntry); 3] =
        [|entry| entry.name = "a".into(), |entry| entry.tokens[0] = TokenHash::of(b"a"), |entry| entry.tokens.clear()];
    for change in changes {
        assert_refused("has a duplicate name, an invalid number or invalid tokens", |_, tables| {
            two(tables);
            change(&mut tables.access.entries.get_mut(&2).unwrap().entry);
        });
    }
    assert_refused("principal 2 has an unallocated number", |_, tables| {
        two(tables);
        tables.access.rules = None;
    });
    for (lease, caller) in [(LeaseId(1), 0), (LeaseId(1 << 64), 1)] {
        assert_refused("or its principal", |_, tables| tables.put_lease_owner(lease, caller));
    }
    assert_refused("or its principal", |_, tables| tables.put_waiter_owner(WaiterId(99), 0));
}

/// To the ends of leases that share a row.
type Change = fn(&mut [(LeaseId, LeaseEnd)]);

#[test]
fn ends_of_what_goes_on_are_refused() {
    let of_another = "loss record";
    let ages = |tables: &Tables| tables.losses.ages().collect::<Vec<Age>>();
    assert_refused(of_another, |_, tables| {
        let first = ages(tables)[0];
        tables.losses.row_mut(first).unwrap().1.number += 1;
    });
    assert_refused(of_another, |_, tables| {
        let ages = ages(tables);
        let token = tables.losses.row(ages[0]).unwrap().1.token;
        tables.losses.row_mut(ages[1]).unwrap().1.token = token;
    });
    assert_refused(of_another, |_, tables| {
        let ages = ages(tables);
        let lock = tables.losses.row(ages[0]).unwrap().0.clone();
        tables.losses.row_mut(ages[1]).unwrap().0 = lock;
    });
    for token in
        [|state: &State, _: &Tables| state.held, |_: &State, tables: &Tables| FencingToken(tables.header.next_token)]
    {
        assert_refused("which never ended", |state, tables| {
            let (token, first) = (token(state, tables), ages(tables)[0]);
            tables.losses.row_mut(first).unwrap().1.token = token;
        });
    }
    for lease in
        [|state: &State, _: &Tables| state.lease.0 as u64, |_: &State, tables: &Tables| tables.header.next_lease]
    {
        assert_refused("is marked released, but has not ended", |state, tables| {
            let lease = lease(state, tables);
            let row = lease / 1_024;
            tables.releases.0.get_mut(&row).unwrap().bits[(lease % 1_024 / 64) as usize] |= 1 << (lease % 64);
        });
    }
    // The same lease twice; the same number twice; a number that belongs into another row.
    let changes: [Change; 3] = [
        |ends| ends[1].0 = ends[0].0,
        |ends| ends[1].1.number = ends[0].1.number,
        |ends| ends.last_mut().unwrap().1.number += 128,
    ];
    for change in changes {
        assert_refused("is duplicated or misnumbered", |_, tables| {
            let chunk = tables.lease_ends.chunks().next().unwrap();
            change(tables.lease_ends.chunk_mut(chunk).unwrap().ends.make_contiguous());
        });
    }
    assert_refused("is duplicated or misnumbered", |_, tables| {
        let number = tables.delays_by_number.keys().next().copied().unwrap();
        let last = tables.delays.keys().last().cloned().unwrap();
        let delay = tables.delays.get_mut(&last).unwrap();
        assert_ne!(delay.number, number);
        delay.number = number;
    });
}

/// What follows from the rows, but for places in memory and among the deadlines.
fn derived(tables: &Tables) -> String {
    let namespaces = tables.namespaces.iter().map(|(name, of)| (name, of.leases, &of.sessions));
    let namespaces: Vec<_> = namespaces.collect();
    let Tables { actors, lock_delays, delays_by_number, .. } = tables;
    format!("{namespaces:?} {actors:?} {lock_delays} {delays_by_number:?}")
}

/// A leftover would not show in any answer for long, and a restart would clear it away.
#[test]
fn what_ends_leaves_nothing_behind() {
    let State { mut log, held, sessions, shared, .. } = state();
    let task = |operation, counter| {
        with(operation, |acquire| {
            acquire.request = id(20, counter);
            acquire.lease = LeaseRequest::Session { session: sessions[1] };
            (acquire.actor, acquire.lock_delay_ms) = (Some("task".into()), 10);
        })
    };
    let token = log.granted(1, task(try_lock(id(0, 0), "by a task", 1), 1)).grants[0].token;
    log.queued(1, task(wait_lock(id(0, 0), "held", 1, 20_000), 2));
    log.queued(1, task(wait_lock(id(0, 0), "shared", 1, 30_000), 3));
    let close = Operation::CloseLease(CloseLease { lease: sessions[0] });
    let steps = [
        release("by a task", token),
        cancel(id(20, 2), 2),
        force_release("shared", shared[1]),
        Operation::Tick,
        release("held", held),
        close,
        Operation::Tick,
    ];
    for (at, step) in (2..).zip(steps) {
        log.one(at * 7_000, step);
        let copy = StateMachine::from_rows(log.machine.rows()).unwrap();
        assert_eq!(derived(log.machine.tables()), derived(copy.tables()), "at {at}");
    }
    log.tick(200_000);
    log.tick(400_000);
    let tables = log.machine.tables();
    assert!(tables.actors.is_empty() && tables.namespaces.len() == 0 && tables.lock_delays == 0, "{}", derived(tables));
}
