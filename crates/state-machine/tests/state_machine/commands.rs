//! What each command answers, and what it refuses.

use crate::log::*;
use crate::shorthands::*;
use leasehold_state_machine::*;

pub(crate) fn field(refusal: &Refusal) -> &str {
    match refusal {
        Refusal::Invalid { field, .. } => field,
        other => panic!("not a bad field: {other:?}"),
    }
}

#[test]
fn nothing_comes_before_founding_and_only_the_first_counts() {
    let mut log = Log::empty(Bounds::default());
    assert_eq!(log.refused(0, try_lock(id(1, 1), "a", 5_000)), Refusal::NotFounded);
    assert_eq!(log.refused(0, Operation::Tick), Refusal::NotFounded);
    assert_eq!(log.machine.cluster(), None);
    for (cluster, counter_start) in [(1, 500), (2, 1_000), (1, 1_500)] {
        let found = Found { cluster: ClusterId(cluster), counter_start, limits: Limits::default(), level: LEVEL_MAX };
        assert_eq!(log.one(0, Operation::Found(found)), Outcome::Founded);
        assert_eq!(log.machine.cluster(), Some(ClusterId(1)));
    }
    assert_eq!(log.granted(0, try_lock(id(1, 1), "a", 5_000)).grants[0].token, FencingToken(500));
}

#[test]
fn command_is_refused_after_its_call_has_ended() {
    let mut log = Log::founded();
    let leader = log.leader;
    let in_time = command(try_lock(id(1, 1), "a", 5_000), Some(100));
    assert!(matches!(log.batch(100, leader, vec![in_time.clone()])[0], Outcome::Granted(_)));
    let late = log.batch(101, leader, vec![in_time]).remove(0);
    let expected = Refusal::TooLate { not_after: LogTime(100), now: LogTime(101) };
    assert_eq!(late, Outcome::Refused(expected));
}

#[test]
fn bad_fields_are_named_and_change_nothing() {
    let mut log = Log::founded();
    let good = || acquire_of(id(1, 1), &["a"], 5_000, Wait::For { wait_ms: 1_000 });
    type Change = fn(&mut Acquire);
    let cases: &[(&str, Change)] = &[
        ("namespace", |a| a.namespace.clear()),
        ("namespace", |a| a.namespace = "x\0y".into()),
        ("namespace", |a| a.namespace = "n".repeat(NAMESPACE_BYTES_MAX + 1)),
        ("locks", |a| a.locks.clear()),
        ("locks", |a| a.locks = vec![a.locks[0].clone(); 65]),
        ("locks[0].name", |a| a.locks[0].name.clear()),
        ("locks[0].name", |a| a.locks[0].name = "n".repeat(513)),
        ("locks[0].name", |a| a.locks[0].name = "line\nfeed".into()),
        ("locks[0].name", |a| a.locks[0].name = "c1 \u{85}".into()),
        ("locks[1].name", |a| a.locks.push(a.locks[0].clone())),
        ("owner", |a| a.owner.clear()),
        ("owner", |a| a.owner = "tab\t".into()),
        ("owner", |a| a.owner = "o".repeat(257)),
        ("metadata", |a| a.metadata = "m".repeat(1_025)),
        ("ttl_ms", |a| a.lease = LeaseRequest::Own { ttl_ms: 99 }),
        ("ttl_ms", |a| a.lease = LeaseRequest::Own { ttl_ms: u64::MAX }),
        ("wait_ms", |a| a.wait = Wait::For { wait_ms: 0 }),
        ("wait_ms", |a| a.wait = Wait::For { wait_ms: 30_001 }),
        ("attempt", |a| a.attempt = 0),
        ("request_id.counter", |a| a.request.counter = 0),
        ("lowest_unanswered", |a| a.lowest_unanswered = 2),
    ];
    log.tick(1);
    let before = log.machine.rows();
    for (expected, change) in cases {
        let mut bad = good();
        change(&mut bad);
        assert_eq!(field(&log.refused(1, Operation::Acquire(bad))), *expected);
        // Only the applied entry changes, in the header row.
        assert_eq!(log.machine.rows()[1..], before[1..]);
    }
    for (namespace, name, expected) in [("", "a", "namespace"), ("app", "", "name"), ("app", "\r", "name")] {
        let bad = Release {
            namespace: namespace.into(),
            locks: vec![HeldLock { name: name.into(), token: FencingToken(START) }],
            all_or_nothing: false,
        };
        assert_eq!(field(&log.refused(1, Operation::Release(bad))), expected);
    }
    log.granted(1, Operation::Acquire(good()));
}

