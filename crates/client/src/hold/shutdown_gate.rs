//! Ensures that once shutdown has begun, the client acquires nothing that it would fail to release.

use std::time::Duration;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::error::Error;
use crate::runtime::{CountGuard, wait_for_zero, with_timeout};

/// How long to wait for in-flight operations to notice the shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct ShutdownGate {
    close_token: CancellationToken,
    calls_in_flight: watch::Sender<usize>,
}

impl ShutdownGate {
    /// Runs `work`, or drops it and returns [`Error::Closed`] once shutdown begins. Before it completes, `work` must
    /// register any lease or session that it obtains, so that shutdown can release it.
    pub(crate) async fn run_unless_closed<T>(&self, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let _in_flight = self.enter();
        let result = self.run_until_closed(work).await;
        if self.close_token.is_cancelled() { Err(Error::Closed) } else { result }
    }

    /// Like `run_unless_closed`, but never discards the result of `work`, which therefore need not release itself.
    pub(crate) async fn run_until_closed<T>(&self, work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let _in_flight = self.enter();
        tokio::select! {
            biased;
            () = self.close_token.cancelled() => Err(Error::Closed),
            result = work => result,
        }
    }

    /// Makes a shutdown wait until the result is dropped. The caller must stop once the gate is closed.
    pub(crate) fn enter(&self) -> CountGuard {
        CountGuard::increment(&self.calls_in_flight)
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.close_token.is_cancelled()
    }

    pub(crate) async fn wait_until_closed(&self) {
        self.close_token.cancelled().await;
    }

    pub(crate) fn close(&self) {
        self.close_token.cancel();
    }

    /// Requires `close`. When this returns, everything acquired earlier is either registered or being released.
    pub(crate) async fn drain(&self, timeout: Duration) {
        with_timeout(DRAIN_TIMEOUT.min(timeout), wait_for_zero(&self.calls_in_flight)).await;
    }
}
