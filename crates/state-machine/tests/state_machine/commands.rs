//! Tests for the outcomes and rejections of each command.

use crate::limits::change_limits;
use crate::log::*;
use crate::session_helpers::*;
use leasehold_state_machine::*;

pub(crate) fn invalid_field(rejection: &Rejection) -> &str {
    match rejection {
        Rejection::Invalid { field, .. } => field,
        other => panic!("not a bad field: {other:?}"),
    }
}

#[test]
fn bootstrap_is_required_first_and_applies_only_once() {
    let mut log = TestLog::empty(Bounds::default());
    assert_eq!(log.expect_rejected(0, try_lock(req_id(1, 1), "a", 5_000)), Rejection::NotBootstrapped);
    assert_eq!(log.expect_rejected(0, Operation::Tick), Rejection::NotBootstrapped);
    assert_eq!(log.machine.cluster(), None);
    for (cluster, counter_start) in [(1, 500), (2, 1_000), (1, 1_500)] {
        let bootstrap = BootstrapCluster {
            cluster: ClusterId(cluster),
            counter_start,
            limits: Limits::default(),
            level: LEVEL_MAX,
        };
        assert_eq!(log.apply(0, Operation::Bootstrap(bootstrap)), Outcome::Bootstrapped);
        assert_eq!(log.machine.cluster(), Some(ClusterId(1)));
    }
    assert_eq!(log.expect_granted(0, try_lock(req_id(1, 1), "a", 5_000)).grants[0].token, FencingToken(500));
}

#[test]
fn command_is_rejected_after_call_deadline() {
    let mut log = TestLog::bootstrapped();
    let leader = log.leader;
    let in_time = new_command(try_lock(req_id(1, 1), "a", 5_000), Some(100));
    assert!(matches!(log.apply_batch(100, leader, vec![in_time.clone()])[0], Outcome::Granted(_)));
    let late = log.apply_batch(101, leader, vec![in_time]).remove(0);
    let expected = Rejection::DeadlineExceeded { not_after: LogTime(100), now: LogTime(101) };
    assert_eq!(late, Outcome::Rejected(expected));
}

#[test]
fn invalid_field_is_reported_and_state_is_unchanged() {
    let mut log = TestLog::bootstrapped();
    let valid = || new_acquire(req_id(1, 1), &["a"], 5_000, Wait::For { wait_ms: 1_000 });
    type AcquireMutation = fn(&mut Acquire);
    let cases: &[(&str, AcquireMutation)] = &[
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
        ("ttl_ms", |a| a.lease = LeaseRequest::Dedicated { ttl_ms: 99 }),
        ("ttl_ms", |a| a.lease = LeaseRequest::Dedicated { ttl_ms: u64::MAX }),
        ("wait_ms", |a| a.wait = Wait::For { wait_ms: 0 }),
        ("wait_ms", |a| a.wait = Wait::For { wait_ms: 30_001 }),
        ("attempt", |a| a.attempt = 0),
        ("request_id.counter", |a| a.request.counter = 0),
        ("lowest_unanswered", |a| a.lowest_unanswered = 2),
    ];
    log.tick(1);
    let before = log.machine.to_rows();
    for (expected, change) in cases {
        let mut bad = valid();
        change(&mut bad);
        assert_eq!(invalid_field(&log.expect_rejected(1, Operation::Acquire(bad))), *expected);
        // Only the last applied entry in the header row changes.
        assert_eq!(log.machine.to_rows()[1..], before[1..]);
    }
    for (namespace, name, expected) in [("", "a", "namespace"), ("app", "", "name"), ("app", "\r", "name")] {
        let bad = Release {
            namespace: namespace.into(),
            locks: vec![HeldLock { name: name.into(), token: FencingToken(COUNTER_START) }],
            all_or_nothing: false,
            exit_status: None,
        };
        assert_eq!(invalid_field(&log.expect_rejected(1, Operation::Release(bad))), expected);
    }
    log.expect_granted(1, Operation::Acquire(valid()));
}

#[test]
fn invalid_field_error_includes_limit() {
    let mut log = TestLog::bootstrapped();
    let rejection = log.expect_rejected(0, try_lock(req_id(1, 1), &"n".repeat(600), 5_000));
    assert_eq!(rejection.to_string(), "locks[0].name: must be at most 512 bytes long, not 600");
    let rejection = log.expect_rejected(0, try_lock(req_id(1, 1), "a", 5));
    assert_eq!(rejection.to_string(), "ttl_ms: 5 is not between 100 and 86400000");
}

