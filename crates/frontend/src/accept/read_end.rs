//! Reports the end of a connection's input late, for the guarantee of [`super::releases`].
//!
//! **Requirement:** hyper must start every request that it has read before it reads the end of the input.
//!
//! A client sends a release and closes its socket, so that both arrive together. hyper reads ahead before it starts the
//! requests that it has. If it then reads the end, it discards them. Its `half_close` option does not help: that covers
//! only HTTP/1, and would keep the waits of disconnected clients in their queues.
//!
//! The read must therefore stay pending until hyper's task has yielded. Returning `Pending` once is not enough, because
//! hyper may read several times in one poll of its task. So the read waits for a timer.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::FutureExt;
use tokio::time::{Sleep, sleep};

/// The resolution of tokio's timers. The delay only has to outlast the current poll of the connection's task.
const DELAY: Duration = Duration::from_millis(1);

/// The end of the input, which the socket has reported and hyper has yet to read.
pub(super) struct DelayedReadEnd {
    delay: Pin<Box<Sleep>>,
    /// `None` after an orderly close, and once the error has been returned.
    error: Option<io::Error>,
}

impl DelayedReadEnd {
    /// `last_read` has failed, or has returned no bytes.
    pub(super) fn new(last_read: io::Result<()>) -> Self {
        Self { delay: Box::pin(sleep(DELAY)), error: last_read.err() }
    }

    /// Replaces all further reads from the socket.
    pub(super) fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.delay.poll_unpin(cx));
        Poll::Ready(self.error.take().map_or(Ok(()), Err))
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::task::Waker;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn end_is_reported_only_after_the_task_has_yielded() {
        let mut end = DelayedReadEnd::new(Err(io::ErrorKind::ConnectionReset.into()));
        for _ in 0..3 {
            assert!(end.poll_read(&mut Context::from_waker(Waker::noop())).is_pending());
        }
        let error = poll_fn(|cx| end.poll_read(cx)).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionReset);
        poll_fn(|cx| end.poll_read(cx)).await.unwrap();
    }
}
