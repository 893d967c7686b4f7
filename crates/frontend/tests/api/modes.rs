//! Shared locks, permits, multi-lock acquires, lock delay and deadlocks.

use leasehold_proto::v1;
use leasehold_proto::v1::acquire_response::Result as AcquireResult;
use tonic::Code;

use crate::server::{
    Server, acquire_request, code_and_reason, eventually, expect_granted, release_request, request_id,
    session_acquire_request, session_id, spawn_waiter, with_timeout,
};

fn permits_request(name: &str, permits: u32, limit: u32) -> v1::AcquireRequest {
    let mut request = acquire_request(name, None);
    request.locks[0] = v1::LockRequest { name: name.into(), mode: v1::Mode::Permits.into(), permits, limit };
    request
}

async fn expect_busy(server: &Server, request: v1::AcquireRequest) -> v1::Busy {
    let response = server.lock_client().acquire(request).await.unwrap().into_inner();
    match response.result {
        Some(AcquireResult::Busy(busy)) => busy,
        other => panic!("not held: {other:?}"),
    }
}

#[tokio::test]
async fn readers_share_lock_and_cannot_overtake_queued_writer() {
    let server = Server::start().await;
    for session in 1..=3 {
        server.open_session(session).await;
    }
    let first = server.acquire_now(session_acquire_request(1, "a", v1::Mode::Shared, None)).await;
    let second = server.acquire_now(session_acquire_request(2, "a", v1::Mode::Shared, None)).await;
    assert_eq!(first.mode(), v1::Mode::Shared);
    let writer = spawn_waiter(&server, session_acquire_request(3, "a", v1::Mode::Exclusive, Some(30_000))).await;
    let late = expect_busy(&server, session_acquire_request(1, "a", v1::Mode::Shared, None)).await;
    assert_eq!((late.holders.len(), late.waiters, late.by_self), (2, 1, true), "no barging past a writer");
    assert!(!expect_busy(&server, acquire_request("a", None)).await.by_self);
    server.release("a", first.token).await;
    server.release("a", second.token).await;
    let writing = expect_granted(with_timeout(writer).await.unwrap().unwrap());
    assert_eq!(writing.grants[0].mode(), v1::Mode::Exclusive);
    assert!(!writing.confirm, "the session's TTL applies");
}

#[tokio::test]
async fn permits_are_counted_and_first_holder_sets_limit() {
    let server = Server::start().await;
    let two = server.acquire_now(permits_request("pool", 2, 3)).await;
    assert_eq!((two.mode(), two.permits, two.limit), (v1::Mode::Permits, 2, 3));
    assert_eq!(expect_busy(&server, permits_request("pool", 2, 3)).await.holders[0].permits, 2);
    server.acquire_now(permits_request("pool", 1, 3)).await;
    let status = server.lock_client().acquire(permits_request("pool", 1, 4)).await.unwrap_err();
    assert!(status.message().contains('3') && status.message().contains('4'), "both limits: {status:?}");
    assert_eq!(code_and_reason::<()>(Err(status)), (Code::FailedPrecondition, "LIMIT_CONFLICT".into()));
    let lock = server.get_lock("pool").await;
    assert_eq!((lock.holder_count, lock.holders[1].permits, lock.holders[1].limit), (2, 1, 3));
    assert_eq!(
        expect_busy(&server, acquire_request("pool", None)).await.name,
        "pool",
        "permits block an exclusive acquire"
    );
}

#[tokio::test]
async fn multi_lock_acquire_mixes_modes_with_one_token_per_lock() {
    let server = Server::start().await;
    let mut request = permits_request("c", 1, 2);
    request.locks.push(v1::LockRequest { name: "a".into(), mode: v1::Mode::Shared.into(), ..Default::default() });
    request.locks.push(v1::LockRequest { name: "b".into(), ..Default::default() });
    let all = expect_granted(server.lock_client().acquire(request).await.unwrap().into_inner());
    let names: Vec<(&str, v1::Mode)> = all.grants.iter().map(|grant| (grant.name.as_str(), grant.mode())).collect();
    assert_eq!(names, [("c", v1::Mode::Permits), ("a", v1::Mode::Shared), ("b", v1::Mode::Exclusive)]);
    let mut tokens: Vec<u64> = all.grants.iter().map(|grant| grant.token).collect();
    tokens.dedup();
    assert_eq!(tokens.len(), 3);

    let locks: Vec<v1::HeldLock> =
        all.grants.iter().map(|grant| v1::HeldLock { name: grant.name.clone(), token: grant.token }).collect();
    server.release("a", locks[1].token).await;
    let list = |all_or_nothing| v1::ReleaseRequest { locks: locks.clone(), all_or_nothing, ..Default::default() };
    let none = server.lock_client().release(list(true)).await.unwrap().into_inner();
    assert_eq!((none.released, none.reason()), (false, v1::LossReason::Released));
    assert!(none.locks[0].still_held && !none.locks[1].still_held && none.locks[2].still_held);
    let rest = server.lock_client().release(list(false)).await.unwrap().into_inner();
    let each: Vec<bool> = rest.locks.iter().map(|lock| lock.released).collect();
    assert_eq!((rest.released, each), (false, vec![true, false, true]));
    assert!(server.get_lock("b").await.holders.is_empty());
    let mut wrong = release_request("b", 0);
    wrong.token = locks[0].token;
    assert_eq!(
        code_and_reason(server.lock_client().release(wrong).await),
        (Code::FailedPrecondition, "WRONG_TOKEN".into())
    );
}