#[test]
fn problem_of_a_bad_field_states_the_limit() {
    let mut log = Log::founded();
    let refusal = log.refused(0, try_lock(id(1, 1), &"n".repeat(600), 5_000));
    assert_eq!(refusal.to_string(), "locks[0].name: must be at most 512 bytes long, not 600");
    let refusal = log.refused(0, try_lock(id(1, 1), "a", 5));
    assert_eq!(refusal.to_string(), "ttl_ms: 5 is not between 100 and 86400000");
}

#[test]
fn several_locks_are_all_or_nothing() {
    let mut log = Log::founded();
    let b = log.granted(0, try_lock(id(1, 1), "b", 60_000)).grants[0].token;
    let both = |counter, wait| Operation::Acquire(acquire_of(id(2, counter), &["a", "b"], 60_000, wait));
    let Outcome::Held(held) = log.one(1, both(1, Wait::Try)) else { panic!("b is held") };
    assert_eq!((held.name.as_str(), held.holders[0].token), ("b", b));
    assert_eq!(log.holder("a"), None);
    log.queued(2, both(2, Wait::For { wait_ms: 10_000 }));
    // The blocked request keeps its other lock idle, so that no request overtakes it there.
    assert!(matches!(log.one(3, try_lock(id(3, 1), "a", 5_000)), Outcome::Held(held) if held.holders.is_empty()));
    log.released(4, "b", b);
    let (_, granted) = log.grants().remove(0);
    let names: Vec<&str> = granted.grants.iter().map(|grant| grant.name.as_str()).collect();
    assert_eq!(names, ["a", "b"]);
    assert!(granted.grants[0].token < granted.grants[1].token);
    // The lease lives until its last lock is released. The request is answered with what is left.
    log.released(5, "a", granted.grants[0].token);
    let rest = log.granted(6, both(2, Wait::Try));
    assert_eq!(*rest.grants, granted.grants[1..]);
    log.released(7, "b", granted.grants[1].token);
    assert_eq!(log.machine.lease_left_ms(granted.lease), None);
}

#[test]
fn later_attempt_keeps_its_place_and_waits_anew() {
    let mut log = Log::founded();
    let first = log.granted(0, try_lock(id(1, 1), "a", 60_000)).grants[0].token;
    assert_eq!(log.queued(0, wait_lock(id(2, 1), "a", 60_000, 1_000)).ahead, 0);
    assert_eq!(log.queued(0, wait_lock(id(3, 1), "a", 60_000, 9_000)).ahead, 1);
    // The same attempt again re-arms nothing, and ends no other call.
    assert_eq!(log.queued(500, wait_lock(id(2, 1), "a", 60_000, 1_000)).deadline, LogTime(1_000));
    assert!(log.events.is_empty());
    let rearmed = log.queued(1_000, attempt(wait_lock(id(2, 1), "a", 60_000, 1_000), 2));
    assert_eq!(rearmed.deadline, LogTime(2_000));
    assert!(matches!(&log.events[..], [Event { kind: EventKind::Queued { attempt: 2, .. }, .. }]));
    assert_eq!(log.refused(1_100, wait_lock(id(2, 1), "a", 60_000, 1_000)), Refusal::Superseded { attempt: 1, by: 2 });
    log.released(1_500, "a", first);
    assert_eq!(log.grants()[0].0, id(2, 1));
}

#[test]
fn later_attempt_after_the_wait_ended_queues_at_the_end() {
    let mut log = Log::founded();
    log.granted(0, try_lock(id(1, 1), "a", 60_000));
    log.queued(0, wait_lock(id(2, 1), "a", 60_000, 1_000));
    log.queued(0, wait_lock(id(3, 1), "a", 60_000, 9_000));
    let again = log.one(1_001, wait_lock(id(2, 1), "a", 60_000, 1_000));
    assert_eq!(again, Outcome::Ended(Ended { reason: LossReason::Expired, token: None }));
    log.queued(1_002, attempt(wait_lock(id(2, 1), "a", 60_000, 1_000), 2));
    assert_eq!(log.waiters("a"), [id(3, 1), id(2, 1)]);
}

#[test]
fn later_try_of_a_waiting_request_gives_up_its_place() {
    let mut log = Log::founded();
    log.granted(0, try_lock(id(1, 1), "a", 60_000));
    log.queued(0, wait_lock(id(2, 1), "a", 60_000, 1_000));
    assert!(
        matches!(log.one(1, attempt(try_lock(id(2, 1), "a", 60_000), 2)), Outcome::Held(held) if held.waiters == 0)
    );
    assert!(matches!(&log.events[..], [Event { kind: EventKind::WaitEnded { attempt: 1, .. }, .. }]));
}

