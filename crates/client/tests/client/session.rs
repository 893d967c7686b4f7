//! Tests of sessions and the locks attached to them, as seen by the nodes.

use std::time::Duration;

use leasehold_client::{Client, ClientOptions, Error, Loss, LossReason, Session, SessionId, Token};
use leasehold_proto::v1::answer::Answer;
use leasehold_proto::v1::operation::Operation;
use leasehold_proto::v1::{self, acquire_response};
use tonic::Code;

use crate::support::{FakeCluster, ManualTime};

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test]
async fn all_locks_of_client_share_default_session() {
    let cluster = FakeCluster::start(1).await;
    let options = ClientOptions { session_note: "nightly job".to_owned(), ..cluster.options() };
    let (mut cluster, client) = (cluster, Client::connect(options).await.unwrap());
    cluster.disable_auto_replies();
    let acquiring: Vec<_> = ["a", "b", "c"].map(|name| tokio::spawn(client.lock(name).acquire())).into();
    let (open, call) = cluster.next_open_session().await;
    assert_eq!((open.namespace.as_str(), open.owner.as_str(), open.ttl_ms), ("default", "test", 30_000));
    assert!(open.session.parse::<SessionId>().is_ok(), "{}", open.session);
    assert!(open.metadata.contains("host=") && open.metadata.contains(&format!("pid={}", std::process::id())));
    assert!(open.metadata.ends_with("note=nightly job"), "{}", open.metadata);
    call.reply_session_opened(30_000).await;
    let (mut acquires, mut watches) = (0, 0);
    while acquires < 3 || watches < 1 {
        let call = cluster.next_call().await;
        match &call.operation {
            Operation::Watch(watch) => {
                assert_eq!(watch.target, Some(v1::watch_request::Target::Session(open.session.clone())));
                watches += 1;
            }
            Operation::Acquire(acquire) => {
                assert_eq!((acquire.session.as_str(), acquire.ttl_ms), (open.session.as_str(), 0));
                assert_eq!(acquire.owner, "", "uses the session's owner");
                acquires += 1;
                call.reply_granted(acquires, 30_000, false).await;
            }
            other => panic!("{other:?}"),
        }
    }
    for acquiring in acquiring {
        let guard = acquiring.await.unwrap().unwrap();
        assert_eq!(guard.session().unwrap().to_string(), open.session);
        std::mem::forget(guard);
    }
}

#[tokio::test]
async fn single_renewal_extends_all_locks_after_a_quarter_of_ttl() {
    let mut cluster = FakeCluster::start(1).await;
    let (clock, time) = ManualTime::with_clock();
    let client = Client::connect(ClientOptions { clock, ..cluster.options() }).await.unwrap();
    let guards = [cluster.acquire_guard(&client, "a", 1).await, cluster.acquire_guard(&client, "b", 2).await];
    time.advance(Duration::from_millis(7_400));
    // No renewal is due yet, so the next operation is the acquire.
    let early = tokio::spawn(client.lock("c").acquire());
    let call = cluster.next_call().await;
    assert!(matches!(call.operation, Operation::Acquire(_)), "{:?}", call.operation);
    call.reply_granted(3, 30_000, false).await;
    let third = early.await.unwrap().unwrap();
    time.advance(Duration::from_millis(100));
    let (renewal, call) = cluster.next_renew().await;
    assert_eq!(renewal.leases.len(), 1);
    assert_eq!(renewal.leases[0].lease, guards[0].lease().as_str());
    assert_eq!(renewal.leases[0].ttl_ms, 30_000, "renews with its own TTL");
    let before = third.deadline_left();
    call.reply_renewed(30_000).await;
    // The deadline is measured from the send time of the renewal, minus the drift margin.
    while third.deadline_left() == before {
        tokio::task::yield_now().await;
    }
    assert_eq!(third.deadline_left(), Duration::from_millis(29_940));
}

#[tokio::test]
async fn all_guards_are_lost_before_session_expires_on_server() {
    let mut cluster = FakeCluster::start(1).await;
    let (clock, time) = ManualTime::with_clock();
    let options = ClientOptions { clock: clock.clone(), call_timeout: SECOND, ..cluster.options() };
    let client = Client::connect(options).await.unwrap();
    let start = clock.now();
    let a = cluster.acquire_guard(&client, "a", 1).await;
    let b = cluster.acquire_guard(&client, "b", 2).await;
    cluster.mute_node(0);
    time.advance(Duration::from_millis(29_939));
    assert!(a.is_held() && b.is_held());
    time.advance(Duration::from_millis(1));
    assert_eq!((a.lost().await, b.lost().await), (Loss::Expired, Loss::Expired));
    assert!(a.cancellation_token().is_cancelled());
    assert_eq!(client.default_session().await.err().map(|error| error.is_retryable()), Some(true));
    // The server measures the 30 s from when it received the request, which is no earlier than the send time.
    assert!(clock.now().since(start) < Duration::from_secs(30));
}

