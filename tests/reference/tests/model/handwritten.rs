//! Hand-written logs that run through both the state machine and the model. They cover the most basic rules, and cases
//! that random logs rarely reach.

use leasehold_reference::Model;
use leasehold_state_machine::{
    AbandonAcquire, Acquire, Batch, Bounds, CancelAcquire, CancelOutcome, ChangeLimits, Command, Deadlock,
    DeadlockStep, EntryId, Event, EventKind, FencingToken, ForceRelease, GrantOutcome, HeldLock, LEVEL_MAX,
    LeaderStamp, LeaseId, LeaseRequest, Limit, LimitChange, Limits, LockRequest, LogTime, LossReason, Mode,
    OpenSession, Operation, Outcome, Rejection, Release, Renew, RenewLease, RenewOutcome, RequestId, StateMachine,
    Wait,
};

use crate::run::bootstrap_command;

const EXCLUSIVE: Mode = Mode::Exclusive;
const SHARED: Mode = Mode::Shared;
const WAIT_10S: Wait = Wait::For { wait_ms: 10_000 };

/// Applies each entry to both implementations and compares the results.
struct Harness {
    machine: StateMachine,
    model: Model,
    index: u64,
    request_counter: u64,
    events: Vec<Event>,
}

fn session_id(number: u128) -> LeaseId {
    LeaseId((1 << 64) + number)
}

impl Harness {
    fn bootstrapped() -> Self {
        let (machine, model) = (StateMachine::new(), Model::new(Bounds::default()));
        let mut harness = Self { machine, model, index: 0, request_counter: 0, events: Vec::new() };
        assert_eq!(
            harness.apply(0, Operation::Bootstrap(bootstrap_command(LEVEL_MAX, Limits::default()))),
            Outcome::Bootstrapped
        );
        harness
    }

    fn apply(&mut self, at: u64, operation: Operation) -> Outcome {
        self.index += 1;
        let leader = LeaderStamp { term: 1, node: 1 };
        let id = EntryId { leader, index: self.index };
        let commands = vec![Command::new(operation)];
        let batch = Batch { time: LogTime(at), stamped_by: leader, commands };
        let effects = self.machine.apply(id, &batch);
        let expected = self.model.apply(id, &batch, &effects.outcomes);
        assert_eq!((&effects.outcomes, &effects.events), (&expected.outcomes, &expected.events));
        self.events = effects.events;
        effects.outcomes.into_iter().next().unwrap()
    }

    fn open_session(&mut self, at: u64, number: u128, ttl_ms: u64) {
        let open = OpenSession {
            session: session_id(number),
            namespace: "app".into(),
            ttl_ms,
            owner: format!("opener {number}"),
            metadata: String::new(),
        };
        assert!(matches!(self.apply(at, Operation::OpenSession(open)), Outcome::SessionOpened(_)));
    }

    /// Builds an acquire with the next request ID.
    fn next_acquire(
        &mut self,
        locks: &[(&str, Mode)],
        lease: LeaseRequest,
        actor: Option<&str>,
        wait: Wait,
    ) -> Acquire {
        self.request_counter += 1;
        let is_conversion = matches!(lease, LeaseRequest::Convert { .. });
        Acquire {
            request: RequestId { client: 1, counter: self.request_counter },
            attempt: 1,
            lowest_unanswered: 0,
            namespace: "app".into(),
            locks: locks.iter().map(|(name, mode)| LockRequest { name: (*name).into(), mode: *mode }).collect(),
            owner: if is_conversion { String::new() } else { "owner".into() },
            lease,
            wait,
            actor: actor.map(Into::into),
            ..Default::default()
        }
    }

    fn acquire_in_session(
        &mut self,
        at: u64,
        number: u128,
        actor: Option<&str>,
        name: &str,
        mode: Mode,
        wait: Wait,
    ) -> Outcome {
        let acquire =
            self.next_acquire(&[(name, mode)], LeaseRequest::Session { session: session_id(number) }, actor, wait);
        self.apply(at, Operation::Acquire(acquire))
    }

    fn acquire_dedicated(&mut self, at: u64, name: &str, mode: Mode, wait: Wait) -> Outcome {
        let acquire = self.next_acquire(&[(name, mode)], LeaseRequest::Dedicated { ttl_ms: 60_000 }, None, wait);
        self.apply(at, Operation::Acquire(acquire))
    }

