//! The options of a frontend and their validation, including those of the Dapr and Redis APIs.

mod dapr;
mod redis;

use std::time::Duration;

use leasehold_platform::net::Security;
use leasehold_platform::settings::Secret;
use leasehold_state_machine::CALL_MS_MAX;

pub use self::dapr::{AppIdSource, DaprListener, DaprOptions, DaprOptionsError, DaprStore, DaprToken, KeyPrefix};
pub(crate) use self::dapr::{SEPARATOR, check_name_part, lowercase_per_char};
pub(crate) use self::redis::{DEFAULT_USER, PASSWORD_BYTES_MAX};
pub use self::redis::{DelWithoutOwnerCheck, RedisOptions, RedisPassword, SetWithoutTtl};

/// The shortest `watch_progress`.
const WATCH_PROGRESS_MIN: Duration = Duration::from_millis(10);

/// The bounds of a frontend. Each queue, wait and connection has one here, or as a constant beside its code.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FrontendOptions {
    /// How long a call without a deadline may take. Its wait in a queue does not count.
    pub call_default: Duration,
    /// How long any call may take. Its wait in a queue counts.
    pub call_max: Duration,
    /// Waits and watches end UNAVAILABLE once this node has known no leader for so long.
    pub leaderless_max: Duration,
    /// Unanswered operations of one `Connect` stream, without waits. While there are so many, the stream is not read.
    pub stream_operations_max: usize,
    /// Unread bytes of long responses on one `Connect` stream: those to reads and renewals, and refusals that list
    /// holders. Further ones are replaced by an error. A WebSocket with more is closed.
    pub stream_unread_bytes_max: usize,
    /// Bytes of unread long responses on all streams of this node together.
    pub unread_bytes_max: usize,
    /// Queued acquires on one `Connect` stream. Further ones are rejected, later attempts only beyond twice as many.
    /// The stream is still read, so renewals get through. A WebSocket takes twice as many long polls.
    pub stream_waits_max: usize,
    /// Queued acquires on a node. Further ones are rejected.
    pub waits_max: usize,
    /// Watches on one `Connect` stream. Further ones are rejected.
    pub stream_watches_max: usize,
    /// Watches on a node. Further ones are rejected.
    pub watches_max: usize,
    /// Recent events that this node remembers for watches. A watch ends if its client is further behind.
    pub watch_events_max: usize,
    /// What these events may take in memory, in bytes, about.
    pub watch_bytes_max: usize,
    /// Events per second that all watches of one principal get together. The node delivers twice as many at most.
    pub watch_events_per_second: usize,
    /// A watch without an event for so long is told how far it has come.
    pub watch_progress: Duration,
    /// Memory of this process, in bytes. Beyond it, new locks and waits are refused. None: a share of what the machine
    /// or the container has.
    pub memory_max: Option<u64>,
    /// Open connections of one port. A further one evicts one that is unauthenticated or beyond its share, or is closed.
    pub connections_max: usize,
    /// A connection is closed after so long without a byte from its client. A client that lives answers pings.
    pub idle_max: Duration,
    /// How long a shutdown waits for calls and streams to end.
    pub shutdown_max: Duration,
    /// Origins of web pages that may use the HTTP ports, as browsers write them: `https://locks.example.org`. Pages of
    /// other sites are refused.
    pub http_origins: Vec<String>,
    /// Who sends it over HTTP may take locks from their holders, as long as the cluster requires no tokens.
    pub console_password: Option<Secret>,
    /// How the ports are encrypted. None: not at all.
    pub security: Option<Security>,
    /// Whether other machines can connect without TLS, and nobody has said that this is right. It is a metric.
    pub is_plaintext_exposed: bool,
    /// Dapr's API. [`DaprOptions::validate`] checks it.
    pub dapr: DaprOptions,
    /// The Redis protocol.
    pub redis: RedisOptions,
}

impl Default for FrontendOptions {
    fn default() -> Self {
        Self {
            call_default: Duration::from_secs(5),
            call_max: Duration::from_millis(CALL_MS_MAX),
            leaderless_max: Duration::from_secs(5),
            stream_operations_max: 4_096,
            stream_unread_bytes_max: 16 << 20,
            unread_bytes_max: 256 << 20,
            stream_waits_max: 10_000,
            waits_max: 200_000,
            stream_watches_max: 1_000,
            watches_max: 10_000,
            watch_events_max: 131_072,
            watch_bytes_max: 64 << 20,
            watch_events_per_second: 250_000,
            watch_progress: Duration::from_secs(5),
            memory_max: None,
            connections_max: 8_192,
            idle_max: Duration::from_secs(60),
            shutdown_max: Duration::from_secs(3),
            http_origins: Vec::new(),
            console_password: None,
            security: None,
            is_plaintext_exposed: false,
            dapr: DaprOptions::default(),
            redis: RedisOptions::default(),
        }
    }
}

/// An invalid option.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {problem}")]
pub struct FrontendOptionsError {
    /// Name of the option.
    pub field: &'static str,
    /// What is wrong, with the limit.
    pub problem: String,
}

impl FrontendOptions {
    /// Checks the options.
    pub fn validate(&self) -> Result<(), FrontendOptionsError> {
        let reject = |field, problem: String| Err(FrontendOptionsError { field, problem });
        let call_max = Duration::from_millis(CALL_MS_MAX);
        if self.call_max.is_zero() || self.call_max > call_max {
            return reject("call-max", format!("{:?} is not between 1 ms and {call_max:?}", self.call_max));
        }
        if self.call_default.is_zero() || self.call_default > self.call_max {
            return reject("call-default", format!("{:?} is not between 1 ms and call-max", self.call_default));
        }
        if self.watch_progress < WATCH_PROGRESS_MIN {
            return reject(
                "watch-progress",
                format!("{:?} is below the minimum of {WATCH_PROGRESS_MIN:?}", self.watch_progress),
            );
        }
        for (field, value) in [
            ("stream-operations-max", self.stream_operations_max),
            ("stream-unread-bytes-max", self.stream_unread_bytes_max),
            ("unread-bytes-max", self.unread_bytes_max),
            ("stream-waits-max", self.stream_waits_max),
            ("waits-max", self.waits_max),
            ("stream-watches-max", self.stream_watches_max),
            ("watches-max", self.watches_max),
            ("watch-events-max", self.watch_events_max),
            ("watch-bytes-max", self.watch_bytes_max),
            ("watch-events-per-second", self.watch_events_per_second),
            ("connections-max", self.connections_max),
        ] {
            if value == 0 {
                return reject(field, "must be at least 1".into());
            }
        }
        self.redis.validate()
    }
}