#[tokio::test]
async fn session_loss_reports_reason_and_next_lock_opens_new_session() {
    let mut cluster = FakeCluster::start(1).await;
    let options = ClientOptions { session_ttl: 2 * SECOND, ..cluster.options() };
    let client = Client::connect(options).await.unwrap();
    let a = cluster.acquire_guard(&client, "a", 1).await;
    cluster.next_renew().await.1.reply_lease_ended(LossReason::LeaseClosed).await;
    let loss = a.lost().await;
    assert_eq!(loss, Loss::SessionEnded { reason: Some(LossReason::LeaseClosed) });
    let b = cluster.acquire_guard(&client, "b", 2).await;
    assert_ne!(a.session(), b.session());
    assert!(b.is_held() && !a.is_held());
}

#[tokio::test]
async fn wait_continues_in_new_session_after_default_session_expires() {
    let mut cluster = FakeCluster::start(1).await;
    let options = ClientOptions { session_ttl: 2 * SECOND, ..cluster.options() };
    let client = Client::connect(options).await.unwrap();
    let waiting = tokio::spawn(client.lock("a").acquire());
    let (first, _queued) = cluster.next_acquire().await;
    cluster.next_renew().await.1.reply_lease_ended(LossReason::Expired).await;
    let (mut cancelled, mut retry_call) = (false, None);
    while !cancelled || retry_call.is_none() {
        let call = cluster.next_skipping_renewals().await;
        match &call.operation {
            Operation::Cancel(cancel) => {
                assert_eq!(cancel.request_id, first.request_id);
                cancelled = true;
                call.reply_cancelled().await;
            }
            Operation::Acquire(second) => {
                assert_ne!(second.session, first.session);
                assert_ne!(second.request_id, first.request_id);
                retry_call = Some(call);
            }
            other => panic!("{other:?}"),
        }
    }
    retry_call.unwrap().reply_granted(5, 0, false).await;
    assert_eq!(waiting.await.unwrap().unwrap().token(), Token(5));
}

#[tokio::test]
async fn default_session_is_replaced_after_no_session_error() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    let acquiring = tokio::spawn(client.lock("a").acquire());
    let (first, call) = cluster.next_acquire().await;
    call.fail(Code::NotFound, "NO_SESSION").await;
    cluster.next_renew().await.1.reply_lease_ended(LossReason::Expired).await;
    let (second, call) = cluster.next_acquire().await;
    assert_ne!(second.session, first.session);
    call.reply_granted(1, 30_000, false).await;
    assert!(acquiring.await.unwrap().unwrap().is_held());
}

#[tokio::test]
async fn wait_in_explicit_session_fails_when_session_ends() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    let session = client.session().ttl(2 * SECOND).open().await.unwrap();
    let waiting = tokio::spawn(session.lock("a").acquire());
    let (request, _queued) = cluster.next_acquire().await;
    assert_eq!(request.session, session.id().to_string());
    cluster.next_renew().await.1.reply_lease_ended(LossReason::Expired).await;
    let expected = Loss::SessionEnded { reason: Some(LossReason::Expired) };
    assert_eq!(waiting.await.unwrap().unwrap_err(), Error::SessionLost { loss: expected });
}

#[tokio::test]
async fn dropped_wait_in_session_retries_cancel_until_acknowledged() {
    let (mut cluster, client) = FakeCluster::start_with_client(2).await;
    let waiting = tokio::spawn(client.lock("a").acquire());
    let (request, _queued) = cluster.next_acquire().await;
    waiting.abort();
    let (first, call) = cluster.next_cancel().await;
    assert_eq!((first.request_id, first.attempt), (request.request_id, 1));
    call.break_stream().await;
    let (second, call) = cluster.next_cancel().await;
    assert_eq!(second, first);
    call.fail(Code::Unavailable, "NO_LEADER").await;
    let (third, call) = cluster.next_cancel().await;
    assert_eq!(third, first);
    call.reply_cancelled().await;
    assert!(client.settle(20 * SECOND).await);
}

/// The guard holds the last reference to the session, and the release future is dropped.
#[tokio::test]
async fn aborted_release_in_attached_session_is_retried() {
    let (clock, time) = ManualTime::with_clock();
    let mut cluster = FakeCluster::start(1).await;
    let client = Client::connect(ClientOptions { clock, ..cluster.options() }).await.unwrap();
    let guard = cluster.acquire_guard_in_attached_session(&client).await;
    let releasing = tokio::spawn(guard.release());
    let (_, call) = cluster.next_release().await;
    releasing.abort();
    assert!(releasing.await.unwrap_err().is_cancelled());
    time.advance(20 * SECOND);
    call.fail(Code::Unavailable, "NO_LEADER").await;
    cluster.next_release().await.1.reply_released(true, LossReason::Unspecified).await;
    assert!(client.settle(20 * SECOND).await);
}