    fn convert(&mut self, at: u64, token: FencingToken, name: &str, mode: Mode, wait: Wait) -> Outcome {
        let acquire = self.next_acquire(&[(name, mode)], LeaseRequest::Convert { token }, None, wait);
        self.apply(at, Operation::Acquire(acquire))
    }

    fn release(&mut self, at: u64, name: &str, token: FencingToken) -> Outcome {
        let locks = vec![HeldLock { name: name.into(), token }];
        self.apply(
            at,
            Operation::Release(Release { namespace: "app".into(), locks, all_or_nothing: false, exit_status: None }),
        )
    }

    fn granted_request_counters(&self) -> Vec<u64> {
        let counter = |event: &Event| match &event.kind {
            EventKind::Granted { request, .. } => Some(request.counter),
            _ => None,
        };
        self.events.iter().filter_map(counter).collect()
    }
}

#[track_caller]
fn expect_token(outcome: &Outcome) -> FencingToken {
    let Outcome::Granted(GrantOutcome { grants, .. }) = outcome else { panic!("not granted: {outcome:?}") };
    grants[0].token
}

/// Readers share the lock, and readers queued behind a writer do not starve it.
#[test]
fn adjacent_readers_are_granted_together_without_overtaking_writer() {
    let mut harness = Harness::bootstrapped();
    let first = expect_token(&harness.acquire_dedicated(0, "a", EXCLUSIVE, Wait::Try));
    for mode in [SHARED, SHARED, EXCLUSIVE, SHARED] {
        assert!(matches!(harness.acquire_dedicated(1, "a", mode, WAIT_10S), Outcome::Queued(_)));
    }
    harness.release(2, "a", first);
    assert_eq!(harness.granted_request_counters(), [2, 3], "only the two readers ahead of the writer are granted");
}

/// A request for more permits than are available waits and is not overtaken.
#[test]
fn permits_are_summed_and_granted_in_queue_order() {
    let permits = |permits| Mode::Permits { permits, limit: 3 };
    let mut harness = Harness::bootstrapped();
    let two = expect_token(&harness.acquire_dedicated(0, "a", permits(2), Wait::Try));
    assert!(matches!(harness.acquire_dedicated(0, "a", permits(2), WAIT_10S), Outcome::Queued(_)));
    assert!(
        matches!(harness.acquire_dedicated(0, "a", permits(1), Wait::Try), Outcome::Held(_)),
        "must not jump the queue"
    );
    let other = harness.acquire_dedicated(0, "a", Mode::Permits { permits: 1, limit: 4 }, Wait::Try);
    assert_eq!(other, Outcome::Rejected(Rejection::PermitLimitConflict { name: "a".into(), limit: 3, requested: 4 }));
    harness.release(1, "a", two);
    assert_eq!(harness.granted_request_counters(), [2]);
}

/// An upgrade goes ahead of the queue, a second upgrade is rejected immediately, and a cancel does not undo a granted
/// conversion.
#[test]
fn upgrade_jumps_queue_and_second_upgrade_returns_deadlock() {
    let mut harness = Harness::bootstrapped();
    let (one, two) = (
        expect_token(&harness.acquire_dedicated(0, "a", SHARED, Wait::Try)),
        expect_token(&harness.acquire_dedicated(0, "a", SHARED, Wait::Try)),
    );
    harness.acquire_dedicated(0, "a", EXCLUSIVE, WAIT_10S);
    assert!(matches!(harness.convert(1, one, "a", EXCLUSIVE, WAIT_10S), Outcome::Queued(queued) if queued.ahead == 0));
    assert!(
        matches!(harness.convert(1, two, "a", EXCLUSIVE, WAIT_10S), Outcome::Deadlock(deadlock) if deadlock.cycle.len() == 2)
    );
    harness.release(2, "a", two);
    assert_eq!(harness.granted_request_counters(), [4]);
    let cancel = CancelAcquire { request: RequestId { client: 1, counter: 4 }, attempt: 1, unless_renewed: false };
    let Outcome::Cancelled(CancelOutcome::Kept { mode: EXCLUSIVE, .. }) =
        harness.apply(3, Operation::CancelAcquire(cancel))
    else {
        panic!("a granted conversion is kept")
    };
}

