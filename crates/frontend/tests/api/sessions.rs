//! Sessions, which renew many locks together and survive a broken connection.

use std::time::Duration;

use leasehold_proto::v1;
use leasehold_proto::v1::acquire_response::Result as AcquireResult;
use leasehold_proto::v1::answer::Answer as Body;
use leasehold_proto::v1::operation::Operation as OperationKind;
use leasehold_state_machine::{RequestId, RequestView};
use tonic::{Code, Request};

use crate::server::{
    Server, acquire_request, code_and_reason, eventually, expect_granted, invalid_field, open_session_request,
    renew_request, request_id, session_acquire_request, session_id, spawn_waiter, with_timeout,
};
use crate::stream::ConnectStream;

const EXCLUSIVE: v1::Mode = v1::Mode::Exclusive;
const REQUEST_ID: RequestId = RequestId { client: 0xC1, counter: 1 };

fn get_session_request(session: u64) -> v1::GetSessionRequest {
    v1::GetSessionRequest { session: session_id(session), stale: false }
}

/// Builds a waiting acquire for `name` under session 1, with a request id so that it can be retried.
fn waiting_acquire(name: &str) -> v1::AcquireRequest {
    v1::AcquireRequest { request_id: request_id(1), ..session_acquire_request(1, name, EXCLUSIVE, Some(30_000)) }
}

#[tokio::test]
async fn reopening_session_is_idempotent_and_does_not_renew() {
    let server = Server::start().await;
    let opened = server.lock_client().open_session(open_session_request(1)).await.unwrap().into_inner();
    assert_eq!(opened.ttl_ms, 60_000);
    let mut short = open_session_request(2);
    short.ttl_ms = 5_000;
    server.lock_client().open_session(short.clone()).await.unwrap();
    let lease = |ttl_ms| v1::RenewLease { lease: session_id(2), ttl_ms, exact_for_token: 0 };
    server.lock_client().renew(renew_request(vec![lease(120_000)])).await.unwrap();
    let again = server.lock_client().open_session(short.clone()).await.unwrap().into_inner();
    assert!((60_001..=120_000).contains(&again.ttl_ms), "remaining TTL: {}", again.ttl_ms);
    short.owner = "somebody else".into();
    let status = server.lock_client().open_session(short).await.unwrap_err();
    assert!(status.message().contains(&session_id(2)), "{status:?}");
    assert_eq!(invalid_field::<()>(Err(status.clone())), "session");
    assert_eq!(code_and_reason::<()>(Err(status)), (Code::InvalidArgument, "BODY_MISMATCH".into()));
}

#[tokio::test]
async fn session_reports_its_grants_and_waits_and_close_ends_them() {
    let server = Server::start().await;
    let mut open = open_session_request(1);
    open.metadata = "host a, pid 7".into();
    server.lock_client().open_session(open).await.unwrap();
    let first = expect_granted(
        server.lock_client().acquire(session_acquire_request(1, "a", EXCLUSIVE, None)).await.unwrap().into_inner(),
    );
    assert_eq!((first.lease.as_str(), first.confirm), (session_id(1).as_str(), false));
    assert!((1..=60_000).contains(&first.ttl_ms));
    let shared = server.acquire_now(session_acquire_request(1, "b", v1::Mode::Shared, None)).await;
    server.hold_lock("held").await;
    let waiter = spawn_waiter(&server, waiting_acquire("held")).await;

    let got = server.lock_client().get_session(get_session_request(1)).await.unwrap().into_inner();
    let session = got.session.unwrap();
    assert_eq!((session.namespace.as_str(), session.owner.as_str()), ("default", "session 1"));
    assert_eq!((session.metadata.as_str(), session.ttl_ms), ("host a, pid 7", 60_000));
    assert_eq!((session.grant_count, session.wait_count), (2, 1));
    assert_eq!((session.grants[1].name.as_str(), session.grants[1].token), ("b", shared.token));
    assert_eq!(session.grants[1].mode(), v1::Mode::Shared);
    assert!(got.revision > 0);
    let lock = server.get_lock("a").await;
    assert_eq!(lock.holders[0].owner, "session 1", "defaults to the session's owner");
    assert_eq!(server.get_lock("held").await.waiters[0].lease, session_id(1));

    let close = v1::CloseLeaseRequest { lease: session_id(1) };
    let closed = server.lock_client().close_lease(close).await.unwrap().into_inner();
    assert_eq!((closed.closed, closed.grants_ended), (true, 2));
    let response = with_timeout(waiter).await.unwrap().unwrap();
    let Some(AcquireResult::Ended(ended)) = response.result else { panic!("{response:?}") };
    assert_eq!(ended.reason(), v1::LossReason::LeaseClosed, "the wait ended with its session");
    let gone = server.lock_client().get_session(get_session_request(1)).await.unwrap().into_inner();
    assert!(gone.session.is_none());
    assert_eq!(gone.reason(), v1::LossReason::LeaseClosed);
    assert_eq!(server.get_lock("a").await.last_lost(), v1::LossReason::LeaseClosed);
}

