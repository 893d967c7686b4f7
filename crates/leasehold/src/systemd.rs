//! Reports the node's status to systemd through `sd_notify(3)`, for units with `Type=notify`.

use std::io;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use leasehold_cli_support::os::{NOTIFY_SOCKET_VARIABLE, notify_socket_address};
use leasehold_consensus::{Node, Readiness};
use tokio_util::sync::CancellationToken;
use tracing::warn;

/// The environment variable that systemd sets if its watchdog is enabled for this service.
const WATCHDOG_VARIABLE: &str = "WATCHDOG_USEC";
/// How often the node's readiness is polled. The watchdog timeout must be several times longer.
const STATUS_INTERVAL: Duration = Duration::from_secs(1);

/// Sends notifications to systemd. Does nothing if `NOTIFY_SOCKET` is not set.
pub(crate) struct SystemdNotifier {
    socket: Option<(UnixDatagram, SocketAddr)>,
    has_watchdog: bool,
}

impl SystemdNotifier {
    pub(crate) fn from_env() -> Self {
        let has_watchdog = std::env::var_os(WATCHDOG_VARIABLE).is_some();
        let socket = notify_socket_address().and_then(|address| match address.and_then(open_socket) {
            Ok(socket) => Some(socket),
            Err(error) => {
                warn!(%error, "cannot use {NOTIFY_SOCKET_VARIABLE}: systemd will not be notified that this node is running");
                None
            }
        });
        Self { socket, has_watchdog }
    }

    /// Sends `READY=1`, then status changes and watchdog pings until `stop` is canceled.
    ///
    /// A node counts as started once it responds to its peers. It cannot wait for a leader, because an election needs
    /// other nodes, which the operator may start only after this one.
    pub(crate) async fn report_status(&self, node: &Node, stop: &CancellationToken) {
        if self.socket.is_none() {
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
        self.socket.as_ref().is_some_and(|(socket, to)| socket.send_to_addr(message.as_bytes(), to).is_ok())
    }
}

fn open_socket(address: SocketAddr) -> io::Result<(UnixDatagram, SocketAddr)> {
    let socket = UnixDatagram::unbound()?;
    // A stalled receiver must not block the node.
    socket.set_nonblocking(true)?;
    Ok((socket, address))
}
