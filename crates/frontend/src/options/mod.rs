//! The options of a frontend and their validation, including those of the Dapr and Redis APIs.

mod dapr;
mod redis;

use std::time::Duration;

use leasehold_os::memory;
use leasehold_platform::net::{Gate, TlsPolicy};
use leasehold_platform::settings::Secret;
use leasehold_state_machine::CALL_MS_MAX;

pub use self::dapr::{
    AppIdSource, DaprListener, DaprOptions, DaprOptionsError, DaprStore, DaprToken, KeyPrefix, check_name_part,
};
pub(crate) use self::dapr::{SEPARATOR, lowercase_per_char};
pub(crate) use self::redis::{DEFAULT_USER, PASSWORD_BYTES_MAX};
pub use self::redis::{DelWithoutOwnerCheck, RedisOptions, RedisPassword, SetWithoutTtl};

const PROGRESS_INTERVAL_MIN: Duration = Duration::from_millis(10);
/// Default memory limit, as a percentage of the machine's or container's memory. Checkpoints and snapshots need memory
/// in addition to the state.
const DEFAULT_MEMORY_PERCENT: u64 = 60;

/// Limits and settings of a frontend. Every queue, wait and connection is bounded, either here or by a constant next to
/// its code.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FrontendOptions {
    /// Timeout for calls without a deadline, excluding time spent waiting in a lock's queue.
    pub default_timeout: Duration,
    /// Maximum duration of any call, including time spent waiting in a lock's queue.
    pub call_max: Duration,
    /// Once this node has been without a leader for this long, it closes its Redis connections and cancels waits that
    /// have no request id. Other waits and watches fail as soon as a normal election would have ended.
    pub no_leader_timeout: Duration,
    /// Maximum number of pending operations on one `Connect` stream, excluding waits. The stream is not read while it
    /// is at this limit.
    pub stream_operations_max: usize,
    /// Maximum unread bytes of large responses on one `Connect` stream. Large responses are those to reads, to renewals
    /// of many leases, and to acquires that return `Busy` or `Deadlock`. Beyond the limit, such responses are replaced
    /// by an error. A WebSocket that exceeds the limit is closed.
    pub stream_unread_bytes_max: usize,
    /// Maximum unread bytes of large responses across all streams of this node.
    pub unread_bytes_max: usize,
    /// Maximum number of queued acquires on one `Connect` stream. Further ones are rejected if their lock is busy, but
    /// retries are allowed up to twice the limit. The stream is still read, so renewals get through. A WebSocket allows
    /// twice as many long polls.
    pub stream_waits_max: usize,
    /// Maximum number of queued acquires on this node. Further ones are rejected if their lock is busy.
    pub waits_max: usize,
    /// Maximum number of watches on one `Connect` stream. Further ones are rejected.
    pub stream_watches_max: usize,
    /// Maximum number of watches on this node. Further ones are rejected.
    pub watches_max: usize,
    /// Number of recent events that this node retains for watches. A watch ends if it falls further behind.
    pub watch_events_max: usize,
    /// Approximate memory limit for the retained events.
    pub watch_bytes_max: usize,
    /// Maximum number of events per second delivered to all watches of one principal. The limit for the whole node is
    /// twice as high.
    pub watch_events_per_second: usize,
    /// A watch that has had no events for this long receives a progress message.
    pub progress_interval: Duration,
    /// Memory limit of this process, in bytes. Above it, new locks and waits are rejected. Calls in flight may use half
    /// of it, and connections the other half. Defaults to a share of the machine's or container's memory.
    pub memory_max: Option<u64>,
    /// Maximum number of open connections on all ports together. The frontend lowers it to what the memory limit and
    /// the limit on open files allow. At the limit, a new connection evicts one that is unauthenticated or exceeds its
    /// principal's share. If there is none, the new connection is rejected.
    pub connections_max: usize,
    /// A connection is closed after receiving nothing for this long. It outlasts a client that is too busy to respond to
    /// pings for a minute or two.
    pub idle_timeout: Duration,
    /// How long a shutdown waits for calls and streams to end.
    pub shutdown_timeout: Duration,
    /// Origins that may access the HTTP ports from a browser, for example `https://locks.example.org`. Other
    /// cross-origin requests are rejected.
    pub http_origins: Vec<String>,
    /// This node's own and advertised host names. Its console works under these without an entry in `http_origins`.
    pub host_names: Vec<String>,
    /// The HTTP port to report in the cluster status.
    pub http_port: u16,
    /// The Redis port to report in the cluster status, or 0 if Redis is disabled.
    pub redis_port: u16,
    /// Whether `/metrics` contains the names of principals, even without a token.
    pub metrics_principals: bool,
    /// A password that authorizes force-releases over HTTP while the cluster does not require tokens.
    pub console_password: Option<Secret>,
    /// TLS settings for the ports. `None` disables encryption.
    pub security: Option<TlsPolicy>,
    /// Whether other machines can connect without TLS although the settings do not explicitly allow it. Exported as a
    /// metric.
    pub is_plaintext_exposed: bool,
    /// Whether other machines can connect although the settings have no `peers`. Such a node forms no cluster.
    pub is_exposed_without_peers: bool,
    /// Holds back the traffic of all clients while it is closed. Only tests close it.
    pub client_gate: Gate,
    /// Options of the Dapr API, validated separately by [`DaprOptions::validate`].
    pub dapr: DaprOptions,
    /// Options of the Redis API.
    pub redis: RedisOptions,
}

