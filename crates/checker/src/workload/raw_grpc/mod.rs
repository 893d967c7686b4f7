//! Clients that use the raw gRPC stubs and rely only on the .proto file. They do things that our library never does,
//! but that gRPC retries and hedging, proxies, connection pools and careless programs do.
//!
//! An acquire is resent through another node before the first response arrives, either as the next attempt or as an
//! exact duplicate, and as a unary call or on its own stream. Any send may be dropped, time out or have its response
//! ignored. The client uses the first grant that it receives, assumes that it holds the lock for the TTL from the first
//! send, and records that assumption. Fields keep their protobuf defaults, several tasks share one client id, and any
//! task may be canceled at any await point.

mod client;
mod connections;
mod send;
mod task;

use std::sync::Arc;

use futures_util::future::join_all;
use leasehold_client::{CancellationToken, ClientOptions};

use self::client::RawGrpcClient;
pub use self::connections::ConnectionPool;
use self::task::ClientTask;
use super::{RAW_GRPC_CLIENT_STRIDE, WorkloadOptions};
use crate::history::RecordSink;

/// Maximum number of tasks that share one client id.
const TASKS_PER_CLIENT_MAX: u32 = 3;

/// Runs one raw gRPC client until `stop` is canceled. `client_options` provides the endpoints and the observer that
/// records requests and responses.
pub async fn run_raw_grpc_client(
    number: u32,
    client_options: &ClientOptions,
    options: &WorkloadOptions,
    sink: Arc<dyn RecordSink>,
    stop: CancellationToken,
) {
    let instance = Arc::new(RawGrpcClient::new(client_options));
    let tasks = (0..=number / RAW_GRPC_CLIENT_STRIDE % TASKS_PER_CLIENT_MAX)
        .map(|task| ClientTask::new(number, task, Arc::clone(&instance), options, Arc::clone(&sink)).run(stop.clone()));
    join_all(tasks).await;
}
