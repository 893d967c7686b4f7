//! The deadlines of a call, derived from the client's timeout and the node's limits.

use std::time::Duration;

use leasehold_consensus::clock::deadline_after;
use tokio::time::Instant;
use tonic::metadata::MetadataMap;

use crate::options::FrontendOptions;

pub(crate) const TIMEOUT_HEADER: &str = "grpc-timeout";
/// Maximum duration of a long poll, so that proxies do not consider the connection dead.
pub(in crate::calls) const POLL_TIMEOUT_MAX: Duration = Duration::from_secs(10);
/// Maximum time by which a call ends before the client's deadline. The margin lets a response that explains the timeout
/// reach the client in time.
const DEADLINE_MARGIN_MAX: Duration = Duration::from_millis(100);
/// What a `Lock` call allows for the round trip to a client on another continent.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(400);
/// What a `Lock` call allows for the command with which it leaves the queue.
const LAST_COMMAND_MAX: Duration = Duration::from_millis(200);

/// The deadlines of one call. All of them are capped by the `call_max` option.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CallTiming {
    started_at: Instant,
    /// `None` if the client set no deadline, or if `max_deadline` is earlier.
    client_deadline: Option<Instant>,
    /// The deadline for commands and reads if there is no `client_deadline`.
    default_deadline: Instant,
    /// The upper bound for the whole call, including waits.
    max_deadline: Instant,
}

impl CallTiming {
    /// Starts timing a call with the client's `timeout`.
    pub(crate) fn start(timeout: Option<Duration>, options: &FrontendOptions) -> Self {
        let now = deadline_after(Duration::ZERO);
        let time = Self {
            started_at: now,
            client_deadline: None,
            default_deadline: now + options.default_timeout,
            max_deadline: now + options.call_max,
        };
        time.with_timeout(timeout, options)
    }

    /// Applies the client's `timeout` to a timing that was started without one.
    pub(crate) fn with_timeout(self, timeout: Option<Duration>, options: &FrontendOptions) -> Self {
        match timeout {
            None => self,
            Some(timeout) if timeout >= options.call_max => Self { default_deadline: self.max_deadline, ..self },
            Some(timeout) => Self { client_deadline: Some(self.started_at + minus_margin(timeout)), ..self },
        }
    }

    /// Starts timing a unary call, using the timeout in its `grpc-timeout` metadata.
    pub(crate) fn from_metadata(metadata: &MetadataMap, options: &FrontendOptions) -> Self {
        Self::start(client_timeout(metadata), options)
    }

    /// Starts timing one command of a call that may outlast `call_max`. The command gets the default timeout, so that
    /// a node without a quorum does not hold the call until a distant `deadline`.
    pub(in crate::calls) fn start_step(deadline: Option<Instant>, options: &FrontendOptions) -> Self {
        let step = Self::start(None, options);
        Self { client_deadline: deadline.filter(|deadline| *deadline < step.default_deadline), ..step }
    }

    pub(crate) fn started_at(&self) -> Instant {
        self.started_at
    }

    pub(crate) fn elapsed(&self) -> Duration {
        deadline_after(Duration::ZERO).duration_since(self.started_at)
    }

    /// Restarts the default timeout, which excludes time spent waiting.
    pub(in crate::calls) fn after_wait(self) -> Self {
        Self { default_deadline: self.max_deadline.min(self.default_deadline + self.elapsed()), ..self }
    }

    /// Returns the deadline for commands and reads.
    pub(crate) fn deadline(&self) -> Instant {
        self.client_deadline.unwrap_or(self.default_deadline)
    }

    /// Returns the deadline for waiting in a queue.
    pub(crate) fn wait_deadline(&self) -> Instant {
        self.client_deadline.unwrap_or(self.max_deadline)
    }

    /// Returns whether waits are limited by the client's deadline rather than by `call_max`.
    pub(crate) fn has_client_deadline(&self) -> bool {
        self.client_deadline.is_some()
    }
}

/// The times of a `Lock` call with a deadline, regardless of `call_max`.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LockDeadlines {
    /// When the call leaves the queue, which takes one more command.
    pub(crate) wait_end: Instant,
    /// The last time at which a response still reaches the client.
    pub(crate) response: Instant,
}

impl LockDeadlines {
    /// Reaching its deadline is a normal result of `Lock`, so the margin is wider than that of other calls. gRPC's C
    /// core states up to 4 % more time than it waits, because it rounds up and reuses an earlier header.
    pub(crate) fn from_metadata(metadata: &MetadataMap) -> Option<Self> {
        let timeout = client_timeout(metadata)?;
        let response = timeout - timeout / 25 - ROUND_TRIP_MAX.min(timeout / 10);
        let wait = response - LAST_COMMAND_MAX.min(timeout / 20);
        let now = deadline_after(Duration::ZERO);
        Some(Self { wait_end: now.checked_add(wait)?, response: now.checked_add(response)? })
    }
}

fn minus_margin(timeout: Duration) -> Duration {
    timeout.saturating_sub(DEADLINE_MARGIN_MAX.min(timeout / 10))
}

fn client_timeout(metadata: &MetadataMap) -> Option<Duration> {
    parse_timeout(metadata.get(TIMEOUT_HEADER)?.to_str().ok()?)
}

/// Parses a `grpc-timeout` value: up to eight digits followed by a unit.
pub(crate) fn parse_timeout(value: &str) -> Option<Duration> {
    let unit_index = value.len().checked_sub(1)?;
    let digits = value.get(..unit_index)?;
    if digits.is_empty() || digits.len() > 8 || !digits.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    let number: u64 = digits.parse().ok()?;
    match value.get(unit_index..)? {
        "H" => Some(Duration::from_secs(number * 3600)),
        "M" => Some(Duration::from_secs(number * 60)),
        "S" => Some(Duration::from_secs(number)),
        "m" => Some(Duration::from_millis(number)),
        "u" => Some(Duration::from_micros(number)),
        "n" => Some(Duration::from_nanos(number)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_timeout_accepts_only_grpc_format() {
        assert_eq!(parse_timeout("250m"), Some(Duration::from_millis(250)));
        assert_eq!(parse_timeout("3S"), Some(Duration::from_secs(3)));
        assert_eq!(parse_timeout("99999999H"), Some(Duration::from_secs(99_999_999 * 3600)));
        for bad in ["", "S", "1", "-1S", "123456789S", "1s", "1é"] {
            assert_eq!(parse_timeout(bad), None, "{bad}");
        }
    }

    #[test]
    fn client_timeout_is_capped_at_call_max() {
        let options = FrontendOptions::default();
        let long = CallTiming::start(Some(Duration::from_secs(u64::from(u32::MAX))), &options);
        assert!(!long.has_client_deadline());
        assert!(long.wait_deadline() <= deadline_after(options.call_max));
        assert!(long.deadline() > deadline_after(options.default_timeout), "a long timeout is not cut to the default");
        let short = CallTiming::start(Some(Duration::from_secs(1)), &options);
        assert!(short.deadline() < deadline_after(Duration::from_secs(1)));
    }
}
