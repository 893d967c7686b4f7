//! `Connect` streams, which multiplex operations and respond in completion order.

use std::time::Duration;

use leasehold_frontend::FrontendOptions;
use leasehold_proto::v1;
use leasehold_proto::v1::answer::Answer as Body;
use leasehold_proto::v1::operation::Operation as OperationKind;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Code;

use crate::server::{
    Server, acquire_request, eventually, expect_granted, http_get, release_request, renew_request, request_id,
    with_timeout,
};
use crate::stream::ConnectStream;

fn get_operation(name: &str) -> OperationKind {
    OperationKind::Get(v1::GetRequest { name: name.into(), ..Default::default() })
}

#[tokio::test]
async fn every_operation_in_batch_gets_response() {
    let server = Server::start().await;
    let mut stream = ConnectStream::open(&server).await;
    let operations =
        (1..=500).map(|i| (i, OperationKind::Acquire(acquire_request(&format!("lock-{i}"), None)))).collect();
    stream.send(operations).await;
    for i in 1..=500 {
        let Body::Acquire(response) = stream.next_response(i).await else { panic!("not an acquire") };
        assert_eq!(expect_granted(response).grants[0].name, format!("lock-{i}"));
    }
}

#[tokio::test]
async fn stream_supports_renew_list_get_release_and_close() {
    let server = Server::start().await;
    let mut stream = ConnectStream::open(&server).await;
    let (grant, lease) = server.hold_lock("a").await;
    let leases = vec![v1::RenewLease { lease: lease.clone(), ttl_ms: 0, exact_for_token: 0 }];
    stream.send(vec![(1, OperationKind::Renew(renew_request(leases)))]).await;
    assert!(matches!(stream.next_response(1).await, Body::Renew(renewed) if renewed.leases[0].alive));
    stream.send(vec![(2, OperationKind::List(v1::ListRequest::default())), (3, get_operation("a"))]).await;
    assert!(matches!(stream.next_response(2).await, Body::List(list) if list.locks.len() == 1));
    assert!(matches!(stream.next_response(3).await, Body::Get(got) if got.lock.as_ref().unwrap().holders.len() == 1));
    let request = release_request("a", grant.token);
    stream.send(vec![(4, OperationKind::Release(request))]).await;
    assert!(matches!(stream.next_response(4).await, Body::Release(released) if released.released));
    stream.send(vec![(5, OperationKind::CloseLease(v1::CloseLeaseRequest { lease }))]).await;
    assert!(matches!(stream.next_response(5).await, Body::CloseLease(closed) if !closed.closed));
}

#[tokio::test]
async fn invalid_operation_does_not_affect_others() {
    let server = Server::start().await;
    server.hold_lock("held").await;
    let mut stream = ConnectStream::open(&server).await;
    stream.send(vec![(1, OperationKind::Acquire(acquire_request("held", Some(30_000))))]).await;
    eventually("queued", || server.queue_length("held") == 1).await;

    stream.send(vec![(2, OperationKind::Acquire(acquire_request("", None))), (3, get_operation("x"))]).await;
    let error = stream.next_error(2).await;
    assert_eq!((error.code, error.field.as_str()), (Code::InvalidArgument.into(), "locks[0].name"));
    assert!(matches!(stream.next_response(3).await, Body::Get(_)));

    stream.send(vec![(1, get_operation("x"))]).await;
    assert_eq!(stream.next_error(1).await.reason, "DUPLICATE_OPERATION");
    let empty = v1::Operation { id: 9, timeout_ms: 0, operation: None };
    stream.requests.send(v1::ConnectRequest { operations: vec![empty] }).await.unwrap();
    assert_eq!(stream.next_error(9).await.field, "operation");
}

