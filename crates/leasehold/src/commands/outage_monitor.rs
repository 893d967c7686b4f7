//! Notices when a cluster gets into trouble while a verb listens to it. Silence alone does not tell: perhaps nothing
//! happens.

use std::pin::pin;
use std::time::Duration;

use leasehold_cli::args::ConnectionArgs;
use leasehold_cli::connectivity;
use leasehold_cli::exit::{Exit, Failure};
use leasehold_cli::output::print_notice;

/// The state of a verb that listens, and of the user's knowledge.
#[derive(Debug)]
pub(super) struct OutageMonitor {
    /// After so much silence the cluster is asked for its state.
    idle_timeout: Duration,
    /// The cluster had no trouble at the beginning.
    was_available: bool,
    outage: Option<String>,
}

impl OutageMonitor {
    /// `idle_timeout` is how long a cluster without trouble may be silent.
    pub(super) fn new(connection: &ConnectionArgs, idle_timeout: Duration) -> Self {
        Self { idle_timeout: idle_timeout.max(connection.timeout()), was_available: false, outage: None }
    }

    /// Waits for the next item. If the cluster is in trouble at the beginning, that is an error. If it gets into
    /// trouble later, this prints a line and goes on waiting.
    pub(super) async fn next<T>(&mut self, next_item: impl Future<Output = T>) -> Result<T, Failure> {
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

    /// Prints a line if the trouble has changed.
    fn update_outage(&mut self, outage: Option<String>) {
        match (&self.outage, &outage) {
            (_, Some(outage)) if self.outage.as_ref() != Some(outage) => {
                print_notice(&format!("leasehold: the cluster is unavailable: {outage}. Still waiting for events"));
            }
            (Some(_), None) => print_notice("leasehold: the cluster is available again"),
            _ => {}
        }
        self.outage = outage;
    }
}
