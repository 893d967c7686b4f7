//! The client-facing side of a node: the gRPC, HTTP, Redis and Dapr APIs.
//!
//! The modules are layers. Each imports only from those listed before it, and no API imports another.
//!
//! 1. Shared services: `options`, `convert`, `activity`, `error`, `metrics`, `auth`, `quota`, `watch` and `validate`.
//! 2. `calls` validates a request, and submits a command to [`leasehold_consensus::Node`] or reads its state.
//! 3. `accept` limits connections, and throttles unauthenticated clients. `multiplexer` runs the concurrent calls of a
//!    gRPC stream or a WebSocket.
//! 4. `grpc`, `http`, `redis` and `dapr` each translate one API into calls.
//! 5. `server` binds the APIs to listeners, and starts and stops everything.
//!
//! Queued acquires and watches receive the node's events through [`Frontend::observer`].
//!
//! The crate has no lock logic. It only translates between clients and the log.

mod accept;
mod activity;
mod auth;
#[cfg(feature = "counted")]
#[doc(hidden)]
pub mod bench_support;
mod calls;
mod convert;
mod dapr;
mod error;
#[cfg(any(test, fuzzing))]
#[doc(hidden)]
pub mod fuzzing;
mod grant_log;
mod grpc;
mod http;
mod metrics;
mod multiplexer;
mod options;
mod quota;
mod redis;
mod server;
mod validate;
mod watch;

// The admission test matches on these, so that a new policy or API does not compile without its cases.
#[doc(hidden)]
pub use {
    calls::locks::Policy,
    metrics::{ALL_APIS, Api},
};

pub use activity::cpu_wait::measure_cpu_wait;
pub use error::CallError;
pub use grant_log::GRANT_LOG_TARGET;
pub use options::{
    AppIdSource, DaprListener, DaprOptions, DaprOptionsError, DaprStore, DaprToken, DelWithoutOwnerCheck,
    FrontendOptions, FrontendOptionsError, KeyPrefix, RedisOptions, RedisPassword, SetWithoutTtl, check_name_part,
};
pub use redis::{RedisListener, RedisListeners};
pub use server::{DaprAddresses, DaprListeners, Frontend, FrontendError, ListenError, Listeners};