#[tokio::test]
async fn unknown_or_closed_session_returns_not_found() {
    let server = Server::start().await;
    let missing = server.lock_client().acquire(session_acquire_request(7, "a", EXCLUSIVE, None)).await;
    assert_eq!(code_and_reason(missing), (Code::NotFound, "NO_SESSION".into()));
    server.open_session(1).await;
    server.lock_client().close_lease(v1::CloseLeaseRequest { lease: session_id(1) }).await.unwrap();
    let reopened = server.lock_client().open_session(open_session_request(1)).await;
    assert_eq!(code_and_reason(reopened), (Code::NotFound, "NO_SESSION".into()));
    let other = v1::AcquireRequest { namespace: "other".into(), ..session_acquire_request(1, "a", EXCLUSIVE, None) };
    assert!(server.lock_client().acquire(other).await.is_err(), "a session belongs to one namespace");
}

#[tokio::test]
async fn session_expiry_ends_waits_with_expired() {
    let server = Server::start().await;
    server.hold_lock("held").await;
    let mut short = open_session_request(1);
    short.ttl_ms = 300;
    server.lock_client().open_session(short).await.unwrap();
    let response = with_timeout(server.lock_client().acquire(waiting_acquire("held"))).await;
    match response {
        Ok(response) => {
            let response = response.into_inner();
            let Some(AcquireResult::Ended(ended)) = response.result else { panic!("{response:?}") };
            assert_eq!(ended.reason(), v1::LossReason::Expired);
        }
        // On a busy machine, the session may expire before the request arrives.
        Err(status) => assert_eq!(code_and_reason::<()>(Err(status)), (Code::NotFound, "NO_SESSION".into())),
    }
    let gone = server.lock_client().get_session(get_session_request(1)).await.unwrap().into_inner();
    assert_eq!((gone.session.is_none(), gone.reason()), (true, v1::LossReason::Expired));
}

#[tokio::test]
async fn dropped_call_keeps_queue_position_for_retry() {
    let server = Server::start().await;
    server.open_session(1).await;
    let (grant, _) = server.hold_lock("a").await;
    let call = spawn_waiter(&server, waiting_acquire("a")).await;
    call.abort();
    // Queue and abort a second wait, which has no session and is therefore canceled. If the node had also canceled the
    // first wait, that cancellation would be applied before this one.
    let other = spawn_waiter(&server, acquire_request("a", Some(30_000))).await;
    other.abort();
    eventually("the other one left", || server.queue_length("a") == 1).await;
    assert_eq!(server.node.state().request_status(REQUEST_ID), RequestView::Waiting { attempt: 1 });

    server.release("a", grant.token).await;
    let again = v1::AcquireRequest { attempt: 2, ..waiting_acquire("a") };
    let found = expect_granted(with_timeout(server.lock_client().acquire(again)).await.unwrap().into_inner());
    assert!(found.grants[0].token > grant.token);
    assert_eq!(found.lease, session_id(1));
}

#[tokio::test]
async fn dropped_stream_keeps_session_waits_until_canceled() {
    let server = Server::start().await;
    server.open_session(1).await;
    server.hold_lock("a").await;
    let stream = ConnectStream::open(&server).await;
    let own = acquire_request("a", Some(30_000));
    stream.send(vec![(1, OperationKind::Acquire(waiting_acquire("a"))), (2, OperationKind::Acquire(own))]).await;
    eventually("queued", || server.queue_length("a") == 2).await;
    drop(stream);
    eventually("the one without session left", || server.queue_length("a") == 1).await;
    assert_eq!(server.node.state().request_status(REQUEST_ID), RequestView::Waiting { attempt: 1 });
    let cancel = v1::CancelAcquireRequest { request_id: request_id(1), attempt: 1 };
    assert!(server.lock_client().cancel_acquire(cancel).await.unwrap().into_inner().left_queue);
    assert_eq!(server.queue_length("a"), 0);
}