#[tokio::test]
async fn wait_that_would_deadlock_returns_cycle() {
    let server = Server::start().await;
    let with_actor = |session, name: &str, wait_ms| v1::AcquireRequest {
        actor: format!("task {session}"),
        ..session_acquire_request(session, name, v1::Mode::Exclusive, wait_ms)
    };
    for session in [1, 2] {
        server.open_session(session).await;
    }
    server.acquire_now(with_actor(1, "a", None)).await;
    server.acquire_now(with_actor(2, "b", None)).await;
    let _first = spawn_waiter(&server, with_actor(1, "b", Some(30_000))).await;
    let closing = v1::AcquireRequest { request_id: request_id(1), ..with_actor(2, "a", Some(30_000)) };
    let response = with_timeout(server.lock_client().acquire(closing)).await.unwrap().into_inner();
    let Some(AcquireResult::Deadlock(deadlock)) = response.result else { panic!("{response:?}") };
    let steps: Vec<(&str, &str, &str)> =
        deadlock.cycle.iter().map(|step| (step.session.as_str(), step.actor.as_str(), step.name.as_str())).collect();
    assert_eq!(steps, [(&*session_id(2), "task 2", "a"), (&*session_id(1), "task 1", "b")]);
    assert_eq!(deadlock.cycle[0].owner, "session 2");
    assert_eq!(server.queue_length("a"), 0);
}

#[tokio::test]
async fn force_release_starts_visible_lock_delay() {
    let server = Server::start().await;
    let mut request = acquire_request("a", None);
    request.lock_delay_ms = 60_000;
    let grant = server.acquire_now(request).await;
    let force = v1::ForceReleaseRequest {
        name: "a".into(),
        token: grant.token,
        reason: "it hangs".into(),
        ..Default::default()
    };
    let forced = server.lock_client().force_release(force.clone()).await.unwrap().into_inner();
    assert!(forced.released);
    let rejected = expect_busy(&server, acquire_request("a", None)).await;
    assert!(rejected.holders.is_empty() && rejected.delay_left_ms > 0, "{rejected:?}");
    let lock = server.get_lock("a").await;
    assert!((1..=60_001).contains(&lock.delay_left_ms));
    let loss = lock.loss.unwrap();
    assert_eq!((loss.token, loss.reason(), loss.note.as_str()), (grant.token, v1::LossReason::Forced, "it hangs"));
    let again = server.lock_client().force_release(force).await.unwrap().into_inner();
    assert_eq!((again.released, again.reason()), (false, v1::LossReason::Forced));
    let listed = server.lock_client().list(v1::ListRequest::default()).await.unwrap().into_inner();
    assert_eq!(listed.locks.len(), 1, "a lock-delay keeps the lock listed");
}

#[tokio::test]
async fn get_returns_holder_and_waiter_metadata() {
    let server = Server::start().await;
    server.open_session(1).await;
    let request = v1::AcquireRequest {
        actor: "worker 7".into(),
        metadata: "build 9".into(),
        value: b"phase 1".to_vec(),
        owner: "another name".into(),
        ..session_acquire_request(1, "a", v1::Mode::Exclusive, None)
    };
    server.acquire_now(request).await;
    let holder = server.get_lock("a").await.holders.remove(0);
    assert_eq!((holder.owner.as_str(), holder.actor.as_str()), ("another name", "worker 7"));
    assert_eq!((holder.metadata.as_str(), holder.value.as_slice(), holder.version), ("build 9", &b"phase 1"[..], 0));
    let waiting = v1::AcquireRequest { metadata: "next".into(), ..acquire_request("a", Some(30_000)) };
    let _call = spawn_waiter(&server, waiting).await;
    eventually("queued", || server.queue_length("a") == 1).await;
    let lock = server.get_lock("a").await;
    assert_eq!((lock.waiter_count, lock.waiters[0].metadata.as_str()), (1, "next"));
    assert_eq!((lock.waiters[0].position, lock.waiters[0].lease.as_str()), (1, ""));
}

#[tokio::test]
async fn denied_try_lock_is_logged_only_on_later_attempts() {
    let server = Server::start().await;
    // With a long TTL, no expiry is near. The leader then needs no ticks (entries that only advance log time) to expire
    // the lease.
    let mut request = acquire_request("a", None);
    request.ttl_ms = 3_600_000;
    let grant = server.acquire_now(request).await;
    let applied = || server.node.state().last_applied().unwrap().index;
    let mut with_id = acquire_request("a", None);
    with_id.request_id = request_id(7);
    let (before, since) = (applied(), server.node.now());
    for _ in 0..200 {
        let rejected = expect_busy(&server, acquire_request("a", None)).await;
        assert_eq!(rejected.holders[0].token, grant.token);
        expect_busy(&server, with_id.clone()).await;
    }
    // While a lease is active, the leader appends a tick at most once every 250 ms.
    let ticks = (server.node.now().0 - since.0) / 250 + 1;
    assert!(applied() - before <= ticks, "{} entries, {ticks} of them ticks", applied() - before);

    // A later attempt is recorded, so that a delayed earlier attempt has no effect.
    let before = applied();
    with_id.attempt = 2;
    expect_busy(&server, with_id.clone()).await;
    assert!(applied() > before);
    with_id.attempt = 1;
    let late = server.lock_client().acquire(with_id).await;
    assert_eq!(code_and_reason(late), (Code::Aborted, "SUPERSEDED".to_owned()));
}
