//! Reports the end of a connection to hyper late, for the guarantee of [`super::releases`].

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::FutureExt;
use leasehold_consensus::clock::{deadline_after, time_until};
use tokio::time::{Instant, Sleep};

/// Any timer suffices: the server starts all requests that it has read before its task yields.
const READ_END_DELAY: Duration = Duration::from_millis(1);
/// Ends a broken connection whose server only writes.
const WRITE_ERROR_DELAY: Duration = Duration::from_secs(1);

/// Hides the end of a connection from its server until the requests that preceded it have been read and started.
#[derive(Default)]
pub(super) struct DeferredEnd {
    read_delay: Option<Pin<Box<Sleep>>>,
    read_error: Option<io::Error>,
    reports_write_errors_at: Option<Instant>,
}

impl DeferredEnd {
    /// Records the end of the input, and the error that ended it, if any.
    pub(super) fn record_read_end(&mut self, error: Option<io::Error>) {
        (self.read_delay, self.read_error) = (Some(Box::pin(tokio::time::sleep(READ_END_DELAY))), error);
    }

    /// Returns the result of a read if the input has ended.
    pub(super) fn poll_read_end(&mut self, cx: &mut Context<'_>) -> Poll<Option<io::Result<()>>> {
        let Some(delay) = &mut self.read_delay else { return Poll::Ready(None) };
        ready!(delay.poll_unpin(cx));
        Poll::Ready(Some(self.read_error.take().map_or(Ok(()), Err)))
    }

    /// Lets a failed write succeed with `discarded`, so that the server continues to read.
    pub(super) fn hide_write_error<T>(
        &mut self,
        result: io::Result<T>,
        discarded: impl FnOnce() -> T,
    ) -> io::Result<T> {
        result.or_else(|error| {
            let deadline = *self.reports_write_errors_at.get_or_insert_with(|| deadline_after(WRITE_ERROR_DELAY));
            if time_until(deadline).is_zero() { Err(error) } else { Ok(discarded()) }
        })
    }
}
