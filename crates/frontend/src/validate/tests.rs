//! Tests of request validation, field by field.

use leasehold_state_machine::{Acquire, LeaseRequest, Limits, Mode, Wait};

use super::*;

const REQUEST_ID: RequestId = RequestId { client: 7, counter: 3 };

fn valid_request() -> v1::AcquireRequest {
    v1::AcquireRequest {
        locks: vec![v1::LockRequest { name: "a".into(), ..Default::default() }],
        owner: "me".into(),
        ..Default::default()
    }
}

fn validate_acquire(message: v1::AcquireRequest) -> Result<Acquire, CallError> {
    let lowest_unanswered = message.lowest_unanswered;
    let acquire = acquire_request(message, "default".into(), REQUEST_ID, lowest_unanswered)?;
    check_acquire(&acquire, &Limits::default())?;
    Ok(acquire)
}

/// Applies `change` to a valid request, and returns the name of the rejected field.
fn rejected_field(change: impl FnOnce(&mut v1::AcquireRequest)) -> String {
    let mut message = valid_request();
    change(&mut message);
    match validate_acquire(message) {
        Err(CallError::InvalidField { field, .. }) => field,
        other => panic!("expected an invalid error: {other:?}"),
    }
}

#[test]
fn omitted_fields_get_defaults() {
    let acquire = validate_acquire(valid_request()).unwrap();
    assert_eq!(acquire.lease, LeaseRequest::Dedicated { ttl_ms: 30_000 });
    assert_eq!(acquire.wait, Wait::Try);
    assert_eq!((acquire.attempt, acquire.lowest_unanswered), (1, 0), "defaults do not affect other requests");
    assert_eq!(namespace(String::new()).unwrap(), "default");
}

#[test]
fn names_are_bounded_and_printable() {
    assert_eq!(rejected_field(|m| m.locks.clear()), "locks");
    assert_eq!(rejected_field(|m| m.locks[0].name.clear()), "locks[0].name");
    assert_eq!(rejected_field(|m| m.locks[0].name = "x".repeat(513)), "locks[0].name");
    assert_eq!(rejected_field(|m| m.locks[0].name = "a\u{7}b".into()), "locks[0].name");
    assert_eq!(rejected_field(|m| m.locks.push(m.locks[0].clone())), "locks[1].name");
    assert!(namespace("x".repeat(129)).is_err());
    assert!(namespace("a\nb".into()).is_err());
    let mut longest = valid_request();
    longest.locks[0].name = "x".repeat(512);
    assert!(validate_acquire(longest).is_ok());
}

#[test]
fn error_message_includes_limit() {
    let mut message = valid_request();
    message.locks[0].name = "x".repeat(513);
    let error = validate_acquire(message).unwrap_err();
    assert!(error.to_string().contains("512"), "{error}");
}

#[test]
fn owner_and_metadata_are_bounded() {
    assert_eq!(rejected_field(|m| m.owner.clear()), "owner");
    assert_eq!(rejected_field(|m| m.owner = "x".repeat(257)), "owner");
    assert_eq!(rejected_field(|m| m.owner = "\0".into()), "owner");
    assert_eq!(rejected_field(|m| m.metadata = "x".repeat(1025)), "metadata");
}

#[test]
fn out_of_range_ttl_and_wait_are_rejected() {
    assert_eq!(rejected_field(|m| m.ttl_ms = 99), "ttl_ms");
    assert_eq!(rejected_field(|m| m.ttl_ms = 24 * 60 * 60 * 1000 + 1), "ttl_ms");
    assert_eq!(rejected_field(|m| m.wait_ms = Some(0)), "wait_ms");
    assert_eq!(rejected_field(|m| m.wait_ms = Some(30_001)), "wait_ms");
    assert_eq!(rejected_field(|m| m.wait_ms = Some(u64::MAX)), "wait_ms");
}

fn set_permits(m: &mut v1::AcquireRequest, permits: u32, limit: u32) {
    m.locks[0] = v1::LockRequest { name: "a".into(), mode: v1::Mode::Permits.into(), permits, limit };
}

#[test]
fn permits_and_limit_must_match_mode() {
    assert_eq!(rejected_field(|m| m.locks[0].mode = 99), "locks[0].mode");
    assert_eq!(rejected_field(|m| m.locks[0].permits = 1), "locks[0].permits");
    assert_eq!(rejected_field(|m| m.locks[0].limit = 1), "locks[0].limit");
    assert_eq!(rejected_field(|m| set_permits(m, 0, 3)), "locks[0].permits");
    assert_eq!(rejected_field(|m| set_permits(m, 1, 0)), "locks[0].limit");
    assert_eq!(rejected_field(|m| set_permits(m, 4, 3)), "locks[0].permits");
    let mut multi_lock = valid_request();
    set_permits(&mut multi_lock, 3, 3);
    multi_lock.locks.push(v1::LockRequest { name: "b".into(), mode: v1::Mode::Shared.into(), ..Default::default() });
    let modes: Vec<Mode> = validate_acquire(multi_lock).unwrap().locks.iter().map(|lock| lock.mode).collect();
    assert_eq!(modes, [Mode::Permits { permits: 3, limit: 3 }, Mode::Shared]);
}

const SESSION_ID: &str = "00112233445566778899aabbccddeeff";

