//! Makes a `leasehold lock` that waits for its locks behave as a running service.
//!
//! A standby may wait for months. Under systemd with `Type=notify`, it must not keep its start pending meanwhile,
//! because the boot waits for that. So it reports readiness itself. That also starts the watchdog, which it therefore
//! pings until the command can. A reload is meant for the command, and must not end the standby.

use std::convert::Infallible;
use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use leasehold_client::clock::{Clock, Moment};
use leasehold_command_io::broken_pipe;
use leasehold_command_io::signals::Signals;
use leasehold_os as os;
use leasehold_os::systemd::{Notifier, watchdog_timeout};
use leasehold_reaper::foreground::controlling_terminal;
use rustix::process::Signal;
use rustix::time::{ClockId, clock_gettime};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

/// A free lock is granted sooner, and then only the command reports readiness.
const READY_DELAY: Duration = Duration::from_millis(500);
/// The delay before a message is sent again, if systemd's queue was full.
const RESEND_DELAY: Duration = Duration::from_millis(100);
/// How long the command may take to start before the watchdog ends it. This is systemd's default start timeout, which
/// no longer applies to a unit that is ready.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(90);

pub(super) struct Standby {
    /// Names the locks in the status.
    description: String,
    /// Whether a notice may be printed while waiting.
    is_verbose: bool,
    /// Read at the start, because a terminal that has been closed can no longer be opened.
    has_terminal: bool,
    notifier: Option<Notifier>,
    ready_at: Moment,
    is_ready: bool,
    /// Notified when the command reports readiness or pings the watchdog.
    command_started: Arc<Notify>,
}

impl Standby {
    pub(super) fn new(description: &str, is_verbose: bool) -> Self {
        Self {
            description: description.to_owned(),
            is_verbose,
            has_terminal: controlling_terminal().is_some(),
            // If the address is unusable, systemd reports a start timeout.
            notifier: Notifier::from_env().ok().flatten(),
            ready_at: Clock::system().now().after(READY_DELAY),
            is_ready: false,
            command_started: Arc::default(),
        }
    }

    /// Awaits `connecting`, or returns the signal that cancels it.
    pub(super) async fn wait_for_cluster<T>(
        &mut self,
        connecting: impl Future<Output = T>,
        signals: &mut Signals,
    ) -> Result<T, Signal> {
        self.wait("the cluster", connecting, signals).await
    }

    /// Awaits `acquiring`, or drops it, which cancels the request, and returns the signal.
    pub(super) async fn wait_for_locks<T>(
        &mut self,
        acquiring: impl Future<Output = T>,
        signals: &mut Signals,
    ) -> Result<T, Signal> {
        self.wait(&self.description.clone(), acquiring, signals).await
    }

    async fn wait<T>(
        &mut self,
        awaited: &str,
        work: impl Future<Output = T>,
        signals: &mut Signals,
    ) -> Result<T, Signal> {
        let mut work = pin!(work);
        let message = format!("READY=1\nSTATUS=standby: waiting for {awaited}");
        let mut is_reported = self.notifier.is_none();
        loop {
            let report_delay = self.ready_at.since(Clock::system().now());
            tokio::select! {
                biased;
                signal = signals.next() => {
                    if signal != Signal::HUP || self.has_terminal {
                        return Err(signal);
                    }
                    // `Type=notify-reload` waits for this message, and then for the next `READY=1`.
                    let now = Duration::try_from(clock_gettime(ClockId::Monotonic)).unwrap_or_default();
                    is_reported &= !self.notify(&format!("RELOADING=1\nMONOTONIC_USEC={}", now.as_micros()));
                }
                result = &mut work => return Ok(result),
                // Stdout is not monitored, because it belongs to the command.
                () = broken_pipe::wait_for_broken_pipe(false, self.is_verbose) => return Err(Signal::PIPE),
                () = sleep(report_delay), if !is_reported => {
                    is_reported = self.notify(&message);
                    self.is_ready |= is_reported;
                    self.ready_at = Clock::system().now().after(if is_reported { Duration::ZERO } else { RESEND_DELAY });
                }
                never = self.ping_watchdog() => match never {},
            }
        }
    }

    /// Starts to relay the command's messages. Returns its value for `NOTIFY_SOCKET`.
    pub(super) fn start_relay(&self) -> Option<String> {
        if self.is_ready {
            self.notify(&format!("STATUS=holding {}", self.description));
        }
        let command_started = Arc::clone(&self.command_started);
        os::start_notify_relay(move |message| {
            if message.split(|byte| *byte == b'\n').any(|line| line == b"READY=1" || line == b"WATCHDOG=1") {
                command_started.notify_one();
            }
        })
    }

    /// Pings the watchdog while the command starts, if the standby has started the watchdog before it. Never returns.
    pub(super) async fn cover_startup(&self) -> Infallible {
        if self.is_ready {
            tokio::select! {
                biased;
                _ = timeout(STARTUP_TIMEOUT, self.command_started.notified()) => {}
                never = self.ping_watchdog() => match never {},
            }
        }
        pending().await
    }

    async fn ping_watchdog(&self) -> Infallible {
        let Some(timeout) = watchdog_timeout() else { pending().await };
        loop {
            self.notify("WATCHDOG=1");
            sleep(timeout / 4).await;
        }
    }

    fn notify(&self, message: &str) -> bool {
        self.notifier.as_ref().is_some_and(|notifier| notifier.notify(message))
    }
}
