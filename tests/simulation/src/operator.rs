//! A simulated operator, which removes nodes and transfers leadership using the same calls as the CLI.

use std::sync::Arc;
use std::time::Duration;

use leasehold_client::{Error, remove_node, transfer_leader};
use parking_lot::Mutex;

use super::clock::HostClock;
use super::host::client_options;
use super::monitor::Monitor;

/// Delay between polls for a command, and between retries.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(super) const HOST_NAME: &str = "operator";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OperatorCommand {
    /// Retried until it succeeds.
    RemoveNode(u64),
    /// Attempted once. `None` transfers leadership to the best follower.
    TransferLeadership(Option<u64>),
}

/// Executes one command at a time. The command stays in the shared slot until it has completed. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct Operator(Arc<Mutex<Option<OperatorCommand>>>);

impl Operator {
    pub(super) fn submit(&self, command: OperatorCommand) {
        *self.0.lock() = Some(command);
    }

    /// Returns whether the last command has completed.
    pub(super) fn is_idle(&self) -> bool {
        self.0.lock().is_none()
    }

    pub(super) async fn run(self, clock: HostClock, monitor: Monitor) -> turmoil::Result {
        let options = client_options(clock);
        let mut in_doubt = false;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let command = *self.0.lock();
            let is_done = match command {
                None => continue,
                Some(OperatorCommand::TransferLeadership(node)) => {
                    let transferred = transfer_leader(&options, node).await;
                    monitor.log(format_args!("operator: transfer to {node:?}: {transferred:?}"));
                    true
                }
                Some(OperatorCommand::RemoveNode(node)) => {
                    let removed = remove_node(&options, node).await;
                    monitor.log(format_args!("operator: remove {node}: {removed:?}"));
                    let rejection = match &removed {
                        Err(Error::Refused { message, .. }) => message.as_str(),
                        _ => "",
                    };
                    let is_unknown = rejection.contains("has no node");
                    if is_unknown && !in_doubt {
                        monitor.record_violation(format!("node {node} is a member, but the cluster does not list it"));
                    }
                    monitor.record_cases(
                        "membership changes/removals without a response",
                        (is_unknown && in_doubt).into(),
                    );
                    in_doubt |= matches!(removed, Err(Error::FateUnknown { .. } | Error::Unavailable { .. }));
                    removed.is_ok() || is_unknown
                }
            };
            if is_done {
                in_doubt = false;
                *self.0.lock() = None;
            }
        }
    }
}
