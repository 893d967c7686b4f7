//! Calls in flight count against the memory limit.

use leasehold_frontend::FrontendOptions;
use leasehold_proto::v1::operation::Operation;
use serde_json::json;
use tonic::Code;

use crate::http::client::{call, call_ok};
use crate::http2::FrameClient;
use crate::server::{Server, acquire_request, code_and_reason, eventually, spawn_waiter, with_timeout};
use crate::stream::ConnectStream;

/// Under the lowest limit, calls may use 32 MiB. That is this many calls, or 24 MiB for this many waits on a stream.
const CALLS_MAX: usize = 1_638;
const STREAM_WAITS_MAX: usize = 3_072;

async fn start_with_lowest_limit() -> Server {
    Server::start_with(FrontendOptions { memory_max: Some(1 << 20), ..FrontendOptions::default() }).await
}

#[tokio::test]
async fn waiters_beyond_their_memory_are_rejected_and_block_no_other_call() {
    let server = start_with_lowest_limit().await;
    let handle = call_ok(&server, "mutex/lock", json!({"name": "hot"})).await["handle"].clone();
    let stream = ConnectStream::open(&server).await;
    let wait = |id| (id, Operation::Acquire(acquire_request("hot", Some(30_000))));
    stream.send((1..).map(wait).take(STREAM_WAITS_MAX).collect()).await;
    eventually("all are queued", || server.queue_length("hot") == STREAM_WAITS_MAX).await;

    let rejected = with_timeout(server.lock_client().acquire(acquire_request("hot", Some(30_000)))).await;
    assert!(rejected.as_ref().unwrap_err().message().contains("memory-mib"), "{rejected:?}");
    assert_eq!(code_and_reason(rejected), (Code::ResourceExhausted, "LIMIT_REACHED".into()));
    let rejected = call(&server, "mutex/lock", json!({"name": "hot"})).await;
    assert_eq!((rejected.status, rejected.reason()), (503, "LIMIT_REACHED"));
    call_ok(&server, "mutex/lock", json!({"name": "free"})).await;
    call_ok(&server, "mutex/renew", json!({"handle": handle})).await;

    drop(stream);
    eventually("the queue is empty", || server.queue_length("hot") == 0).await;
    spawn_waiter(&server, acquire_request("hot", Some(30_000))).await;
}

#[tokio::test]
async fn too_many_calls_in_flight_reject_only_new_acquires() {
    let server = start_with_lowest_limit().await;
    let handle = call_ok(&server, "mutex/lock", json!({"name": "held"})).await["handle"].clone();
    let mut client = FrameClient::connect(server.grpc_addr).await;
    for _ in 0..CALLS_MAX {
        client.post("/leasehold.v1.MutexService/Lock", &[], None).await;
    }
    let try_lock = async || call(&server, "mutex/lock", json!({"name": "held", "try_lock": true})).await;
    with_timeout(async { while try_lock().await.reason() != "BUSY" {} }).await;
    let rejected = server.lock_client().acquire(acquire_request("free", None)).await;
    assert_eq!(code_and_reason(rejected), (Code::Unavailable, "BUSY".into()));
    call_ok(&server, "mutex/renew", json!({"handle": handle})).await;
    call_ok(&server, "mutex/unlock", json!({"handle": handle})).await;
    drop(client);
    with_timeout(async { while try_lock().await.status != 200 {} }).await;
}
