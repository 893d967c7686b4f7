//! Sends `sd_notify(3)` messages to systemd.
//!
//! The socket may be a path or an abstract name. Both systemd and the relay of `leasehold lock` use abstract names.

use std::io;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;

use crate::notify_socket_address;

/// The connection to the service manager that has started this process.
#[derive(Debug)]
pub struct Notifier {
    socket: UnixDatagram,
    address: SocketAddr,
}

impl Notifier {
    /// Returns `None` if `NOTIFY_SOCKET` is not set.
    pub fn from_env() -> io::Result<Option<Self>> {
        let Some(address) = notify_socket_address().transpose()? else { return Ok(None) };
        let socket = UnixDatagram::unbound()?;
        // A stalled receiver must not block this process.
        socket.set_nonblocking(true)?;
        Ok(Some(Self { socket, address }))
    }

    /// Returns whether the message was sent.
    pub fn notify(&self, message: &str) -> bool {
        self.socket.send_to_addr(message.as_bytes(), &self.address).is_ok()
    }
}

/// Returns the longest time between two `WATCHDOG=1` messages, if the watchdog is enabled for this process.
pub fn watchdog_timeout() -> Option<Duration> {
    let number = |name| std::env::var(name).ok()?.parse::<u64>().ok();
    let is_for_this_process = number("WATCHDOG_PID").is_none_or(|pid| pid == u64::from(std::process::id()));
    number("WATCHDOG_USEC").filter(|micros| *micros > 0 && is_for_this_process).map(Duration::from_micros)
}
