//! Callers of the two APIs that repeat a request under a secret id: `MutexService`, and holds over the WebSocket. They
//! rely only on the manual, and contend for the same locks as the clients of `LockService`.
//!
//! [`caller`] and [`deserters`] choose the calls, [`transport`] sends them, and [`request`] records them.

mod caller;
mod deserters;
mod hold_calls;
mod mutex_calls;
mod request;
mod transport;
mod websocket;

use std::sync::Arc;

use futures_util::future::join_all;
use leasehold_client::{CancellationToken, ClientOptions};
use rand::SeedableRng;
use rand::rngs::StdRng;

use self::caller::Caller;
use self::transport::Transport;
pub use self::websocket::WebSocket;
use super::WorkloadOptions;
use crate::history::{Api, RecordSink};

/// The callers of one API share their connections.
const CALLERS_PER_API: usize = 4;

/// Runs the callers until `stop` is canceled, and records their calls under the number `worker`.
pub async fn run_hold_callers(
    worker: u32,
    client_options: &ClientOptions,
    options: &WorkloadOptions,
    sink: Arc<dyn RecordSink>,
    stop: CancellationToken,
) {
    let transport = Transport::new(worker, client_options, &options.http_endpoints, sink);
    let mut random = StdRng::seed_from_u64(options.seed ^ (u64::from(worker) << 48));
    let apis = [Api::MutexService, Api::Hold].repeat(CALLERS_PER_API).into_iter();
    let callers = apis.map(|api| Caller::new(api, &transport, options, StdRng::from_rng(&mut random)).run());
    let run = async { tokio::join!(join_all(callers), deserters::run(&transport, options)) };
    stop.run_until_cancelled(Box::pin(run)).await;
}
