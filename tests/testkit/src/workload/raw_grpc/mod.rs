//! Clients that are unlike ours: written from the .proto alone, on the bare stubs. They do what gRPC's retries and
//! hedging, proxies, connection pools and careless programs do, and our library never does.
//!
//! An acquire is sent again through another node before the first answer, as the next attempt or as the very same
//! bytes, by unary call or by a stream of its own, and either send is dropped, timed out or never read. The first
//! answer "granted" counts: from then on the client counts on the lock for its time to live from the first send, and
//! says so. Fields keep the defaults of the .proto, several tasks share one client id, and any of them may end at any
//! await.

mod client;
mod connections;
mod send;
mod task;

use std::sync::Arc;

use futures_util::future::join_all;
use leasehold_client::{CancellationToken, ClientOptions};

use self::client::RawGrpcClient;
pub(crate) use self::connections::ConnectionPool;
use self::task::ClientTask;
use super::{RAW_GRPC_CLIENT_ONE_IN, WorkloadOptions};
use crate::history::RecordSink;

/// Tasks that share one client id, at most.
const TASKS_MAX: u32 = 3;

/// One such client at work until `stop`: it reaches the nodes as `through` says, and what it sends and hears is that
/// one's observer's to record.
pub async fn run_raw_grpc_client(
    number: u32,
    client_options: &ClientOptions,
    options: &WorkloadOptions,
    sink: Arc<dyn RecordSink>,
    stop: CancellationToken,
) {
    let instance = Arc::new(RawGrpcClient::new(client_options));
    let tasks = (0..=number / RAW_GRPC_CLIENT_ONE_IN % TASKS_MAX)
        .map(|task| ClientTask::new(number, task, Arc::clone(&instance), options, Arc::clone(&sink)).run(stop.clone()));
    join_all(tasks).await;
}
