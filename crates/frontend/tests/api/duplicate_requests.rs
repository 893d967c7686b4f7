//! A client resends a request before it has a response, and drops the duplicate call once the first one completes.

use std::time::Duration;

use leasehold_consensus::runtime;
use leasehold_proto::v1;
use leasehold_proto::v1::operation::Operation as OperationKind;

use crate::server::{Server, acquire_request, eventually, request_id, spawn_waiter};
use crate::stream::ConnectStream;

/// The transport that carries the duplicate request.
#[derive(Clone, Copy, Debug)]
enum Transport {
    Unary,
    Stream,
}

/// Resends a request whose lock is already granted, and drops the duplicate after varying delays. The original grant
/// must survive.
async fn assert_grant_survives_dropped_duplicates(server: &Server, transport: Transport, attempt: u32) {
    for round in 0..30_u64 {
        let name = format!("{transport:?}-{attempt}-{round}");
        let id =
            request_id(round + 1 + u64::from(attempt) * 100 + if let Transport::Unary = transport { 0 } else { 1_000 });
        let first = v1::AcquireRequest { request_id: id, ..acquire_request(&name, None) };
        let token = server.acquire_now(first.clone()).await.token;
        let again = v1::AcquireRequest { attempt, ..first };
        // The timing of the drop is under test, so a real sleep is needed.
        let drop_delay = Duration::from_micros(round * 100);
        match transport {
            Transport::Unary => {
                let mut locks = server.lock_client();
                let call = runtime::spawn(async move { locks.acquire(again).await });
                tokio::time::sleep(drop_delay).await;
                call.abort();
            }
            Transport::Stream => {
                let stream = ConnectStream::open(server).await;
                stream.send(vec![(1, OperationKind::Acquire(again))]).await;
                tokio::time::sleep(drop_delay).await;
                drop(stream);
            }
        }
        // The node cancels this later call in the same way as the duplicate. Once this call has left the queue, the
        // duplicate's cancellation has therefore been processed too.
        let marker = v1::AcquireRequest { request_id: None, ..acquire_request(&name, Some(30_000)) };
        let waiter = spawn_waiter(server, marker).await;
        waiter.abort();
        eventually("the waiter left", || server.queue_length(&name) == 0).await;
        let held: Vec<u64> = server.get_lock(&name).await.holders.iter().map(|holder| holder.token).collect();
        assert_eq!(held, [token], "{name}: the first call's grant must be kept");
    }
}

#[tokio::test]
async fn dropped_duplicate_request_does_not_undo_grant() {
    let server = Server::start().await;
    for attempt in [1, 2] {
        assert_grant_survives_dropped_duplicates(&server, Transport::Unary, attempt).await;
        assert_grant_survives_dropped_duplicates(&server, Transport::Stream, attempt).await;
    }
}
