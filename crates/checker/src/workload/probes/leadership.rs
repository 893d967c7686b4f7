//! Finds out when a node is the leader, from the flag in its responses to pings. Unlike a request for the cluster's
//! status, a ping causes no traffic between the nodes, and needs no quorum.

use std::time::Duration;

use leasehold_client::ClientOptions;
use leasehold_proto::v1::{ConnectRequest, Operation};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;

use super::spans::Spans;
use super::{CALL_TIMEOUT, ConnectionPool};
use crate::clock::Moment;

const PING_INTERVAL: Duration = Duration::from_millis(100);
/// A node that responds later was frozen or cut off, and may not have led in the meantime.
const RESPONSE_TIME_MAX: Duration = Duration::from_millis(500);

/// Records when the only endpoint of `options` is the leader. A span ends with the last response that had the flag, so
/// the time for which a leader is frozen does not count.
pub(super) async fn record_leadership(options: &ClientOptions, spans: &Mutex<Spans>) {
    let pool = ConnectionPool::new(options);
    loop {
        ping_until_failure(&pool, spans).await;
        spans.lock().close();
        sleep(PING_INTERVAL).await;
    }
}

async fn ping_until_failure(pool: &ConnectionPool, spans: &Mutex<Spans>) -> Option<()> {
    let (pings, requests) = mpsc::channel(1);
    let ping = || pings.try_send(ConnectRequest { operations: vec![Operation::default()] }).ok();
    let mut node = pool.lock_service_client(0, true).await?;
    ping()?;
    let mut responses =
        timeout(CALL_TIMEOUT, node.connect(ReceiverStream::new(requests))).await.ok()?.ok()?.into_inner();
    loop {
        let sent_at = Moment::now();
        let response = timeout(CALL_TIMEOUT, responses.message()).await.ok()?.ok()??;
        if response.leader() && sent_at.elapsed() < RESPONSE_TIME_MAX {
            spans.lock().extend_to(Moment::now());
        } else {
            spans.lock().close();
        }
        sleep(PING_INTERVAL).await;
        ping()?;
    }
}
