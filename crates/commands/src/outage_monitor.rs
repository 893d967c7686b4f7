//! Detects cluster outages while a command streams events. An idle stream alone does not indicate an outage, because
//! there may simply be no events.

use std::pin::pin;
use std::time::Duration;

use leasehold_command_connection::args::ConnectionArgs;
use leasehold_command_connection::connectivity;
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::print_notice;

/// Tracks the cluster's availability as last reported to the user.
#[derive(Debug)]
pub(super) struct OutageMonitor {
    /// The cluster's status is checked after the stream has been idle for this long.
    idle_timeout: Duration,
    /// Whether the cluster has been available at any point since the stream started.
    was_available: bool,
    outage_reason: Option<String>,
}

impl OutageMonitor {
    /// `idle_timeout` is the longest expected gap between two items from a healthy cluster.
    pub(super) fn new(connection: &ConnectionArgs, idle_timeout: Duration) -> Self {
        Self { idle_timeout: idle_timeout.max(connection.timeout()), was_available: false, outage_reason: None }
    }

    /// Waits for the next item. Fails if the cluster is unavailable from the start. A later outage is reported on
    /// stderr, and the wait continues.
    pub(super) async fn wait_for_item<T>(&mut self, next_item: impl Future<Output = T>) -> Result<T, Failure> {
        let mut next_item = pin!(next_item);
        loop {
            if let Ok(item) = tokio::time::timeout(self.idle_timeout, &mut next_item).await {
                self.update_outage(None);
                self.was_available = true;
                return Ok(item);
            }
            let outage = connectivity::unavailable_reason().await;
            if let Some(outage) = outage.as_ref().filter(|_| !self.was_available) {
                return Err(Failure::new(Exit::Unavailable, format!("unavailable: {outage}")));
            }
            self.was_available = true;
            self.update_outage(outage);
        }
    }

    /// Records the current outage, and prints a message if it has changed.
    fn update_outage(&mut self, outage: Option<String>) {
        match (&self.outage_reason, &outage) {
            (_, Some(outage)) if self.outage_reason.as_ref() != Some(outage) => {
                print_notice(&format!("leasehold: the cluster is unavailable: {outage}. Still waiting for events"));
            }
            (Some(_), None) => print_notice("leasehold: the cluster is available again"),
            _ => {}
        }
        self.outage_reason = outage;
    }
}
