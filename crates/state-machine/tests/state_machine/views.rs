//! What readers are told of locks.

use crate::log::*;
use leasehold_state_machine::*;

/// The doors for Dapr and Redis clients ask this.
#[test]
fn a_lock_says_who_has_it() {
    let mut log = Log::founded();
    let occupant = |log: &Log| log.machine.occupant(NS, "a");
    assert_eq!(occupant(&log), Occupant::Nobody);
    let granted = log.granted(0, with(try_lock(id(1, 1), "a", 60_000), |acquire| acquire.lock_delay_ms = 5_000));
    let (token, lease) = (granted.grants[0].token, granted.lease);
    let (owner, left_ms) = ("owner-1".to_owned(), 60_000);
    let holding = Holding { token, owner, lease, session: false, lease_grants: 1, left_ms, renewals: 0 };
    assert_eq!(occupant(&log), Occupant::One(holding));
    log.one(0, force_release("a", token));
    assert_eq!(occupant(&log), Occupant::Delayed { left_ms: 5_001 });
    log.tick(5_001);
    assert_eq!(occupant(&log), Occupant::Nobody);
    for client in [2, 3] {
        let shared = with(try_lock(id(client, 1), "a", 60_000), |acquire| acquire.locks[0].mode = Mode::Shared);
        log.granted(5_001, shared);
        assert_eq!(occupant(&log), Occupant::Several { holders: client as usize - 1 });
    }
    let head = log.machine.lock_head(NS, "a", 1).unwrap();
    assert_eq!((head.holders.len(), head.holder_count), (1, 2));
    // A request waits, too.
    log.queued(5_001, wait_lock(id(4, 1), "a", 60_000, 9_000));
    let waiters = log.machine.lock_head(NS, "a", 1).unwrap().waiters;
    assert_eq!((waiters.len(), waiters[0].request, waiters[0].position), (1, id(4, 1), 1));
}

#[test]
fn locks_are_listed_by_prefix_a_page_at_a_time() {
    let mut log = Log::founded();
    for (name, counter) in ["job/1", "job/10", "job/2", "jobs", "k"].iter().zip(1..) {
        log.granted(0, try_lock(id(1, counter), name, 1_000));
    }
    log.granted(0, with(try_lock(id(1, 9), "job/3", 1_000), |a| a.namespace = "app2".into()));
    let names = |prefix: &str, after: Option<&str>, max: usize| -> Vec<String> {
        log.machine.locks(NS, prefix, after, max).into_iter().map(|lock| lock.name).collect()
    };
    assert_eq!(names("", None, 99), ["job/1", "job/10", "job/2", "jobs", "k"]);
    assert_eq!(names("job/", None, 2), ["job/1", "job/10"]);
    assert_eq!(names("job/", Some("job/10"), 2), ["job/2"]);
    assert_eq!(names("job/", Some("a"), 1), ["job/1"]);
    assert_eq!(names("job/", Some("z"), 1), [""; 0]);
    assert_eq!(names("nothing", None, 9), [""; 0]);
}

/// More waiters than one part has.
#[test]
fn the_longest_wait_is_found_in_parts() {
    const LOCKS: u64 = 2_000;
    let mut log = Log::founded();
    for lock in 1..=LOCKS {
        let name = format!("job/{lock}");
        log.granted(lock, try_lock(id(1, lock), &name, 60_000));
        log.queued(lock, wait_lock(id(2, lock), &name, 60_000, 9_000));
    }
    log.queued(LOCKS, wait_lock(id(3, 1), "job/7", 60_000, 9_000));
    let machine = &log.machine;
    let parts = || (0..).map_while(|part| machine.longest_wait_in_part(part));
    assert!(parts().count() > 1, "it is read in parts");
    assert_eq!(parts().max(), Some(LOCKS - 1), "since 1 ms of log time");

    let awaited = |prefix: &str, after: Option<&AwaitedLock>| {
        let parts =
            (0..).map_while(|part| machine.awaited_in_part(|namespace| namespace == NS, prefix, after, u64::MAX, part));
        parts.flatten().collect::<std::collections::BTreeSet<_>>()
    };
    let all = awaited("", None);
    let names: Vec<&str> = all.iter().map(|lock| lock.name.as_str()).collect();
    let expected: Vec<String> = (1..=LOCKS).map(|lock| format!("job/{lock}")).collect();
    assert_eq!(names, expected, "in the order of the waits, each with its oldest waiter");
    let seventh = all.iter().nth(6).unwrap();
    assert_eq!(awaited("", Some(seventh)).len() as u64, LOCKS - 7, "its younger waiter does not list it again");
    assert_eq!(awaited("job/200", None).len(), 2, "job/200 and job/2000");
    let page = |part| machine.awaited_in_part(|_| true, "", Some(seventh), seventh.waiter + 10, part);
    assert_eq!((0..).map_while(page).flatten().count(), 10, "only the waiters of one page are looked up");
}