/// A node must not abandon a grant that another node has reported to the client.
#[test]
fn abandon_takes_effect_only_if_request_was_sent_once() {
    let lease = LeaseRequest::Dedicated { ttl_ms: 60_000 };
    for (name, wait) in [("a", Wait::Try), ("b", WAIT_10S)] {
        let mut harness = Harness::bootstrapped();
        let before =
            (wait == WAIT_10S).then(|| expect_token(&harness.acquire_dedicated(0, name, EXCLUSIVE, Wait::Try)));
        let first = harness.next_acquire(&[(name, EXCLUSIVE)], lease, None, wait);
        let abandon = |attempt| Operation::AbandonAcquire(AbandonAcquire { request: first.request, attempt });
        let next = Acquire { attempt: 2, ..first.clone() };
        harness.apply(1, Operation::Acquire(first.clone()));
        harness.apply(1, Operation::Acquire(first.clone()));
        assert_eq!(harness.apply(2, abandon(1)), Outcome::Cancelled(CancelOutcome::Superseded), "sent twice");
        if let Some(before) = before {
            harness.release(3, name, before);
            assert_eq!(
                harness.apply(3, abandon(1)),
                Outcome::Cancelled(CancelOutcome::Superseded),
                "granted in the meantime"
            );
        }
        expect_token(&harness.apply(4, Operation::Acquire(next)));
        for attempt in [1, 2] {
            assert_eq!(harness.apply(5, abandon(attempt)), Outcome::Cancelled(CancelOutcome::Superseded), "sent again");
        }

        let alone = harness.next_acquire(&[("c", EXCLUSIVE)], lease, None, wait);
        expect_token(&harness.apply(6, Operation::Acquire(alone.clone())));
        let abandon = AbandonAcquire { request: alone.request, attempt: 1 };
        assert_eq!(
            harness.apply(7, Operation::AbandonAcquire(abandon)),
            Outcome::Cancelled(CancelOutcome::GrantReleased)
        );
    }
}

/// The session end event reports the session's owner, not the owner of a grant.
#[test]
fn session_ended_event_reports_session_owner() {
    let mut harness = Harness::bootstrapped();
    harness.open_session(0, 1, 100);
    expect_token(&harness.acquire_in_session(0, 1, None, "a", EXCLUSIVE, Wait::Try));
    harness.apply(101, Operation::Tick);
    let last = harness.events.last().map(|event| event.kind.clone());
    let (lease, owner, reason) = (session_id(1), "opener 1".to_owned(), LossReason::Expired);
    assert_eq!(last, Some(EventKind::SessionEnded { lease, owner: owner.as_str().into(), reason }));
}

/// Other clients can see the ID of a dedicated lease, but must not be able to acquire locks under it.
#[test]
fn dedicated_lease_cannot_be_used_as_session() {
    let mut harness = Harness::bootstrapped();
    let Outcome::Granted(granted) = harness.acquire_dedicated(0, "a", EXCLUSIVE, Wait::Try) else { panic!("granted") };
    let acquire =
        harness.next_acquire(&[("b", EXCLUSIVE)], LeaseRequest::Session { session: granted.lease }, None, Wait::Try);
    let rejection = harness.apply(0, Operation::Acquire(acquire));
    assert_eq!(rejection, Outcome::Rejected(Rejection::NoSession { session: granted.lease, reason: None }));
}

#[test]
fn all_or_nothing_renewal_applies_fully_with_duplicate_lease() {
    let mut harness = Harness::bootstrapped();
    harness.open_session(0, 1, 80_000);
    let changes = vec![LimitChange { limit: Limit::TtlMsMax, value: Some(30_000) }];
    harness.apply(0, Operation::ChangeLimits(ChangeLimits { namespace: None, changes }));
    let one = |ttl_ms| RenewLease { lease: session_id(1), ttl_ms: Some(ttl_ms), exact_for_token: None };
    let renew = Renew { leases: vec![one(100), one(80_000)], all_or_nothing: true };
    let alive = RenewOutcome::Alive { left_ms: 80_000, forced: 0 };
    assert_eq!(harness.apply(0, Operation::Renew(renew)), Outcome::Renewed(vec![alive, alive]));
}

#[test]
fn lock_delay_blocks_through_its_last_millisecond() {
    let mut harness = Harness::bootstrapped();
    let mut acquire =
        harness.next_acquire(&[("a", EXCLUSIVE)], LeaseRequest::Dedicated { ttl_ms: 60_000 }, None, Wait::Try);
    acquire.lock_delay_ms = 500;
    let held = expect_token(&harness.apply(0, Operation::Acquire(acquire)));
    let force = ForceRelease { namespace: "app".into(), name: "a".into(), token: held, reason: "why".into() };
    harness.apply(10, Operation::ForceRelease(force));
    let Outcome::Held(held) = harness.acquire_dedicated(510, "a", EXCLUSIVE, Wait::Try) else {
        panic!("the delay lasts until 510")
    };
    assert_eq!((held.holders.len(), held.delay_left_ms), (0, 1));
    expect_token(&harness.acquire_dedicated(511, "a", EXCLUSIVE, Wait::Try));
}