#[tokio::test]
async fn client_deadline_ends_call_but_not_session_wait() {
    let server = Server::start().await;
    server.open_session(1).await;
    server.hold_lock("a").await;
    let mut request = Request::new(waiting_acquire("a"));
    request.set_timeout(Duration::from_millis(1_500));
    let status = with_timeout(server.lock_client().acquire(request)).await.unwrap_err();
    assert!(matches!(status.code(), Code::DeadlineExceeded | Code::Cancelled), "{status:?}");
    // Queue and abort a second wait. If the node had canceled the first wait, that cancellation would be applied before
    // this one.
    let other = spawn_waiter(&server, acquire_request("a", Some(30_000))).await;
    other.abort();
    eventually("the other one left", || server.queue_length("a") == 1).await;
    assert_eq!(server.node.state().request_status(REQUEST_ID), RequestView::Waiting { attempt: 1 });
}

#[tokio::test]
async fn grant_survives_unread_response() {
    let server = Server::start().await;
    server.open_session(1).await;
    let stream = ConnectStream::open(&server).await;
    let request = v1::AcquireRequest { wait_ms: None, ..waiting_acquire("a") };
    stream.send(vec![(1, OperationKind::Acquire(request.clone()))]).await;
    eventually("granted", || server.node.state().get_lock("default", "a").is_some()).await;
    drop(stream);
    let again = v1::AcquireRequest { attempt: 2, ..request };
    let found = expect_granted(server.lock_client().acquire(again).await.unwrap().into_inner());
    assert_eq!(server.get_lock("a").await.holders[0].token, found.grants[0].token);
}

#[tokio::test]
async fn session_list_is_paginated_per_namespace() {
    let server = Server::start().await;
    for number in [3, 1, 5, 2, 4] {
        server.open_session(number).await;
    }
    let foreign = v1::OpenSessionRequest { namespace: "other".into(), ..open_session_request(9) };
    server.lock_client().open_session(foreign).await.unwrap();
    server.acquire_now(session_acquire_request(3, "a", EXCLUSIVE, None)).await;
    let (mut sessions, mut page_token, mut pages) = (Vec::new(), String::new(), 0);
    loop {
        let request = v1::ListSessionsRequest { page_size: 2, page_token, ..Default::default() };
        let page = server.lock_client().list_sessions(request).await.unwrap().into_inner();
        sessions.extend(page.sessions);
        pages += 1;
        page_token = page.next_page_token;
        if page_token.is_empty() {
            break;
        }
    }
    let ids: Vec<&str> = sessions.iter().map(|session| session.session.as_str()).collect();
    assert_eq!(ids, (1..=5).map(session_id).collect::<Vec<_>>());
    assert_eq!((pages, sessions[2].grant_count), (3, 1));
    for bad in ["nonsense", "16162"] {
        let foreign = v1::ListSessionsRequest { page_token: bad.into(), ..Default::default() };
        assert_eq!(invalid_field(server.lock_client().list_sessions(foreign).await), "page_token");
    }
}

#[tokio::test]
async fn session_operations_work_over_stream() {
    let server = Server::start().await;
    let mut stream = ConnectStream::open(&server).await;
    stream.send(vec![(1, OperationKind::OpenSession(open_session_request(1)))]).await;
    assert!(matches!(stream.next_response(1).await, Body::OpenSession(opened) if opened.ttl_ms == 60_000));
    let operations = vec![
        (2, OperationKind::GetSession(get_session_request(1))),
        (3, OperationKind::ListSessions(v1::ListSessionsRequest::default())),
        (4, OperationKind::Acquire(session_acquire_request(1, "a", EXCLUSIVE, None))),
        (5, OperationKind::OpenSession(v1::OpenSessionRequest { session: "x".into(), ..open_session_request(2) })),
        (6, OperationKind::GetSession(v1::GetSessionRequest { session: "0000000000000001".into(), stale: false })),
    ];
    stream.send(operations).await;
    assert!(matches!(stream.next_response(2).await, Body::GetSession(got) if got.session.is_some()));
    assert!(matches!(stream.next_response(3).await, Body::ListSessions(list) if list.sessions.len() == 1));
    assert!(matches!(stream.next_response(4).await, Body::Acquire(_)));
    for id in [5, 6] {
        assert_eq!(stream.next_error(id).await.field, "session");
    }
}
