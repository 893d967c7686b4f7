//! Reports a connection's failed writes late, for the guarantee of [`super::releases`].
//!
//! **Requirement:** a failed write must not end a connection whose socket still has unread requests.
//!
//! A client sends a ping and a release, and resets the connection. The response to the ping cannot be written, and
//! hyper ends a connection at its first failed write, so it would never read the release. Failed writes therefore count
//! as successful for a grace period, and their bytes are discarded. The connection normally ends sooner, once all its
//! input has been read.

use std::io;
use std::time::Duration;

use leasehold_consensus::clock::{deadline_after, time_until};
use tokio::time::Instant;

/// Ends a broken connection whose server only writes, and so never reads the end of the input.
const GRACE_PERIOD: Duration = Duration::from_secs(1);

/// The grace period of one connection, which starts at its first failed write.
#[derive(Default)]
pub(super) struct WriteErrorGrace {
    ends_at: Option<Instant>,
}

impl WriteErrorGrace {
    /// During the grace period, replaces an error with what the write would have returned: `success`.
    pub(super) fn apply<T>(&mut self, result: io::Result<T>, success: impl FnOnce() -> T) -> io::Result<T> {
        result.or_else(|error| {
            let ends_at = *self.ends_at.get_or_insert_with(|| deadline_after(GRACE_PERIOD));
            if time_until(ends_at).is_zero() { Err(error) } else { Ok(success()) }
        })
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn writes_fail_only_a_grace_period_after_the_first_error() {
        let mut grace = WriteErrorGrace::default();
        let broken_pipe = || Err(io::Error::from(io::ErrorKind::BrokenPipe));
        assert_eq!(grace.apply(Ok(3), || 5).unwrap(), 3);
        advance(GRACE_PERIOD).await;
        assert_eq!(grace.apply(broken_pipe(), || 5).unwrap(), 5);
        advance(GRACE_PERIOD).await;
        assert_eq!(grace.apply(broken_pipe(), || 5).unwrap_err().kind(), io::ErrorKind::BrokenPipe);
    }
}