#[test]
fn multi_lock_acquire_is_all_or_nothing() {
    let mut log = TestLog::bootstrapped();
    let b = log.expect_granted(0, try_lock(req_id(1, 1), "b", 60_000)).grants[0].token;
    let both = |counter, wait| Operation::Acquire(new_acquire(req_id(2, counter), &["a", "b"], 60_000, wait));
    let Outcome::Held(held) = log.apply(1, both(1, Wait::Try)) else { panic!("b should be held") };
    assert_eq!((held.name.as_str(), held.holders[0].token), ("b", b));
    assert_eq!(log.holder_token("a"), None);
    log.expect_queued(2, both(2, Wait::For { wait_ms: 10_000 }));
    // The free lock `a` stays reserved for the blocked request, so that later requests cannot overtake it.
    assert!(matches!(log.apply(3, try_lock(req_id(3, 1), "a", 5_000)), Outcome::Held(held) if held.holders.is_empty()));
    log.release(4, "b", b);
    let (_, granted) = log.last_grants().remove(0);
    let names: Vec<&str> = granted.grants.iter().map(|grant| grant.name.as_str()).collect();
    assert_eq!(names, ["a", "b"]);
    assert!(granted.grants[0].token < granted.grants[1].token);
    // The lease lasts until its last lock is released. A duplicate request returns the remaining grants.
    log.release(5, "a", granted.grants[0].token);
    let rest = log.expect_granted(6, both(2, Wait::Try));
    assert_eq!(*rest.grants, granted.grants[1..]);
    log.release(7, "b", granted.grants[1].token);
    assert_eq!(log.machine.lease_left_ms(granted.lease), None);
}

#[test]
fn later_attempt_rearms_wait_and_keeps_queue_position() {
    let mut log = TestLog::bootstrapped();
    let first = log.expect_granted(0, try_lock(req_id(1, 1), "a", 60_000)).grants[0].token;
    assert_eq!(log.expect_queued(0, lock_with_wait(req_id(2, 1), "a", 60_000, 1_000)).ahead, 0);
    assert_eq!(log.expect_queued(0, lock_with_wait(req_id(3, 1), "a", 60_000, 9_000)).ahead, 1);
    // A duplicate of the same attempt neither extends the wait nor ends another call.
    assert_eq!(log.expect_queued(500, lock_with_wait(req_id(2, 1), "a", 60_000, 1_000)).deadline, LogTime(1_000));
    assert!(log.last_events.is_empty());
    let rearmed = log.expect_queued(1_000, with_attempt(lock_with_wait(req_id(2, 1), "a", 60_000, 1_000), 2));
    assert_eq!(rearmed.deadline, LogTime(2_000));
    assert!(matches!(&log.last_events[..], [Event { kind: EventKind::Queued { attempt: 2, .. }, .. }]));
    assert_eq!(
        log.expect_rejected(1_100, lock_with_wait(req_id(2, 1), "a", 60_000, 1_000)),
        Rejection::Superseded { attempt: 1, latest_attempt: 2 }
    );
    log.release(1_500, "a", first);
    assert_eq!(log.last_grants()[0].0, req_id(2, 1));
}

#[test]
fn later_attempt_after_wait_timeout_joins_end_of_queue() {
    let mut log = TestLog::bootstrapped();
    log.expect_granted(0, try_lock(req_id(1, 1), "a", 60_000));
    log.expect_queued(0, lock_with_wait(req_id(2, 1), "a", 60_000, 1_000));
    log.expect_queued(0, lock_with_wait(req_id(3, 1), "a", 60_000, 9_000));
    let again = log.apply(1_001, lock_with_wait(req_id(2, 1), "a", 60_000, 1_000));
    assert_eq!(again, Outcome::Ended(EndedOutcome { reason: LossReason::Expired, token: None }));
    log.expect_queued(1_002, with_attempt(lock_with_wait(req_id(2, 1), "a", 60_000, 1_000), 2));
    assert_eq!(log.waiters("a"), [req_id(3, 1), req_id(2, 1)]);
}

