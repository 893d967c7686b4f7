//! Notifies a Sentinel subscriber when its master changes.

use std::sync::Arc;

use leasehold_redis_semantics::SENTINEL_MASTER_NAME;
use tokio::sync::watch;

use super::assignment::{SentinelClient, Topology};
use super::monitor::SentinelMonitor;
use super::replies::split_host_port;

const SUBJECTIVELY_DOWN: &[u8] = b"+sdown";
const OBJECTIVELY_DOWN: &[u8] = b"+odown";
const RECOVERED: &[u8] = b"-sdown";
const SWITCH_MASTER: &[u8] = b"+switch-master";
/// The channels on which a change of master is published.
pub(in crate::redis) const MASTER_CHANNELS: [&[u8]; 4] =
    [SUBJECTIVELY_DOWN, OBJECTIVELY_DOWN, RECOVERED, SWITCH_MASTER];

/// A channel and the payload to publish on it.
pub(in crate::redis) type MasterEvent = (&'static [u8], String);

/// Watches for changes of one client's master.
pub(in crate::redis) struct MasterWatcher {
    monitor: Arc<SentinelMonitor>,
    client: SentinelClient,
    /// The master last reported to the client.
    master: String,
    topology: watch::Receiver<Topology>,
}

impl MasterWatcher {
    pub(in crate::redis) async fn new(monitor: &Arc<SentinelMonitor>, client: SentinelClient) -> Self {
        let topology = monitor.subscribe();
        Self { monitor: Arc::clone(monitor), client, master: monitor.master_for(&client).await, topology }
    }

    /// Waits for the master to change, and returns the events to publish. This method is cancel safe.
    pub(in crate::redis) async fn next(&mut self) -> Vec<MasterEvent> {
        loop {
            if self.topology.changed().await.is_err() {
                // The node is stopping and will close the connection.
                return std::future::pending().await;
            }
            let topology = self.topology.borrow_and_update();
            if topology.has_leader
                && let Some(new_master) = self.monitor.assign_master(&self.client, &topology)
                && new_master != self.master
            {
                let (host, port) = split_host_port(&self.master);
                let (new_host, new_port) = split_host_port(&new_master);
                let mut available = topology.available_nodes.values();
                let mut events = if available.any(|node| self.client.reachable_address(&node.data) == self.master) {
                    // Another node has reassigned the client. node-redis ignores `+switch-master`, and must move
                    // too: from now on, only a failure of the new master is reported to it.
                    vec![(RECOVERED, format!("master {SENTINEL_MASTER_NAME} {new_host} {new_port}"))]
                } else {
                    let (failed, quorum) = (format!("master {SENTINEL_MASTER_NAME} {host} {port}"), topology.quorum);
                    let agreed = format!("{failed} #quorum {quorum}/{quorum}");
                    vec![(SUBJECTIVELY_DOWN, failed), (OBJECTIVELY_DOWN, agreed)]
                };
                events.push((SWITCH_MASTER, format!("{SENTINEL_MASTER_NAME} {host} {port} {new_host} {new_port}")));
                self.master = new_master;
                return events;
            }
        }
    }
}