#[test]
fn upgrade_that_overtakes_waiter_can_cause_deadlock() {
    let mut harness = Harness::bootstrapped();
    (1..=2).for_each(|number| harness.open_session(0, number, 60_000));
    let first = expect_token(&harness.acquire_in_session(0, 1, Some("x"), "a", SHARED, Wait::Try));
    expect_token(&harness.acquire_in_session(0, 2, Some("y"), "a", SHARED, Wait::Try));
    harness.acquire_dedicated(0, "a", EXCLUSIVE, WAIT_10S);
    assert!(matches!(harness.acquire_in_session(0, 2, Some("y"), "a", SHARED, WAIT_10S), Outcome::Queued(_)));
    let step = |number, actor: &str| DeadlockStep {
        lease: session_id(number),
        actor: actor.into(),
        owner: "owner".into(),
        name: "a".into(),
    };
    let cycle = vec![step(1, "x"), step(2, "y")];
    assert_eq!(harness.convert(1, first, "a", EXCLUSIVE, WAIT_10S), Outcome::Deadlock(Deadlock { cycle, more: 0 }));
}

/// Four actors wait for each other in a cycle. Without actors, the deadlock is not detected.
#[test]
fn four_way_deadlock_is_reported_only_with_actors() {
    for with_actors in [true, false] {
        let mut harness = Harness::bootstrapped();
        let names = ["a", "b", "c", "d"];
        let actor = with_actors.then_some("task");
        for (number, name) in names.iter().enumerate() {
            harness.open_session(0, number as u128, 60_000);
            expect_token(&harness.acquire_in_session(0, number as u128, actor, name, EXCLUSIVE, Wait::Try));
        }
        for number in 0..3 {
            assert!(matches!(
                harness.acquire_in_session(1, number as u128, actor, names[number + 1], EXCLUSIVE, WAIT_10S),
                Outcome::Queued(_)
            ));
        }
        match harness.acquire_in_session(2, 3, actor, "a", EXCLUSIVE, WAIT_10S) {
            Outcome::Deadlock(deadlock) if with_actors => {
                let reported: Vec<&str> = deadlock.cycle.iter().map(|step| step.name.as_str()).collect();
                assert_eq!(reported, ["a", "b", "c", "d"]);
            }
            Outcome::Queued(_) if !with_actors => {}
            other => panic!("named {with_actors}: {other:?}"),
        }
    }
}

/// An actor with concurrent requests can enter a cycle undetected: its upgrade is granted immediately, and another
/// request then waits for it. The cycle is reported to the next upgrade in it that has to wait.
#[test]
fn upgrade_reports_existing_cycle_through_its_actor() {
    let mut harness = Harness::bootstrapped();
    harness.open_session(0, 1, 60_000);
    let (x, z) = (Some("x"), Some("z"));
    let shared = expect_token(&harness.acquire_in_session(0, 1, x, "dd", SHARED, Wait::Try));
    expect_token(&harness.acquire_in_session(0, 1, z, "c", EXCLUSIVE, Wait::Try));
    let other = expect_token(&harness.acquire_in_session(0, 1, z, "a", SHARED, Wait::Try));
    expect_token(&harness.acquire_dedicated(0, "a", SHARED, Wait::Try));
    for queued in [
        // This waiter has no actor. z is blocked only by it, so z does not wait for x.
        harness.acquire_dedicated(0, "dd", EXCLUSIVE, WAIT_10S),
        harness.acquire_in_session(0, 1, z, "dd", SHARED, WAIT_10S),
        harness.acquire_in_session(0, 1, x, "c", EXCLUSIVE, WAIT_10S),
    ] {
        assert!(matches!(queued, Outcome::Queued(_)), "{queued:?}");
    }
    // x is the only holder, so its upgrade is granted immediately. Now z waits for x, and x waits for z.
    expect_token(&harness.convert(1, shared, "dd", EXCLUSIVE, WAIT_10S));
    let Outcome::Deadlock(deadlock) = harness.convert(2, other, "a", EXCLUSIVE, WAIT_10S) else {
        panic!("z should deadlock")
    };
    let steps: Vec<_> = deadlock.cycle.iter().map(|step| (step.actor.as_str(), step.name.as_str())).collect();
    assert_eq!(steps, [("z", "dd"), ("x", "c")]);
}