/// A client could otherwise open them in one namespace after the other.
#[test]
fn sessions_are_bounded_in_all_namespaces_together() {
    let mut log = Log::founded_with(Limits::default(), Bounds { leases_max: 1, ..Bounds::default() });
    open_sessions(&mut log, 1, 1_000);
    let Operation::OpenSession(open) = open_session(session(2), 1_000) else { panic!("it opens a session") };
    let elsewhere = Operation::OpenSession(OpenSession { namespace: "another".into(), ..open });
    assert_eq!(log.refused(0, elsewhere), Refusal::LimitReached { limit: "cluster_leases_max".into(), max: 1 });
}

#[test]
fn capacities_refuse_and_releases_and_renewals_still_work() {
    let limits = Limits { leases_max: 2, waiters_per_lock_max: 1, ..Limits::default() };
    let mut log = Log::founded_with(limits, Bounds::default());
    let reached = |limit: &str, max| Refusal::LimitReached { limit: limit.into(), max };
    let first = log.granted(0, try_lock(id(1, 1), "a", 60_000));
    // A waiter counts, because it will make a lease.
    log.queued(0, wait_lock(id(2, 1), "a", 60_000, 1_000));
    assert_eq!(log.refused(0, try_lock(id(3, 1), "b", 60_000)), reached("leases_max", 2));
    let lowered = Limits { leases_max: 0, ttl_ms_max: 200, name_bytes_max: 0, ..Limits::default() };
    assert_eq!(log.one(0, Operation::SetLimits(SetLimits { namespace: None, limits: lowered })), Outcome::Done);
    assert_eq!(log.renewed(1, first.lease, None), alive(60_000));
    let too_long = Renewed::TtlOutOfRange { min_ms: 100, max_ms: 200 };
    assert_eq!(log.renewed(1, first.lease, Some(70_000)), too_long);
    // The wait was admitted before, so it still ends with a grant.
    assert!(log.released(2, "a", first.grants[0].token).released);
    assert_eq!(log.grants().len(), 1);
    let raised = Limits { waiters_per_lock_max: 1, ..Limits::default() };
    log.one(2, Operation::SetLimits(SetLimits { namespace: Some(NS.into()), limits: raised }));
    log.queued(3, wait_lock(id(5, 1), "a", 60_000, 1_000));
    assert_eq!(log.refused(3, wait_lock(id(6, 1), "a", 60_000, 1_000)), reached("waiters_per_lock_max", 1));
    assert_eq!(log.machine.limits("another").leases_max, 0);
    assert_eq!(log.machine.limits(NS).leases_max, Limits::default().leases_max);
}

#[test]
fn full_instance_table_refuses_new_instances_and_forgets_none() {
    let bounds = Bounds { instances_max: 2, ..Bounds::default() };
    let mut log = Log::founded_with(Limits::default(), bounds);
    log.granted(0, try_lock(id(1, 1), "a", 1_000));
    log.granted(0, try_lock(id(2, 1), "b", 1_000));
    let refused = Refusal::LimitReached { limit: "instances_max".into(), max: 2 };
    assert_eq!(log.refused(1, try_lock(id(3, 1), "c", 1_000)), refused);
    assert_eq!(log.refused(1, cancel(id(3, 1), 1)), refused);
    log.granted(2, try_lock(id(1, 2), "c", 1_000));
    // Marks are forgotten in log time, which makes room.
    log.granted(REMEMBER_MS + 1, try_lock(id(3, 1), "d", 1_000));
    assert_eq!(log.refused(REMEMBER_MS + 2, try_lock(id(4, 1), "e", 1_000)), refused);
}

#[test]
fn limits_that_contradict_each_other_are_refused() {
    let mut log = Log::founded();
    let set = |limits| Operation::SetLimits(SetLimits { namespace: None, limits });
    let bad = Limits { ttl_ms_min: 500, ttl_ms_max: 400, ..Limits::default() };
    assert_eq!(field(&log.refused(0, set(bad))), "limits.ttl_ms_max");
    assert_eq!(field(&log.refused(0, set(Limits { ttl_ms_min: 0, ..Limits::default() }))), "limits.ttl_ms_min");
    let bounds = Bounds { limited_namespaces_max: 0, ..Bounds::default() };
    let mut log = Log::founded_with(Limits::default(), bounds);
    let own = SetLimits { namespace: Some("x".into()), limits: Limits::default() };
    assert!(matches!(log.refused(0, Operation::SetLimits(own)), Refusal::LimitReached { .. }));
}

