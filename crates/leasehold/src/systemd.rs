//! Reports the node's status to systemd through `sd_notify(3)`, for units with `Type=notify`.

use std::time::Duration;

use leasehold_consensus::{Node, Readiness};
use leasehold_os::NOTIFY_SOCKET_VARIABLE;
use leasehold_os::systemd::{Notifier, watchdog_timeout};
use tokio_util::sync::CancellationToken;
use tracing::warn;

/// How often the node's readiness is polled. The watchdog timeout must be several times longer.
const STATUS_INTERVAL: Duration = Duration::from_secs(1);

/// Sends notifications to systemd. Does nothing if `NOTIFY_SOCKET` is not set.
pub(crate) struct SystemdNotifier {
    notifier: Option<Notifier>,
    has_watchdog: bool,
}

impl SystemdNotifier {
    pub(crate) fn from_env() -> Self {
        let notifier = Notifier::from_env().unwrap_or_else(|error| {
            warn!(%error, "cannot use {NOTIFY_SOCKET_VARIABLE}: systemd will not be notified that this node is running");
            None
        });
        Self { notifier, has_watchdog: watchdog_timeout().is_some() }
    }

    /// Sends `READY=1`, then status changes and watchdog pings until `stop` is canceled.
    ///
    /// A node counts as started once it responds to its peers. It cannot wait for a leader, because an election needs
    /// other nodes, which the operator may start only after this one.
    pub(crate) async fn report_status(&self, node: &Node, stop: &CancellationToken) {
        if self.notifier.is_none() {
            return;
        }
        let mut last_status: Option<String> = None;
        loop {
            let status = match node.readiness() {
                Readiness::Ready => "ok".to_owned(),
                Readiness::NotReady(reason) | Readiness::NoNewGrants(reason) | Readiness::Unavailable(reason) => {
                    let reason = node.explain_not_ready(reason).await;
                    format!("not ready: {reason}")
                }
            };
            if stop.is_cancelled() {
                return;
            }
            if last_status.as_ref() != Some(&status) {
                let started = if last_status.is_none() { "READY=1\n" } else { "" };
                // If sending fails, the next iteration retries.
                if self.notify(&format!("{started}STATUS={}", status.replace('\n', " "))) {
                    last_status = Some(status);
                }
            }
            if self.has_watchdog {
                self.notify("WATCHDOG=1");
            }
            if stop.run_until_cancelled(tokio::time::sleep(STATUS_INTERVAL)).await.is_none() {
                return;
            }
        }
    }

    pub(crate) fn notify_stopping(&self) {
        self.notify("STOPPING=1\nSTATUS=stopping");
    }

    /// Returns whether the message was sent.
    fn notify(&self, message: &str) -> bool {
        self.notifier.as_ref().is_some_and(|notifier| notifier.notify(message))
    }
}