impl Default for FrontendOptions {
    fn default() -> Self {
        Self {
            default_timeout: Duration::from_secs(5),
            call_max: Duration::from_millis(CALL_MS_MAX),
            no_leader_timeout: Duration::from_secs(5),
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
            progress_interval: Duration::from_secs(5),
            memory_max: None,
            connections_max: usize::MAX,
            idle_timeout: Duration::from_secs(180),
            shutdown_timeout: Duration::from_secs(3),
            http_origins: Vec::new(),
            host_names: Vec::new(),
            http_port: 0,
            redis_port: 0,
            metrics_principals: false,
            console_password: None,
            security: None,
            is_plaintext_exposed: false,
            is_exposed_without_peers: false,
            client_gate: Gate::default(),
            dapr: DaprOptions::default(),
            redis: RedisOptions::default(),
        }
    }
}

/// An invalid option.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {problem}")]
pub struct FrontendOptionsError {
    /// The key in the config file, or the Rust field if the option has no key.
    pub field: &'static str,
    /// A description of the problem, including any limit that was exceeded.
    pub problem: String,
}

impl FrontendOptions {
    /// Returns `memory_max` or its default.
    pub(crate) fn memory_limit_bytes(&self) -> u64 {
        let default = || memory::limit_bytes().map_or(u64::MAX, |total| total / 100 * DEFAULT_MEMORY_PERCENT);
        self.memory_max.unwrap_or_else(default)
    }

    /// Returns an error for the first invalid option.
    pub fn validate(&self) -> Result<(), FrontendOptionsError> {
        let reject = |field, problem: String| Err(FrontendOptionsError { field, problem });
        let call_max = Duration::from_millis(CALL_MS_MAX);
        if self.call_max.is_zero() || self.call_max > call_max {
            return reject(
                "FrontendOptions::call_max",
                format!("{:?} is not between 1 ms and {call_max:?}", self.call_max),
            );
        }
        if self.default_timeout.is_zero() || self.default_timeout > self.call_max {
            return reject(
                "FrontendOptions::default_timeout",
                format!("{:?} is not between 1 ms and call_max", self.default_timeout),
            );
        }
        if self.progress_interval < PROGRESS_INTERVAL_MIN {
            let problem = format!("{:?} is below the minimum of {PROGRESS_INTERVAL_MIN:?}", self.progress_interval);
            return reject("FrontendOptions::progress_interval", problem);
        }
        for (field, value) in [
            ("FrontendOptions::stream_operations_max", self.stream_operations_max),
            ("FrontendOptions::stream_unread_bytes_max", self.stream_unread_bytes_max),
            ("FrontendOptions::unread_bytes_max", self.unread_bytes_max),
            ("FrontendOptions::stream_waits_max", self.stream_waits_max),
            ("FrontendOptions::waits_max", self.waits_max),
            ("FrontendOptions::stream_watches_max", self.stream_watches_max),
            ("FrontendOptions::watches_max", self.watches_max),
            ("FrontendOptions::watch_events_max", self.watch_events_max),
            ("FrontendOptions::watch_bytes_max", self.watch_bytes_max),
            ("FrontendOptions::watch_events_per_second", self.watch_events_per_second),
            ("FrontendOptions::connections_max", self.connections_max),
        ] {
            if value == 0 {
                return reject(field, "must be at least 1".into());
            }
        }
        self.redis.validate()
    }
}