#[test]
fn later_try_lock_attempt_removes_request_from_queue() {
    let mut log = TestLog::bootstrapped();
    log.expect_granted(0, try_lock(req_id(1, 1), "a", 60_000));
    log.expect_queued(0, lock_with_wait(req_id(2, 1), "a", 60_000, 1_000));
    assert!(
        matches!(log.apply(1, with_attempt(try_lock(req_id(2, 1), "a", 60_000), 2)), Outcome::Held(held) if held.waiter_count == 0)
    );
    assert!(matches!(&log.last_events[..], [Event { kind: EventKind::WaitEnded { attempt: 1, .. }, .. }]));
}

/// If the limit were only per namespace, a client could bypass it by using more namespaces.
#[test]
fn cluster_lease_limit_applies_to_sessions_across_namespaces() {
    let mut log = TestLog::bootstrapped_with_limits(Limits::default(), Bounds { leases_max: 1, ..Bounds::default() });
    open_sessions(&mut log, 1, 1_000);
    let Operation::OpenSession(open) = open_session(session_id(2), 1_000) else { panic!("not OpenSession") };
    let elsewhere = Operation::OpenSession(OpenSession { namespace: "another".into(), ..open });
    assert_eq!(
        log.expect_rejected(0, elsewhere),
        Rejection::LimitReached { limit: "cluster_leases_max".into(), max: 1 }
    );
}

#[test]
fn capacity_limits_reject_acquires_but_not_releases_or_renewals() {
    let limits = Limits { leases_max: 2, waiters_per_lock_max: 1, ..Limits::default() };
    let mut log = TestLog::bootstrapped_with_limits(limits, Bounds::default());
    let limit_reached = |limit: &str, max| Rejection::LimitReached { limit: limit.into(), max };
    let long_name = "a".repeat(100);
    let first = log.expect_granted(0, try_lock(req_id(1, 1), &long_name, 60_000));
    // A waiter counts toward the limit because it will create a lease.
    log.expect_queued(0, lock_with_wait(req_id(2, 1), &long_name, 60_000, 1_000));
    assert_eq!(log.expect_rejected(0, try_lock(req_id(3, 1), "b", 60_000)), limit_reached("leases_max", 2));
    let limits = [Limit::LeasesMax, Limit::TtlMsMax, Limit::NameBytesMax];
    let lowered = change_limits(None, &limits.map(|limit| (limit, Some(limit.range().min))));
    assert!(matches!(log.apply(0, lowered), Outcome::LimitsChanged(_)));
    assert_eq!(log.renew(1, first.lease, None), alive_outcome(60_000));
    let too_long = RenewOutcome::TtlOutOfRange { min_ms: 100, max_ms: 30_000 };
    assert_eq!(log.renew(1, first.lease, Some(70_000)), too_long);
    // The waiter was queued before the limits were lowered, so it is still granted.
    assert!(log.release(2, &long_name, first.grants[0].token).released);
    assert_eq!(log.last_grants().len(), 1);
    log.apply(2, change_limits(Some(NAMESPACE), &limits.map(|limit| (limit, Some(limit.get(&Limits::default()))))));
    log.expect_queued(3, lock_with_wait(req_id(5, 1), &long_name, 60_000, 1_000));
    assert_eq!(
        log.expect_rejected(3, lock_with_wait(req_id(6, 1), &long_name, 60_000, 1_000)),
        limit_reached("waiters_per_lock_max", 1)
    );
    assert_eq!(log.machine.limits("another").leases_max, 1);
    assert_eq!(log.machine.limits(NAMESPACE).leases_max, Limits::default().leases_max);
}

#[test]
fn full_instance_table_rejects_new_instances_without_evicting() {
    let bounds = Bounds { instances_max: 2, ..Bounds::default() };
    let mut log = TestLog::bootstrapped_with_limits(Limits::default(), bounds);
    log.expect_granted(0, try_lock(req_id(1, 1), "a", 1_000));
    log.expect_granted(0, try_lock(req_id(2, 1), "b", 1_000));
    let rejection = Rejection::LimitReached { limit: "instances_max".into(), max: 2 };
    assert_eq!(log.expect_rejected(1, try_lock(req_id(3, 1), "c", 1_000)), rejection);
    assert_eq!(log.expect_rejected(1, cancel(req_id(3, 1), 1)), rejection);
    log.expect_granted(2, try_lock(req_id(1, 2), "c", 1_000));
    // Low-water marks expire in log time, which frees capacity.
    log.expect_granted(REQUEST_RETENTION_MS + 1, try_lock(req_id(3, 1), "d", 1_000));
    assert_eq!(log.expect_rejected(REQUEST_RETENTION_MS + 2, try_lock(req_id(4, 1), "e", 1_000)), rejection);
}

