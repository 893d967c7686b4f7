//! What the clients of one node talk to: gRPC, HTTP, and the APIs of Dapr and Redis.
//!
//! A call goes through these modules:
//!
//! 1. `accept` takes the connection, if there is room, and throttles unauthenticated clients.
//! 2. `grpc`, `http`, `dapr` or `redis` reads the request, and finds out who calls (`caller`).
//! 3. `calls` checks it (`validate`) and submits a command to [`leasehold_consensus::Node`], or reads the tables of the
//!    node.
//! 4. `convert` makes a message from the outcome, and `status` makes one from an error.
//!
//! An acquire may wait after its command. Its wait ends by what the node applies, and watches (`watch`) tell that, too.
//! Both learn of it through [`Frontend::observer`].
//!
//! The crate has no lock logic. It only translates between clients and the log.

mod accept;
mod audit;
mod caller;
mod calls;
mod convert;
#[cfg(feature = "counted")]
#[doc(hidden)]
pub mod counted;
mod dapr;
mod error;
mod frontend;
#[cfg(any(test, fuzzing))]
#[doc(hidden)]
pub mod fuzzing;
mod grpc;
mod http;
mod id_ranges;
mod limit_use;
mod metrics;
mod node_health;
mod node_metrics;
mod options;
mod pace;
mod passwords;
mod redis;
mod shares;
mod status;
mod validate;
mod watch;

pub use dapr::{
    AppIdFrom, DaprAddresses, DaprListener, DaprListeners, DaprOptions, DaprOptionsError, DaprStore, DaprToken,
    KeyPrefix, ListenError,
};
pub use error::{CallError, FrontendError};
pub use frontend::{Frontend, Listeners};
pub use options::{FrontendOptions, FrontendOptionsError};
pub use redis::{DelWithoutOwnerCheck, RedisOptions, RedisPassword, SetWithoutTtl};