#[tokio::test]
async fn waits_do_not_block_later_operations() {
    let options = FrontendOptions { stream_operations_max: 2, stream_waits_max: 8, ..FrontendOptions::default() };
    let server = Server::start_with(options).await;
    let (grant, _) = server.hold_lock("a").await;
    let mut stream = ConnectStream::open(&server).await;
    let waiting = v1::AcquireRequest { request_id: request_id(1), attempt: 1, ..acquire_request("a", Some(30_000)) };
    let others = (2..=9).map(|i| (i, OperationKind::Acquire(acquire_request("a", Some(30_000)))));
    stream.send(std::iter::once((1, OperationKind::Acquire(waiting.clone()))).chain(others).collect()).await;
    let rejected = stream.next_error(9).await;
    assert_eq!((rejected.code, rejected.field.as_str()), (Code::ResourceExhausted.into(), "stream_waits_max"));
    eventually("queued", || server.queue_length("a") == 8).await;
    stream.send(vec![(30, OperationKind::Acquire(acquire_request("free", Some(30_000))))]).await;
    let Body::Acquire(response) = stream.next_response(30).await else { panic!("a free lock is rejected") };
    assert!(matches!(response.result, Some(v1::acquire_response::Result::Granted(_))), "{response:?}");
    // A waiting request can be retried even at the limit.
    let again = v1::AcquireRequest { attempt: 2, ..waiting };
    stream.send(vec![(10, OperationKind::Acquire(again))]).await;
    assert_eq!(stream.next_error(1).await.reason, "SUPERSEDED");
    let request = release_request("a", grant.token);
    stream.send(vec![(20, OperationKind::Release(request))]).await;
    assert!(matches!(stream.next_response(20).await, Body::Release(released) if released.released));
    eventually("one granted", || server.queue_length("a") == 7).await;
}

/// Returns the number of completed calls with these labels, regardless of result.
async fn count_calls(server: &Server, labels: &str) -> u64 {
    let metrics = http_get(server.http_addr, "/metrics").await.body;
    let counts = metrics.lines().filter(|line| line.starts_with(&format!("leasehold_calls_total{labels}")));
    counts.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
}

#[tokio::test]
async fn unread_responses_are_bounded() {
    let options = FrontendOptions { stream_unread_bytes_max: 1 << 20, ..FrontendOptions::default() };
    assert_unread_limit_enforced(options, "stream_unread_bytes_max").await;
    // The per-stream limit is not enough, because a node can have thousands of streams.
    let options = FrontendOptions { unread_bytes_max: 1 << 20, ..FrontendOptions::default() };
    assert_unread_limit_enforced(options, "unread_bytes_max").await;
}

