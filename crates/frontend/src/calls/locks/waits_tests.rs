//! Tests of the wait registry with synthetic events.

use leasehold_state_machine::{
    Acquire, Batch, BootstrapCluster, ClusterId, Command, EntryId, LEVEL_MAX, LeaderStamp, LeaseId, LeaseRequest,
    Limits, LockRequest, LogTime, Mode, Operation, Revision,
};

use super::*;

const REQUEST_ID: RequestId = RequestId { client: 1, counter: 1 };

fn event(kind: EventKind) -> Event {
    Event { revision: Revision::default(), time: LogTime(1), namespace: "default".into(), kind }
}

fn grant_outcome() -> GrantOutcome {
    GrantOutcome { lease: LeaseId(5), grants: [].into(), left_ms: 10, confirm: true, forced: 0, min_hold_ms: 0 }
}

fn granted_event(attempt: Attempt) -> Event {
    event(EventKind::Granted { request: REQUEST_ID, attempt, grant: grant_outcome(), owner: "me".into() })
}

fn queued_event(attempt: Attempt) -> Event {
    event(EventKind::Queued { request: REQUEST_ID, attempt, locks: vec![], owner: "me".into(), lease: None })
}

fn try_recv_end(wait: &mut RegisteredWait) -> Option<WaitEnd> {
    wait.receiver.try_recv().ok()
}

#[test]
fn grant_ends_only_wait_with_same_attempt() {
    let waits = WaitRegistry::new(10);
    let mut wait = waits.register(REQUEST_ID, 2).unwrap();
    waits.on_applied(&[queued_event(1), granted_event(1), queued_event(2)]);
    assert_eq!(try_recv_end(&mut wait), None, "attempt 1's grant must not end attempt 2's wait");
    waits.on_applied(&[granted_event(2)]);
    assert_eq!(try_recv_end(&mut wait), Some(WaitEnd::Granted(grant_outcome())));
}

#[test]
fn every_grant_in_an_entry_ends_its_wait() {
    let (waits, other) = (WaitRegistry::new(10), RequestId { client: 2, counter: 1 });
    let mut both = [REQUEST_ID, other].map(|request| waits.register(request, 1).unwrap());
    let second = EventKind::Granted { request: other, attempt: 1, grant: grant_outcome(), owner: "me".into() };
    waits.on_applied(&[granted_event(1), event(second)]);
    for wait in &mut both {
        assert_eq!(try_recv_end(wait), Some(WaitEnd::Granted(grant_outcome())));
    }
}

#[test]
fn later_attempt_in_log_supersedes_wait() {
    let waits = WaitRegistry::new(10);
    let mut wait = waits.register(REQUEST_ID, 1).unwrap();
    waits.on_applied(&[queued_event(1)]);
    assert_eq!(try_recv_end(&mut wait), None);
    waits.on_applied(&[queued_event(2)]);
    assert_eq!(try_recv_end(&mut wait), Some(WaitEnd::Superseded { by_attempt: 2 }));
}

#[test]
fn register_supersedes_earlier_attempt_and_rejects_stale_one() {
    let waits = WaitRegistry::new(10);
    let mut first = waits.register(REQUEST_ID, 1).unwrap();
    let second = waits.register(REQUEST_ID, 2).unwrap();
    assert_eq!(try_recv_end(&mut first), Some(WaitEnd::Superseded { by_attempt: 2 }));
    assert_eq!(waits.register(REQUEST_ID, 1).unwrap_err(), CallError::Superseded { by_attempt: 2 });
    drop(first);
    assert_eq!(waits.table.lock().calls.len(), 1, "the superseded call leaves its successor registered");
    drop(second);
    assert_eq!(waits.table.lock().calls.len(), 0);
}

