//! Keeps a systemd unit with `Type=notify` from timing out while `leasehold lock` waits for its locks.
//!
//! Only the command can report `READY=1`, so a standby stays in the state `activating` until it gets the locks.

use std::convert::Infallible;
use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use leasehold_cli_support::os::notify_socket_address;

/// Most locks are granted sooner, and then need no message.
const FIRST_DELAY: Duration = Duration::from_millis(500);
const INTERVAL: Duration = Duration::from_secs(10);
/// After the grant, the command still has systemd's default start timeout of 90 s.
const EXTENSION: Duration = INTERVAL.saturating_add(Duration::from_secs(90));

/// Extends the start timeout until the future is dropped. Does nothing outside systemd.
pub(super) async fn keep_extending() -> Infallible {
    let Some(Ok(address)) = notify_socket_address() else { return std::future::pending().await };
    let message = format!("EXTEND_TIMEOUT_USEC={}", EXTENSION.as_micros());
    let send = || {
        let socket = UnixDatagram::unbound()?;
        // A stalled receiver must not block the renewals.
        socket.set_nonblocking(true)?;
        socket.send_to_addr(message.as_bytes(), &address)
    };
    tokio::time::sleep(FIRST_DELAY).await;
    loop {
        // After a failure, the next message is still in time.
        let _sent = send();
        tokio::time::sleep(INTERVAL).await;
    }
}
