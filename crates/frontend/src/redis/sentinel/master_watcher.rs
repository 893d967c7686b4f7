//! Notifies a subscriber of `+switch-master` when its master changes.

use tokio::sync::watch;

use super::MASTER_NAME;
use super::assignment::SentinelClient;
use super::monitor::{SentinelMonitor, Topology};
use super::replies::split_host_port;

/// Watches for changes of one client's master.
pub(in crate::redis) struct MasterWatcher {
    client: SentinelClient,
    /// The master last reported to the client.
    master: String,
    topology: watch::Receiver<Topology>,
}

impl MasterWatcher {
    pub(in crate::redis) async fn new(monitor: &SentinelMonitor, client: SentinelClient) -> Self {
        let topology = monitor.subscribe();
        Self { client, master: monitor.master_for(&client).await, topology }
    }

    /// Waits for the next `+switch-master` message. This method is cancel safe.
    pub(in crate::redis) async fn next(&mut self) -> String {
        loop {
            if self.topology.changed().await.is_err() {
                // The node is stopping and will close the connection.
                return std::future::pending().await;
            }
            let topology = self.topology.borrow_and_update();
            if let Some(new_master) = self.client.choose_master(&topology.available_nodes)
                && topology.has_leader
                && new_master != self.master
            {
                let (host, port) = split_host_port(&self.master);
                let (new_host, new_port) = split_host_port(&new_master);
                let message = format!("{MASTER_NAME} {host} {port} {new_host} {new_port}");
                self.master = new_master;
                return message;
            }
        }
    }
}