#[test]
fn wait_end_reports_reason() {
    let ended = |reason| WaitEnd::RequestEnded(EndedOutcome { reason, token: None });
    for (reason, timed_out, expected) in [
        (LossReason::Expired, true, WaitEnd::TimedOut),
        (LossReason::Expired, false, ended(LossReason::Expired)),
        (LossReason::Cancelled, false, ended(LossReason::Cancelled)),
        (LossReason::LeaseClosed, false, ended(LossReason::LeaseClosed)),
    ] {
        let waits = WaitRegistry::new(10);
        let mut wait = waits.register(REQUEST_ID, 1).unwrap();
        let (names, owner, lease) = (vec![], "me".into(), None);
        let kind = EventKind::WaitEnded { request: REQUEST_ID, attempt: 1, reason, timed_out, names, owner, lease };
        waits.on_applied(&[event(kind)]);
        assert_eq!(try_recv_end(&mut wait), Some(expected));
    }
}

#[test]
fn waits_are_bounded() {
    let waits = WaitRegistry::new(1);
    let _first = waits.register(REQUEST_ID, 1).unwrap();
    let error = waits.register(RequestId { client: 1, counter: 2 }, 1).unwrap_err();
    assert_eq!(error, CallError::LimitReached { limit: "waits_max", max: 1 });
}

#[test]
fn close_ends_waits_and_rejects_new_ones() {
    let waits = WaitRegistry::new(10);
    let mut wait = waits.register(REQUEST_ID, 1).unwrap();
    waits.close(&WaitEnd::Stopping);
    assert_eq!(try_recv_end(&mut wait), Some(WaitEnd::Stopping));
    assert_eq!(waits.register(REQUEST_ID, 2).unwrap_err(), CallError::Stopping);
}

#[test]
fn leader_loss_ends_waits_but_accepts_new_ones() {
    let waits = WaitRegistry::new(10);
    let mut wait = waits.register(REQUEST_ID, 1).unwrap();
    waits.notify_all(&WaitEnd::NoLeader);
    assert_eq!(try_recv_end(&mut wait), Some(WaitEnd::NoLeader));
    assert!(waits.register(REQUEST_ID, 2).is_ok());
}

/// Returns a state machine as if restored from a snapshot: `REQUEST_ID` holds a lock, but no event was delivered for
/// the grant.
fn snapshot_with_grant() -> StateMachine {
    let command = Command::new;
    let bootstrap =
        BootstrapCluster { cluster: ClusterId(1), counter_start: 1, limits: Limits::default(), level: LEVEL_MAX };
    let acquire = Acquire {
        request: REQUEST_ID,
        attempt: 2,
        lowest_unanswered: 1,
        namespace: "default".into(),
        locks: vec![LockRequest { name: "a".into(), mode: Mode::Exclusive }],
        owner: "me".into(),
        metadata: String::new(),
        lease: LeaseRequest::Dedicated { ttl_ms: 10_000 },
        wait: leasehold_state_machine::Wait::Try,
        ..Acquire::default()
    };
    let commands = vec![command(Operation::Bootstrap(bootstrap)), command(Operation::Acquire(acquire))];
    let mut state = StateMachine::new();
    let leader = LeaderStamp { term: 1, node: 1 };
    state.apply(EntryId { leader, index: 1 }, &Batch { time: LogTime(1), stamped_by: leader, commands });
    state
}

#[test]
fn grant_in_installed_snapshot_ends_wait() {
    let waits = WaitRegistry::new(10);
    let mut wait = waits.register(REQUEST_ID, 2).unwrap();
    let mut other = waits.register(RequestId { client: 1, counter: 2 }, 1).unwrap();
    waits.resync(&snapshot_with_grant());
    let Some(WaitEnd::Granted(granted)) = try_recv_end(&mut wait) else { panic!("the call did not get its grant") };
    assert_eq!(granted.grants[0].name, "a");
    assert_eq!(try_recv_end(&mut other), None, "a request missing from the snapshot is still in flight");
    let mut earlier = waits.register(REQUEST_ID, 1).unwrap();
    waits.resync(&snapshot_with_grant());
    assert_eq!(try_recv_end(&mut earlier), Some(WaitEnd::Superseded { by_attempt: 2 }));
}