#[tokio::test]
async fn release_in_attached_session_is_retried_after_local_expiry() {
    let (clock, time) = ManualTime::with_clock();
    let mut cluster = FakeCluster::start(1).await;
    let client = Client::connect(ClientOptions { clock, ..cluster.options() }).await.unwrap();
    drop(cluster.acquire_guard_in_attached_session(&client).await);
    let (_, call) = cluster.next_release().await;
    time.advance(3_600 * SECOND);
    call.fail(Code::Unavailable, "NO_LEADER").await;
    cluster.next_release().await.1.reply_released(true, LossReason::Unspecified).await;
    assert!(client.settle(20 * SECOND).await);
}

#[tokio::test]
async fn session_closes_when_last_handle_and_guard_are_dropped() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    let session = client.session().open().await.unwrap();
    let id = session.id().to_string();
    let acquiring = tokio::spawn(session.lock("a").acquire());
    cluster.next_acquire().await.1.reply_granted(1, 30_000, false).await;
    let guard = acquiring.await.unwrap().unwrap();
    drop(session);
    assert!(guard.is_held());
    cluster.disable_auto_replies();
    drop(guard);
    let (mut released, mut closed) = (false, false);
    while !released || !closed {
        let call = cluster.next_skipping_renewals().await;
        match &call.operation {
            Operation::Release(_) => {
                released = true;
                call.reply_released(true, LossReason::Unspecified).await;
            }
            Operation::CloseLease(close) => {
                assert_eq!(close.lease, id);
                closed = true;
                call.reply_lease_closed().await;
            }
            Operation::StopWatch(_) => {}
            other => panic!("{other:?}"),
        }
    }
}

/// If the session id was exposed to or supplied by the caller, another client may renew the session indefinitely.
#[tokio::test]
async fn session_close_is_retried_while_session_may_be_alive() {
    let share_id_and_drop = |session: Session| {
        let _shared_id = session.id();
        drop(session);
    };
    assert_session_eventually_closed(None, 3_600 * SECOND, share_id_and_drop).await;
    let close = |session: Session| drop(tokio::spawn(async move { session.close().await }));
    assert_session_eventually_closed(Some(SessionId::random()), 3_600 * SECOND, drop).await;
    assert_session_eventually_closed(Some(SessionId::random()), 3_600 * SECOND, close).await;
    // No other client has this session's id, so the close is retried only within the TTL.
    assert_session_eventually_closed(None, 80 * SECOND, drop).await;
    assert_session_eventually_closed(None, 80 * SECOND, close).await;
}

/// Asserts that the session is closed even though the cluster has no leader for `outage`.
async fn assert_session_eventually_closed(id: Option<SessionId>, outage: Duration, end: impl FnOnce(Session)) {
    let (clock, time) = ManualTime::with_clock();
    let mut cluster = FakeCluster::start(1).await;
    let client = Client::connect(ClientOptions { clock, ..cluster.options() }).await.unwrap();
    let opening = client.session().ttl(120 * SECOND);
    let opening = if let Some(id) = id { opening.id(id) } else { opening };
    let session = opening.open().await.unwrap();
    cluster.disable_auto_replies();
    end(session);
    for succeeds in [false, true] {
        let call = loop {
            let call = cluster.next_skipping_renewals().await;
            if matches!(&call.operation, Operation::CloseLease(_)) {
                break call;
            }
        };
        if succeeds {
            call.reply_lease_closed().await;
        } else {
            time.advance(outage);
            call.fail(Code::Unavailable, "NO_LEADER").await;
        }
    }
    assert!(client.settle(20 * SECOND).await);
}

#[tokio::test]
async fn attached_session_is_renewed_and_not_closed_on_drop() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    cluster.disable_auto_replies();
    let id = SessionId::random();
    let client_clone = client.clone();
    let attaching = tokio::spawn(async move { client_clone.attach_session(id).await });
    let (_, call) = cluster
        .next_matching_call(|operation| match operation {
            Operation::GetSession(get) => Some(get.clone()),
            _ => None,
        })
        .await;
    let info = v1::SessionInfo { namespace: "default".to_owned(), ttl_ms: 2_000, ..Default::default() };
    let response = v1::GetSessionResponse { session: Some(info), ..Default::default() };
    call.reply(Answer::GetSession(response)).await;
    for _ in 0..2 {
        let (renewal, call) = loop {
            let call = cluster.next_call().await;
            match &call.operation {
                Operation::Renew(renew) => break (renew.clone(), call),
                Operation::Watch(_) => {}
                other => panic!("{other:?}"),
            }
        };
        assert_eq!(renewal.leases[0].lease, id.to_string());
        call.reply_renewed(2_000).await;
    }
    let session = attaching.await.unwrap().unwrap();
    assert!(session.is_alive());
    drop(session);
    let acquiring = tokio::spawn(client.lock("z").own_lease().acquire());
    loop {
        let call = cluster.next_skipping_renewals().await;
        match &call.operation {
            Operation::Acquire(_) => break call.reply_granted(1, 30_000, false).await,
            Operation::StopWatch(_) => {}
            other => panic!("{other:?}"),
        }
    }
    assert!(acquiring.await.unwrap().unwrap().is_held());
}