#[test]
fn overrides_of_excess_namespaces_are_rejected() {
    let bounds = Bounds { limited_namespaces_max: 0, ..Bounds::default() };
    let mut log = TestLog::bootstrapped_with_limits(Limits::default(), bounds);
    let change = change_limits(Some("x"), &[(Limit::LeasesMax, Some(7))]);
    assert!(matches!(log.expect_rejected(0, change), Rejection::LimitReached { .. }));
}

#[test]
fn format_level_can_only_increase() {
    let mut log = TestLog::empty(Bounds::default());
    let bootstrap = BootstrapCluster {
        cluster: ClusterId(7),
        counter_start: COUNTER_START,
        limits: Limits::default(),
        level: LEVEL_MIN,
    };
    log.apply(0, Operation::Bootstrap(bootstrap));
    assert_eq!(log.machine.level(), LEVEL_MIN);
    let shared = modify_acquire(try_lock(req_id(1, 1), "a", 5_000), |a| a.locks[0].mode = Mode::Shared);
    assert_eq!(log.expect_rejected(0, shared.clone()), Rejection::FormatLevel { required: 2, current: LEVEL_MIN });
    assert_eq!(log.apply(0, Operation::SetLevel(SetLevel { level: LEVEL_MAX })), Outcome::Done);
    log.expect_granted(0, shared);
    let below = log.expect_rejected(0, Operation::SetLevel(SetLevel { level: LEVEL_MIN }));
    assert_eq!(below, Rejection::FormatLevel { required: LEVEL_MIN, current: LEVEL_MAX });
    // The state machine does not check which levels this build supports, or nodes on different builds would diverge.
    assert_eq!(log.apply(0, Operation::SetLevel(SetLevel { level: LEVEL_MAX + 1 })), Outcome::Done);
}

/// A try-lock is denied without a log entry only if applying it could have no other outcome. A session from another
/// namespace must be rejected as invalid instead.
#[test]
fn try_lock_precheck_skips_session_of_other_namespace() {
    let mut log = TestLog::bootstrapped();
    open_sessions(&mut log, 2, 60_000);
    let elsewhere = |operation| modify_acquire(operation, |acquire| acquire.namespace = "elsewhere".into());
    log.expect_granted(0, try_lock_in_session(1, 1, "a", EXCLUSIVE));
    log.expect_granted(0, elsewhere(try_lock(req_id(9, 1), "a", 60_000)));
    let busy = |operation| match operation {
        Operation::Acquire(acquire) => log.machine.precheck_try_lock(&acquire, log.machine.now()).is_some(),
        other => panic!("{other:?}"),
    };
    assert!(busy(try_lock_in_session(2, 1, "a", EXCLUSIVE)) && busy(elsewhere(try_lock(req_id(2, 1), "a", 60_000))));
    assert!(!busy(elsewhere(try_lock_in_session(2, 1, "a", EXCLUSIVE))), "no such session in that namespace");
}

/// An entry that ends a wait must reach the followers immediately, because a call on a follower may be waiting for that
/// result.
#[test]
fn effects_report_whether_entry_ended_waits() {
    let mut log = TestLog::bootstrapped();
    let mut ends_waits = |at, operations: Vec<Operation>| {
        let outcomes = log.apply_entry(at, operations);
        let token = outcomes.iter().find_map(|outcome| match outcome {
            Outcome::Granted(granted) => Some(granted.grants[0].token),
            _ => None,
        });
        (ApplyEffects { outcomes, events: log.last_events.clone() }.ended_wait_count() > 0, token)
    };
    let (ends, token) = ends_waits(0, vec![try_lock(req_id(1, 1), "a", 60_000), try_lock(req_id(1, 2), "b", 60_000)]);
    assert!(!ends, "immediate grants end no wait");
    assert!(!ends_waits(0, vec![lock_with_wait(req_id(2, 1), "a", 60_000, 10_000)]).0);
    assert!(!ends_waits(0, vec![lock_with_wait(req_id(3, 1), "a", 60_000, 5_000)]).0);
    assert!(ends_waits(1, vec![release("a", token.unwrap())]).0, "a waiter is granted");
    assert!(ends_waits(5_001, vec![]).0, "a wait timed out");
    assert!(!ends_waits(5_002, vec![]).0);
}
