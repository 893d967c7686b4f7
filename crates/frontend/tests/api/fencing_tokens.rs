//! Calls that take a fencing token: setting values, checking tokens and exact renewals.

use std::time::Duration;

use leasehold_consensus::clock::deadline_after;
use leasehold_proto::v1;
use leasehold_proto::v1::answer::Answer as Body;
use leasehold_proto::v1::operation::Operation as OperationKind;
use tonic::Code;

use crate::server::{Server, code_and_reason, invalid_field, renew_request};
use crate::stream::ConnectStream;

fn set_value_request(token: u64, version: u64, value: &[u8]) -> v1::SetValueRequest {
    v1::SetValueRequest { name: "a".into(), token, version, value: value.to_vec(), ..Default::default() }
}

fn check_token_request(name: &str, token: u64) -> v1::CheckTokenRequest {
    v1::CheckTokenRequest { name: name.into(), token, ..Default::default() }
}

#[tokio::test]
async fn set_value_compares_version() {
    let server = Server::start().await;
    let (grant, _) = server.hold_lock("a").await;
    let mut locks = server.lock_client();
    let set = locks.set_value(set_value_request(grant.token, 0, b"one")).await.unwrap().into_inner();
    assert_eq!((set.set, set.version), (true, 1));
    let again = locks.set_value(set_value_request(grant.token, 0, b"one")).await.unwrap().into_inner();
    assert_eq!((again.set, again.version), (true, 1), "a retry gets the same response");
    let conflict = locks.set_value(set_value_request(grant.token, 0, b"two")).await.unwrap().into_inner();
    assert_eq!((conflict.set, conflict.version, conflict.not_held), (false, 1, false));
    let holder = server.get_lock("a").await.holders.remove(0);
    assert_eq!((holder.value.as_slice(), holder.version), (&b"one"[..], 1));

    server.release("a", grant.token).await;
    let late = locks.set_value(set_value_request(grant.token, 1, b"two")).await.unwrap().into_inner();
    assert_eq!((late.set, late.version, late.not_held), (false, 0, true));
    assert_eq!(late.reason(), v1::LossReason::Released);
    let wrong = locks.set_value(set_value_request(u64::MAX, 0, b"x")).await;
    assert_eq!(code_and_reason(wrong), (Code::FailedPrecondition, "WRONG_TOKEN".into()));
}

#[tokio::test]
async fn check_token_distinguishes_current_released_and_wrong_tokens() {
    let server = Server::start().await;
    let (grant, _) = server.hold_lock("a").await;
    let mut locks = server.lock_client();
    let current = locks.check_token(check_token_request("a", grant.token)).await.unwrap().into_inner();
    assert_eq!((current.current, current.mode()), (true, v1::Mode::Exclusive));
    assert!((1..=60_000).contains(&current.left_ms) && current.revision > 0);
    let foreign = locks.check_token(check_token_request("b", grant.token)).await.unwrap().into_inner();
    assert!(!foreign.current && foreign.loss.is_none());

    server.release("a", grant.token).await;
    let past = locks.check_token(check_token_request("a", grant.token)).await.unwrap().into_inner();
    assert!(!past.current && past.left_ms == 0);
    assert_eq!(past.loss.unwrap().reason(), v1::LossReason::Released);
}

/// The state records only the time of the last applied entry, which may be 250 ms old. The reported TTL must also
/// account for the time since then.
#[tokio::test]
async fn reported_ttl_excludes_elapsed_time() {
    let server = Server::start().await;
    let (grant, _) = server.hold_lock("a").await;
    let (mut locks, acquired_at) = (server.lock_client(), deadline_after(Duration::ZERO));
    let mut elapsed_ms = 0;
    while elapsed_ms < 600 {
        elapsed_ms = u64::try_from((deadline_after(Duration::ZERO) - acquired_at).as_millis()).unwrap();
        let token = locks.check_token(check_token_request("a", grant.token)).await.unwrap().into_inner();
        let lock = server.get_lock("a").await;
        for left in [token.left_ms, lock.holders[0].left_ms] {
            // Times are rounded to whole milliseconds.
            assert!(left <= 60_001 - elapsed_ms, "{left} ms are left of 60,000 after {elapsed_ms}");
        }
    }
}

#[tokio::test]
async fn exact_renewal_can_shorten_ttl() {
    let server = Server::start().await;
    let (grant, lease) = server.hold_lock("a").await;
    let exact = |token| v1::RenewLease { lease: lease.clone(), ttl_ms: 5_000, exact_for_token: token };
    let wrong = server.lock_client().renew(renew_request(vec![exact(grant.token + 1)])).await.unwrap().into_inner();
    assert!(!wrong.leases[0].alive, "the token is not on this lease");
    let renewed = server.lock_client().renew(renew_request(vec![exact(grant.token)])).await.unwrap().into_inner();
    assert_eq!((renewed.leases[0].alive, renewed.leases[0].ttl_ms), (true, 5_000));
    assert!(server.get_lock("a").await.holders[0].left_ms <= 5_000);
    let zero = v1::RenewLease { ttl_ms: 0, ..exact(grant.token) };
    assert_eq!(invalid_field(server.lock_client().renew(renew_request(vec![zero])).await), "leases[0].ttl_ms");
}

#[tokio::test]
async fn all_or_nothing_renewal_is_atomic() {
    let server = Server::start().await;
    let (_, first) = server.hold_lock("a").await;
    let (_, second) = server.hold_lock("b").await;
    let lease = |lease: &str, ttl_ms| v1::RenewLease { lease: lease.into(), ttl_ms, exact_for_token: 0 };
    let all = |leases| v1::RenewRequest { leases, all_or_nothing: true };
    let gone = vec![lease(&first, 120_000), lease("00000000000000ff", 0), lease(&second, 1)];
    let none = server.lock_client().renew(all(gone)).await.unwrap().into_inner().leases;
    assert!(none[0].untouched && none[0].alive && none[0].ttl_ms == 0);
    assert!(!none[1].alive && !none[1].untouched);
    assert_eq!(none[2].error.as_ref().unwrap().field, "leases[2].ttl_ms");
    assert!(server.get_lock("a").await.holders[0].left_ms <= 60_000, "nothing was renewed");
    let both = vec![lease(&first, 120_000), lease(&second, 120_000)];
    let both = server.lock_client().renew(all(both)).await.unwrap().into_inner().leases;
    assert!(both.iter().all(|lease| lease.alive && lease.ttl_ms > 60_000 && !lease.untouched));
}

#[tokio::test]
async fn token_operations_work_over_stream() {
    let server = Server::start().await;
    let (grant, _) = server.hold_lock("a").await;
    let mut stream = ConnectStream::open(&server).await;
    stream.send(vec![(1, OperationKind::SetValue(set_value_request(grant.token, 0, b"x")))]).await;
    assert!(matches!(stream.next_response(1).await, Body::SetValue(set) if set.set));
    stream.send(vec![(2, OperationKind::CheckToken(check_token_request("a", grant.token)))]).await;
    assert!(matches!(stream.next_response(2).await, Body::CheckToken(checked) if checked.current));
    let (name, reason) = ("a".into(), "test".into());
    let force = v1::ForceReleaseRequest { name, token: grant.token, reason, ..Default::default() };
    stream.send(vec![(3, OperationKind::ForceRelease(force))]).await;
    assert!(matches!(stream.next_response(3).await, Body::ForceRelease(forced) if forced.released));
}