#[tokio::test]
async fn wait_behind_own_dropped_wait_times_out_instead_of_deadlocking() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    let me = client.actor("me");
    let dropped = tokio::spawn(client.lock("a").actor(&me).acquire());
    let _queued = cluster.next_acquire().await;
    dropped.abort();
    let _unanswered = cluster.next_cancel().await;
    let again = tokio::spawn(client.lock("a").actor(&me).acquire_timeout(SECOND / 2));
    let deadlock = v1::Deadlock { cycle: vec![v1::DeadlockStep::default()], more: 0 };
    cluster.next_acquire().await.1.reply_acquire_result(acquire_response::Result::Deadlock(deadlock)).await;
    assert!(again.await.unwrap().unwrap().is_none());
}

#[tokio::test]
async fn mixed_mode_locks_are_acquired_and_released_together() {
    let (mut cluster, client) = FakeCluster::start_with_client(1).await;
    let locks = [
        leasehold_client::LockSpec::shared("catalogue"),
        leasehold_client::LockSpec::permits("gpu", 2, 8),
        "orders".into(),
    ];
    let acquiring = tokio::spawn(client.locks(locks).lock_delay(5 * SECOND).value("v").acquire());
    let (request, call) = cluster.next_acquire().await;
    let modes: Vec<_> = request.locks.iter().map(|lock| (lock.mode(), lock.permits, lock.limit)).collect();
    let expected_modes = [(v1::Mode::Shared, 0, 0), (v1::Mode::Permits, 2, 8), (v1::Mode::Exclusive, 0, 0)];
    assert_eq!(modes, expected_modes);
    assert_eq!((request.lock_delay_ms, request.value.as_slice()), (5_000, b"v".as_slice()));
    call.reply_granted(7, 30_000, false).await;
    let held = acquiring.await.unwrap().unwrap();
    assert_eq!((held.token_of("catalogue"), held.token_of("orders")), (Some(Token(7)), Some(Token(9))));
    let releasing = tokio::spawn(held.release());
    let (request, call) = cluster.next_release().await;
    let tokens: Vec<_> = request.locks.iter().map(|lock| (lock.name.as_str(), lock.token)).collect();
    assert_eq!(tokens, [("catalogue", 7), ("gpu", 8), ("orders", 9)]);
    let locks = [true, false, true].map(|released| v1::ReleasedLock {
        released,
        reason: if released { LossReason::Unspecified.into() } else { LossReason::Forced.into() },
        still_held: false,
    });
    call.reply(Answer::Release(v1::ReleaseResponse { locks: locks.into(), ..Default::default() })).await;
    let released = releasing.await.unwrap().unwrap();
    assert_eq!(released.iter().map(|lock| lock.released).collect::<Vec<_>>(), [true, false, true]);
    assert_eq!(released[1].reason, Some(LossReason::Forced));
}

#[tokio::test]
async fn acquire_of_empty_lock_set_is_rejected_locally() {
    let (_cluster, client) = FakeCluster::start_with_client(1).await;
    let no_locks: [&str; 0] = [];
    assert!(matches!(client.locks(no_locks).acquire().await, Err(Error::Options { field: "locks", .. })));
}

#[tokio::test]
async fn raising_the_ttl_is_retried_beyond_the_call_timeout() {
    let mut cluster = FakeCluster::start(1).await;
    let client = Client::connect(ClientOptions { call_timeout: SECOND, ..cluster.options() }).await.unwrap();
    let acquiring = tokio::spawn(client.locks(["a"]).acquire());
    cluster.next_acquire().await.1.reply_granted(1, 30_000, false).await;
    let guard = acquiring.await.unwrap().unwrap();
    let raising = tokio::spawn(async move { guard.raise_ttl(3_600 * SECOND).await });
    // The client waits for this response for at least the call timeout.
    let _unanswered = cluster.next_renew().await;
    let (retry, call) = cluster.next_renew().await;
    assert_eq!(retry.leases[0].ttl_ms, 3_600_000);
    call.reply_renewed(3_600_000).await;
    raising.await.unwrap().unwrap();
}
