//! Tells a subscriber of `+switch-master` when its master is another one.

use tokio::sync::watch;

use super::MASTER_NAME;
use super::assignment::SentinelClient;
use super::monitor::{SentinelMonitor, Topology};
use super::replies::split_host_port;

/// The changes of a client's master.
pub(in crate::redis) struct MasterWatcher {
    client: SentinelClient,
    /// The master that the client knows of.
    master: String,
    topology: watch::Receiver<Topology>,
}

impl MasterWatcher {
    pub(in crate::redis) async fn new(monitor: &SentinelMonitor, client: SentinelClient) -> Self {
        let topology = monitor.subscribe();
        Self { client, master: monitor.master_for(&client).await, topology }
    }

    /// The next message. No change is lost if the future is dropped before it resolves.
    pub(in crate::redis) async fn next(&mut self) -> String {
        loop {
            if self.topology.changed().await.is_err() {
                // The node stops, and ends the connection.
                return std::future::pending().await;
            }
            let topology = self.topology.borrow_and_update();
            let new_master = self
                .client
                .choose_master(&topology.available)
                .filter(|new_master| topology.has_leader && *new_master != self.master);
            if let Some(new_master) = new_master {
                let ((host, port), (new_host, new_port)) =
                    (split_host_port(&self.master), split_host_port(&new_master));
                let message = format!("{MASTER_NAME} {host} {port} {new_host} {new_port}");
                self.master = new_master;
                return message;
            }
        }
    }
}