async fn assert_unread_limit_enforced(options: FrontendOptions, limit: &str) {
    const READ_COUNT: u64 = 400;
    let server = Server::start_with(options).await;
    let mut stream = ConnectStream::open(&server).await;
    let locks: Vec<_> =
        (1..=100).map(|i| OperationKind::Acquire(acquire_request(&format!("{i}{}", "n".repeat(400)), None))).collect();
    stream.send((1..).zip(locks).collect()).await;
    for i in 1..=100 {
        assert!(matches!(stream.next_response(i).await, Body::Acquire(_)));
    }
    let lists = r#"{call="list",result="ok",api="connect"}"#;
    let before = count_calls(&server, lists).await;
    // Each response is about 50 KB, and the connection buffers only a few MB.
    stream.send((1..=READ_COUNT).map(|i| (i, OperationKind::List(v1::ListRequest::default()))).collect()).await;
    let all_done = async {
        // The counter is process-wide, so other tests may add to it.
        while count_calls(&server, lists).await < before + READ_COUNT {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    with_timeout(all_done).await;
    let mut reader = ConnectStream::open(&server).await;
    reader.send(vec![(1, OperationKind::List(v1::ListRequest::default()))]).await;
    assert!(matches!(reader.next_response(1).await, Body::List(_)), "a stalled client must not block others");
    let (mut read, mut rejected) = (0, 0);
    for i in 1..=READ_COUNT {
        match stream.next_response(i).await {
            Body::List(list) => read += usize::from(!list.locks.is_empty()),
            Body::Error(error) => rejected += usize::from(error.field == limit),
            other => panic!("{other:?}"),
        }
    }
    // The limit has room for 20 responses. More are read only if the stream sends some before the others are ready.
    assert!(read >= 20 && rejected > 0 && read + rejected == 400, "{read} read, {rejected} refused");
    stream.send(vec![(1, OperationKind::List(v1::ListRequest::default()))]).await;
    assert!(matches!(stream.next_response(1).await, Body::List(_)), "reading responses frees capacity");
}

/// Applications share connections, so one application's stalled stream must not block the renewals of the others.
#[tokio::test]
async fn unread_streams_do_not_block_shared_connection() {
    let server = Server::start_with(FrontendOptions { stream_operations_max: 8, ..FrontendOptions::default() }).await;
    let mut locks = server.lock_client();
    for i in 1..=100 {
        locks.acquire(acquire_request(&format!("{i}{}", "n".repeat(400)), None)).await.unwrap();
    }
    let mut unread = Vec::new();
    // Three such streams would exhaust the client's connection-level flow control window.
    for _ in 0..2 {
        let (requests, receiver) = mpsc::channel(1);
        unread.push(locks.clone().connect(ReceiverStream::new(receiver)).await.unwrap());
        // Each response is about 50 KB, and 3 MB of further requests follow.
        let list =
            |id| v1::Operation { id, timeout_ms: 0, operation: Some(OperationKind::List(v1::ListRequest::default())) };
        let mut message = v1::ConnectRequest { operations: (1..=1_000).map(list).collect() };
        while let Ok(sent) = tokio::time::timeout(Duration::from_millis(300), requests.send(message)).await {
            sent.unwrap();
            let operation = Some(get_operation(&"n".repeat(100_000)));
            message = v1::ConnectRequest { operations: vec![v1::Operation { id: 0, timeout_ms: 0, operation }] };
        }
    }
    let response = with_timeout(locks.get(v1::GetRequest { name: "n".repeat(500), ..Default::default() })).await;
    assert!(response.is_ok(), "{response:?}");
}

#[tokio::test]
async fn message_with_too_many_operations_is_rejected() {
    let server = Server::start().await;
    let mut stream = ConnectStream::open(&server).await;
    let operations = vec![v1::Operation::default(); 16_385];
    stream.requests.send(v1::ConnectRequest { operations }).await.unwrap();
    let rejected = with_timeout(stream.responses.message()).await.unwrap_err();
    assert_eq!(rejected.code(), Code::InvalidArgument);
    assert!(rejected.message().contains("operations: 16385 in one message"), "{rejected:?}");
}

#[tokio::test]
async fn dropped_stream_cancels_its_waits() {
    let server = Server::start().await;
    let (grant, _) = server.hold_lock("a").await;
    let stream = ConnectStream::open(&server).await;
    stream.send(vec![(1, OperationKind::Acquire(acquire_request("a", Some(30_000))))]).await;
    eventually("queued", || server.queue_length("a") == 1).await;
    drop(stream);
    eventually("left the queue", || server.queue_length("a") == 0).await;
    let lock = server.node.state().get_lock("default", "a").unwrap();
    assert_eq!(lock.holders[0].token.0, grant.token);
}

#[tokio::test]
async fn half_closed_stream_still_receives_responses() {
    let server = Server::start().await;
    let mut stream = ConnectStream::open(&server).await;
    stream.send(vec![(1, OperationKind::Acquire(acquire_request("a", None)))]).await;
    let (closed, _) = mpsc::channel(1);
    stream.requests = closed;
    assert!(matches!(stream.next_response(1).await, Body::Acquire(_)));
    assert!(with_timeout(stream.responses.message()).await.unwrap().is_none(), "then the stream ends");
}

#[tokio::test]
async fn shutdown_closes_streams() {
    let mut server = Server::start().await;
    server.hold_lock("a").await;
    let mut stream = ConnectStream::open(&server).await;
    stream.send(vec![(1, OperationKind::Acquire(acquire_request("a", Some(30_000))))]).await;
    eventually("queued", || server.queue_length("a") == 1).await;
    server.stop.cancel();
    assert_eq!(stream.next_error(1).await.reason, "STOPPING");
    assert!(with_timeout(stream.responses.message()).await.unwrap().is_none(), "then the stream ends");
    server.stop_frontend().await;
}

#[tokio::test]
async fn oversized_message_is_rejected_and_stream_stays_open() {
    let server = Server::start().await;
    let (grant, _) = server.hold_lock("a").await;
    let mut stream = ConnectStream::open(&server).await;
    stream.send(vec![(1, OperationKind::Acquire(acquire_request("a", Some(30_000))))]).await;
    eventually("queued", || server.queue_length("a") == 1).await;
    let long = v1::AcquireRequest { value: vec![0; 2 << 20], ..acquire_request("b", None) };
    stream.send(vec![(2, OperationKind::Acquire(long)), (3, get_operation("a"))]).await;
    for id in [2, 3] {
        let error = stream.next_error(id).await;
        assert!(error.code == i32::from(Code::InvalidArgument) && error.message.contains("1048576"), "{error:?}");
    }
    stream.send(vec![(4, OperationKind::Release(release_request("a", grant.token)))]).await;
    assert!(matches!(stream.next_response(4).await, Body::Release(released) if released.released));
    let Body::Acquire(response) = stream.next_response(1).await else { panic!("not an acquire") };
    assert_eq!(expect_granted(response).grants[0].name, "a");
}