#[test]
fn session_acquire_rejects_ttl_and_allows_empty_owner() {
    assert_eq!(rejected_field(|m| m.session = "nonsense".into()), "session");
    assert_eq!(rejected_field(|m| m.session = "0000000000000001".into()), "session");
    assert_eq!(rejected_field(|m| m.session = format!("{:032x}", u64::MAX)), "session");
    assert_eq!(rejected_field(|m| (m.session, m.ttl_ms) = (SESSION_ID.into(), 30_000)), "ttl_ms");
    assert_eq!(rejected_field(|m| (m.session, m.owner) = (SESSION_ID.into(), "\n".into())), "owner");
    assert_eq!(rejected_field(|m| m.actor = "task".into()), "actor");
    assert_eq!(rejected_field(|m| (m.session, m.actor) = (SESSION_ID.into(), "x".repeat(129))), "actor");
    let mut in_session = valid_request();
    (in_session.session, in_session.owner, in_session.actor) = (SESSION_ID.into(), String::new(), "task".into());
    let acquire = validate_acquire(in_session).unwrap();
    assert_eq!(acquire.lease, LeaseRequest::Session { session: SESSION_ID.parse().unwrap() });
    assert_eq!((acquire.owner.as_str(), acquire.actor.as_deref()), ("", Some("task")));
}

fn conversion_request() -> v1::AcquireRequest {
    v1::AcquireRequest { owner: String::new(), replaces: 7, ..valid_request() }
}

#[test]
fn convert_rejects_fields_inherited_from_grant() {
    let rejected = |change: fn(&mut v1::AcquireRequest)| {
        rejected_field(|message| {
            *message = conversion_request();
            change(message);
        })
    };
    assert_eq!(rejected(|m| m.owner = "me".into()), "owner");
    assert_eq!(rejected(|m| m.metadata = "x".into()), "metadata");
    assert_eq!(rejected(|m| m.value = vec![1]), "value");
    assert_eq!(rejected(|m| m.lock_delay_ms = 1), "lock_delay_ms");
    assert_eq!(rejected(|m| m.ttl_ms = 1_000), "ttl_ms");
    assert_eq!(rejected(|m| m.session = SESSION_ID.into()), "session");
    assert_eq!(rejected(|m| m.locks.push(v1::LockRequest { name: "b".into(), ..Default::default() })), "locks");
    assert_eq!(rejected(|m| set_permits(m, 1, 1)), "locks[0].mode");
    assert_eq!(validate_acquire(conversion_request()).unwrap().lease, LeaseRequest::Convert { token: FencingToken(7) });
}

#[test]
fn delay_and_value_are_bounded() {
    assert_eq!(rejected_field(|m| m.lock_delay_ms = 60_001), "lock_delay_ms");
    assert_eq!(rejected_field(|m| m.value = vec![0; 4097]), "value");
    let mut at_limit = valid_request();
    (at_limit.lock_delay_ms, at_limit.value) = (60_000, vec![0; 4096]);
    assert!(validate_acquire(at_limit).is_ok());
}

#[test]
fn release_accepts_either_one_lock_or_a_list() {
    let lock = |name: &str, token| v1::HeldLock { name: name.into(), token };
    let rejected = |message: v1::ReleaseRequest| match release_request(&message) {
        Err(CallError::InvalidField { field, .. }) => field,
        other => panic!("expected an invalid error: {other:?}"),
    };
    let list = |locks| v1::ReleaseRequest { locks, ..Default::default() };
    assert_eq!(rejected(list(vec![])), "name");
    assert_eq!(rejected(v1::ReleaseRequest { name: "a".into(), ..list(vec![]) }), "token");
    assert_eq!(rejected(v1::ReleaseRequest { name: "a".into(), ..list(vec![lock("a", 1)]) }), "name");
    assert_eq!(rejected(v1::ReleaseRequest { token: 1, ..list(vec![lock("a", 1)]) }), "token");
    assert_eq!(rejected(list(vec![lock("a", 1), lock("", 2)])), "locks[1].name");
    assert_eq!(rejected(list(vec![lock("a", 1), lock("b", 0)])), "locks[1].token");
    assert_eq!(rejected(list(vec![lock("a", 1), lock("b", 1)])), "locks[1].token");
    assert_eq!(rejected(list((1..=1_025).map(|token| lock("a", token)).collect())), "locks");
    assert_eq!(release_request(&list(vec![lock("a", 1), lock("a", 2)])).unwrap().len(), 2);
}

#[test]
fn exact_renewal_requires_ttl() {
    let renewal = v1::RenewLease { lease: SESSION_ID.into(), ttl_ms: 0, exact_for_token: 4 };
    match renewals(std::slice::from_ref(&renewal)) {
        Err(CallError::InvalidField { field, .. }) => assert_eq!(field, "leases[0].ttl_ms"),
        other => panic!("not rejected: {other:?}"),
    }
    let exact = renewals(&[v1::RenewLease { ttl_ms: 500, ..renewal }]).unwrap();
    assert_eq!((exact[0].ttl_ms, exact[0].exact_for_token), (Some(500), Some(FencingToken(4))));
}

#[test]
fn low_water_mark_above_counter_and_zero_counter_are_rejected() {
    assert_eq!(rejected_field(|m| m.lowest_unanswered = 4), "lowest_unanswered");
    assert!(request_id(v1::RequestId { client: 1, counter: 0 }).is_err());
}

#[test]
fn malformed_lease_id_error_includes_index() {
    let good = v1::RenewLease { lease: "0000000000000001".into(), ttl_ms: 0, exact_for_token: 0 };
    let bad = v1::RenewLease { lease: "nonsense".into(), ttl_ms: 0, exact_for_token: 0 };
    match renewals(&[good, bad]) {
        Err(CallError::InvalidField { field, .. }) => assert_eq!(field, "leases[1].lease"),
        other => panic!("not rejected: {other:?}"),
    }
    assert!(renewals(&[]).is_err());
}

#[test]
fn page_size_has_default_and_maximum() {
    assert_eq!(page_size(0).unwrap(), 100);
    assert_eq!(page_size(1000).unwrap(), 1000);
    assert!(page_size(1001).is_err());
}