#[test]
fn a_listing_goes_on_after_a_name_and_keeps_to_its_prefix() {
    let mut log = Log::founded();
    for (counter, name) in (1..).zip(["a", "aa", "b-1", "b-2", "c"]) {
        log.granted(0, try_lock(id(1, counter), name, 60_000));
    }
    let names = |prefix, after| {
        let locks = log.machine.locks(NS, prefix, after, 10);
        locks.into_iter().map(|lock| lock.name).collect::<Vec<_>>()
    };
    assert_eq!(names("b", None), ["b-1", "b-2"]);
    assert_eq!(names("b", Some("b-1")), ["b-2"]);
    // `after` lies before all names with the prefix.
    assert_eq!(names("b", Some("a")), ["b-1", "b-2"]);
}

#[test]
fn losses_are_remembered_up_to_the_bound_the_oldest_goes_first() {
    let bounds = Bounds { losses_max: 2, ..Bounds::default() };
    let mut log = Log::founded_with(Limits::default(), bounds);
    let tokens: Vec<FencingToken> = ["a", "b", "c"]
        .iter()
        .zip(1..)
        .map(|(name, counter)| {
            let token = log.granted(0, try_lock(id(1, counter), name, 1_000)).grants[0].token;
            log.one(0, force_release(name, token));
            token
        })
        .collect();
    assert_eq!(log.released(1, "a", tokens[0]), not_released(None));
    assert_eq!(log.machine.lock(NS, "a"), None);
    for (name, token) in [("b", tokens[1]), ("c", tokens[2])] {
        let remembered = not_released(Some(LossReason::Forced));
        assert_eq!(log.released(1, name, token), remembered);
        let last_lost = log.machine.lock(NS, name).and_then(|lock| lock.last_lost).expect("remembered");
        assert_eq!((last_lost.reason, last_lost.token), (LossReason::Forced, token));
    }
}

#[test]
fn sizes_are_counted_and_outlast_a_restart() {
    let mut log = Log::founded();
    for n in 1..=3 {
        log.one(0, open_session(LeaseId(n << 64), 60_000));
    }
    log.one(0, Operation::CloseLease(CloseLease { lease: LeaseId(1 << 64) }));
    log.granted(0, try_lock(id(1, 1), "a", 60_000));
    log.granted(0, try_lock(id(1, 2), "b", 60_000));
    log.queued(0, wait_lock(id(2, 1), "a", 60_000, 9_000));
    let sizes = Sizes { grants: 2, waits: 1, locks: 2, leases: 4, sessions: 2 };
    assert_eq!(log.machine.sizes(), sizes);
    log.restore(Bounds::default());
    assert_eq!(log.machine.sizes(), sizes);
}

/// All nodes apply the same entries, and only the leader counts them.
#[test]
fn only_entries_that_count_are_counted() {
    let mut log = Log::founded();
    let mut hand_over = |counting, client, at| {
        log.machine.set_counting(counting);
        let held = log.granted(at, try_lock(id(client, 1), "a", 60_000));
        log.queued(at, wait_lock(id(client + 1, 1), "a", 60_000, 9_000));
        log.released(at + 700, "a", held.grants[0].token);
        let next = log.grants()[0].1.grants[0].token;
        log.one(at + 700, force_release("a", next));
        log.machine.tally().clone()
    };
    let idle = hand_over(false, 1, 0);
    assert_eq!((idle.waits.iter().sum::<u64>(), idle.waited_ms), (0, 0));
    let tally = hand_over(true, 3, 1_000);
    assert_eq!(tally.leases_ended(), [("released", 1), ("expired", 0), ("cancelled", 0), ("forced", 1), ("closed", 0)]);
    let bucket = WAIT_BOUNDS_MS.iter().position(|bound| *bound == 1_000).unwrap();
    assert_eq!((tally.waits[bucket], tally.waits.iter().sum::<u64>(), tally.waited_ms), (1, 1, 700));
}
