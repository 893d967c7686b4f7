//! A client of a single node, which measures acquires and polls the cluster's health.

use std::sync::Arc;
use std::time::Duration;

use leasehold_client::{Acquisition, CancellationToken, Client, ClientOptions, LeaseId, Renewed, Wait};
use leasehold_proto::v1::StatusRequest;
use leasehold_proto::v1::cluster_service_client::ClusterServiceClient;
use leasehold_testkit::clock::Moment;
use leasehold_testkit::workload::ConnectionPool;
use parking_lot::Mutex;
use tokio::time::sleep;

use crate::monitor::Monitor;

const ACQUIRE_INTERVAL: Duration = Duration::from_millis(400);
const STATUS_INTERVAL: Duration = Duration::from_millis(700);
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// Longer than the scenario, so that each measured acquire costs only one entry.
pub(super) const MEASURED_TTL: Duration = Duration::from_secs(600);
/// Together, the name and metadata of a measured lock exceed every MTU.
const NAME_PADDING_BYTES: usize = 500;
const METADATA_BYTES: usize = 1_000;
const CONTENDED_TTL: Duration = Duration::from_secs(1);
const CONTENDED_WAIT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Measurements {
    /// When the current acquire was first sent.
    pub(super) pending_since: Option<Moment>,
    /// If set, an acquire that is rejected at the memory limit counts as granted once this lease has been renewed.
    pub(super) fallback_lease: Option<LeaseId>,
    /// The time that each granted acquire took, including retries.
    pub(super) latencies: Vec<Duration>,
    /// When the last completed status request was sent.
    pub(super) status_sent_at: Moment,
    /// `None` if that request failed, or if the node reported no quorum.
    pub(super) failures_tolerated: Option<u32>,
}

impl Measurements {
    /// Returns how many of the latest acquires took at most `latency_max`, or 0 if the current one takes longer.
    pub(super) fn timely_grants(&self, latency_max: Duration) -> usize {
        if self.pending_since.is_some_and(|since| since.elapsed() > latency_max) {
            return 0;
        }
        self.latencies.iter().rev().take_while(|latency| **latency <= latency_max).count()
    }
}

/// Clones share their measurements.
#[derive(Clone)]
pub(super) struct NodeProbe {
    pub(super) node: u64,
    /// The number in the first lock's name. The locks of an earlier scenario are still held.
    pub(super) first_lock: u64,
    pub(super) options: ClientOptions,
    pub(super) monitor: Monitor,
    pub(super) measurements: Arc<Mutex<Measurements>>,
}

impl NodeProbe {
    /// Runs until it is dropped. Writes nothing to the log until `idle` is canceled.
    pub(super) async fn run(&self, idle: &CancellationToken) {
        let load = async {
            let client = loop {
                match Client::connect(self.options.clone()).await {
                    Ok(client) => break client,
                    Err(_) => sleep(RETRY_DELAY).await,
                }
            };
            idle.cancelled().await;
            tokio::join!(Box::pin(self.measure_acquires(&client)), Box::pin(contend(&client)));
        };
        tokio::join!(Box::pin(load), Box::pin(self.poll_status()));
    }

    /// Acquires one free lock after another, each in a request that no MTU black hole lets through.
    async fn measure_acquires(&self, client: &Client) {
        for number in self.first_lock..u64::MAX {
            let since = *self.measurements.lock().pending_since.get_or_insert_with(Moment::now);
            let name = format!("probe-{}-{number:0NAME_PADDING_BYTES$}", self.node);
            let request = client.raw([name.as_str()]).ttl(MEASURED_TTL).metadata("m".repeat(METADATA_BYTES));
            let result = request.run(Wait::Try).await;
            let fallback_lease = self.measurements.lock().fallback_lease.clone();
            let is_served = match (&result, fallback_lease) {
                (Err(error), Some(lease)) if error.to_string().contains("memory-mib") => {
                    self.monitor.record_cases("checked answers/renewals instead of grants", 1);
                    matches!(client.renew(&lease, None).await, Ok(Renewed::Alive { .. }))
                }
                _ => matches!(result, Ok(Acquisition::Acquired(_))),
            };
            if is_served {
                self.monitor.log(format_args!("probe: node {} grants after {:?}", self.node, since.elapsed()));
                self.measurements.lock().latencies.push(since.elapsed());
                self.measurements.lock().pending_since = None;
                sleep(ACQUIRE_INTERVAL).await;
            } else {
                self.monitor.log(format_args!("probe: node {} returns {result:?}", self.node));
                sleep(RETRY_DELAY).await;
            }
        }
    }

    async fn poll_status(&self) {
        let connections = ConnectionPool::new(&self.options);
        loop {
            let sent_at = Moment::now();
            let request = async {
                let mut client = ClusterServiceClient::new(connections.channel(0, false).await?);
                client.status(StatusRequest::default()).await.ok()?.into_inner().failures_tolerated
            };
            let tolerated = Box::pin(request).await;
            self.monitor.log(format_args!("probe: node {} reports {tolerated:?} failures tolerated", self.node));
            self.measurements.lock().status_sent_at = sent_at;
            self.measurements.lock().failures_tolerated = tolerated;
            sleep(STATUS_INTERVAL).await;
        }
    }
}

/// Competes with the probes of the other nodes for one lock, so that the checker has waits and expiries to verify.
async fn contend(client: &Client) {
    loop {
        // The client's observer records the outcome.
        let _recorded = client.raw(["probe-contended"]).ttl(CONTENDED_TTL).run(Wait::For(CONTENDED_WAIT)).await;
        sleep(CONTENDED_TTL).await;
    }
}