#[test]
fn level_rises_and_never_falls() {
    let mut log = Log::empty(Bounds::default());
    let found = Found { cluster: ClusterId(7), counter_start: START, limits: Limits::default(), level: LEVEL_FIRST };
    log.one(0, Operation::Found(found));
    assert_eq!(log.machine.level(), LEVEL_FIRST);
    let shared = with(try_lock(id(1, 1), "a", 5_000), |a| a.locks[0].mode = Mode::Shared);
    assert_eq!(log.refused(0, shared.clone()), Refusal::Level { needed: 2, level: LEVEL_FIRST });
    assert_eq!(log.one(0, Operation::SetLevel(SetLevel { level: LEVEL_MAX })), Outcome::Done);
    log.granted(0, shared);
    let below = log.refused(0, Operation::SetLevel(SetLevel { level: LEVEL_FIRST }));
    assert_eq!(below, Refusal::Level { needed: LEVEL_FIRST, level: LEVEL_MAX });
    // The tables do not check what this build supports. Otherwise nodes of different builds would diverge.
    assert_eq!(log.one(0, Operation::SetLevel(SetLevel { level: LEVEL_MAX + 1 })), Outcome::Done);
}

#[test]
fn cancel_in_a_long_queue_is_not_a_walk() {
    const WAITERS: u64 = 10_000;
    let mut log = Log::founded();
    log.granted(0, try_lock(id(0, 1), "a", 60_000));
    for start in (1..=WAITERS).step_by(1_000) {
        log.entry(0, (start..start + 1_000).map(|n| wait_lock(id(n, 1), "a", 60_000, 30_000)).collect());
    }
    assert_eq!(log.machine.lock(NS, "a").map(|lock| lock.waiters.len()), Some(WAITERS as usize));
    // From the end, so that all others are ahead of each of them.
    for start in (1..=WAITERS).rev().step_by(1_000) {
        let outcomes = log.entry(1, (0..1_000).map(|n| cancel(id(start - n, 1), 1)).collect());
        assert!(outcomes.iter().all(|outcome| *outcome == Outcome::Cancelled(Cancelled::LeftQueue)));
    }
    assert_eq!(log.waiters("a"), []);
}

/// A try is refused without a log entry only if the log could say nothing else. A session of another namespace is
/// refused as invalid.
#[test]
fn a_try_that_would_be_refused_is_for_the_log_to_answer() {
    let mut log = Log::founded();
    open_sessions(&mut log, 2, 60_000);
    let elsewhere = |operation| with(operation, |acquire| acquire.namespace = "elsewhere".into());
    log.granted(0, try_in(1, 1, "a", EXCLUSIVE));
    log.granted(0, elsewhere(try_lock(id(9, 1), "a", 60_000)));
    let busy = |operation| match operation {
        Operation::Acquire(acquire) => log.machine.busy(&acquire, log.machine.now()).is_some(),
        other => panic!("{other:?}"),
    };
    assert!(busy(try_in(2, 1, "a", EXCLUSIVE)) && busy(elsewhere(try_lock(id(2, 1), "a", 60_000))));
    assert!(!busy(elsewhere(try_in(2, 1, "a", EXCLUSIVE))), "its session is not open there");
}

/// Followers must hear of these entries at once, because calls may wait for them there.
#[test]
fn an_entry_says_whether_it_ends_waits() {
    let mut log = Log::founded();
    let mut ends_waits = |at, operations: Vec<Operation>| {
        let outcomes = log.entry(at, operations);
        let token = outcomes.iter().find_map(|outcome| match outcome {
            Outcome::Granted(granted) => Some(granted.grants[0].token),
            _ => None,
        });
        (Effects { outcomes, events: log.events.clone() }.ended_waits() > 0, token)
    };
    let (ends, token) = ends_waits(0, vec![try_lock(id(1, 1), "a", 60_000), try_lock(id(1, 2), "b", 60_000)]);
    assert!(!ends, "grants at once are answers");
    assert!(!ends_waits(0, vec![wait_lock(id(2, 1), "a", 60_000, 10_000)]).0);
    assert!(!ends_waits(0, vec![wait_lock(id(3, 1), "a", 60_000, 5_000)]).0);
    assert!(ends_waits(1, vec![release("a", token.unwrap())]).0, "the next one has it");
    assert!(ends_waits(5_001, vec![]).0, "one waited in vain");
    assert!(!ends_waits(5_002, vec![]).0);
}

#[test]
fn only_a_wait_behind_another_waiter_may_be_delayed() {
    let mut log = Log::founded();
    let [holder, first, second] = [1, 2, 3].map(|client| wait_lock(id(client, 1), "a", 60_000, 10_000));
    assert!(!log.machine.only_queues(&holder), "the lock is free");
    log.entry(0, vec![holder.clone()]);
    assert!(!log.machine.only_queues(&first), "the release may already be in flight");
    log.entry(0, vec![first.clone()]);
    assert!(log.machine.only_queues(&second));
    assert!(!log.machine.only_queues(&try_lock(id(4, 1), "a", 60_000)));
    log.entry(0, vec![second.clone()]);
    assert_eq!([holder, first, second].map(|repeated| log.machine.only_queues(&repeated)), [false, false, true]);
}
