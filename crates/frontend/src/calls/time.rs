//! How long a call may take: its caller's deadline, or the bounds of the node.

use std::time::Duration;

use leasehold_consensus::clock::deadline_after;
use tokio::time::Instant;
use tonic::metadata::MetadataMap;

use crate::options::FrontendOptions;

/// A call ends up to so much before its caller's deadline. The answer then still arrives, and says what happened.
const MARGIN_MAX: Duration = Duration::from_millis(100);

/// The deadlines of one call. None is later than the option `call_max` allows.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CallTime {
    begun: Instant,
    /// The caller's deadline. None: the caller set none, or `bound` is earlier.
    caller: Option<Instant>,
    /// The deadline of commands and reads of a call without `caller`.
    default: Instant,
    /// The deadline of everything.
    bound: Instant,
}

impl CallTime {
    /// A call that begins now. `timeout` is what its caller allows.
    pub(crate) fn begin(timeout: Option<Duration>, options: &FrontendOptions) -> Self {
        let now = deadline_after(Duration::ZERO);
        let is_long = timeout.is_some_and(|timeout| timeout >= options.call_max);
        Self {
            begun: now,
            caller: timeout
                .filter(|timeout| *timeout < options.call_max)
                .map(|timeout| now + timeout.saturating_sub(MARGIN_MAX.min(timeout / 10))),
            default: now + if is_long { options.call_max } else { options.call_default },
            bound: now + options.call_max,
        }
    }

    /// A unary call that begins now. Its metadata `grpc-timeout` says what the caller allows.
    pub(crate) fn of_unary(metadata: &MetadataMap, options: &FrontendOptions) -> Self {
        let timeout = metadata.get("grpc-timeout").and_then(|value| parse_timeout(value.to_str().ok()?));
        Self::begin(timeout, options)
    }

    pub(crate) fn begun(&self) -> Instant {
        self.begun
    }

    /// When a command or a read must be done.
    pub(crate) fn deadline(&self) -> Instant {
        self.caller.unwrap_or(self.default)
    }

    /// When a wait must be over, in any case.
    pub(crate) fn wait_deadline(&self) -> Instant {
        self.caller.unwrap_or(self.bound)
    }

    /// Whether the caller's deadline ends the wait, and not the bound of the node.
    pub(crate) fn caller_ends_wait(&self) -> bool {
        self.caller.is_some()
    }
}

/// Reads `grpc-timeout`: at most eight digits and a unit.
fn parse_timeout(value: &str) -> Option<Duration> {
    let unit_at = value.len().checked_sub(1)?;
    let digits = value.get(..unit_at)?;
    if digits.is_empty() || digits.len() > 8 || !digits.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    let number: u64 = digits.parse().ok()?;
    match value.get(unit_at..)? {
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
    fn timeouts_are_read_as_grpc_writes_them() {
        assert_eq!(parse_timeout("250m"), Some(Duration::from_millis(250)));
        assert_eq!(parse_timeout("3S"), Some(Duration::from_secs(3)));
        assert_eq!(parse_timeout("99999999H"), Some(Duration::from_secs(99_999_999 * 3600)));
        for bad in ["", "S", "1", "-1S", "123456789S", "1s", "1é"] {
            assert_eq!(parse_timeout(bad), None, "{bad}");
        }
    }

    #[test]
    fn no_call_outlives_the_bound() {
        let options = FrontendOptions::default();
        let long = CallTime::begin(Some(Duration::from_secs(u64::from(u32::MAX))), &options);
        assert!(!long.caller_ends_wait());
        assert!(long.wait_deadline() <= deadline_after(options.call_max));
        assert!(long.deadline() > deadline_after(options.call_default), "a caller that allows more gets no less");
        let short = CallTime::begin(Some(Duration::from_secs(1)), &options);
        assert!(short.deadline() < deadline_after(Duration::from_secs(1)));
    }
}
