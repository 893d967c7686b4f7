//! The Rust client for Leasehold, a Raft-replicated lock service.
//!
//! ```no_run
//! # async fn example() -> Result<(), leasehold_client::Error> {
//! use leasehold_client::{Client, ClientOptions};
//!
//! let client = Client::connect(ClientOptions::new(["127.0.0.1:7400"])).await?;
//! let guard = client.lock("orders").acquire().await?;
//! println!("held under fencing token {}", guard.token());
//! guard.release().await?;
//! # Ok(())
//! # }
//! ```
//!
//! A [`Client`] keeps a stream open to each configured node, and fails over when a node goes down. It prefers the
//! leader, also among the IP addresses of one host name. It discovers the other nodes from the cluster, so one
//! reachable address is enough. Unanswered requests are retried with the same id, so each takes effect only once.
//!
//! A client's locks are attached to one [`Session`], which the client opens with the first lock and renews for all of
//! them. Each guard has a deadline, measured from when the last acknowledged renewal was sent, so it can detect the
//! loss of its lock and report the reason.
//!
//! # What to use
//!
//! - **One lock:** [`Client::lock`]. Add [`shared`](LockBuilder::shared) or [`permits`](LockBuilder::permits) if others
//!   may also hold it. Then call [`acquire`](LockBuilder::acquire), [`acquire_timeout`](LockBuilder::acquire_timeout)
//!   or [`try_acquire`](LockBuilder::try_acquire). You get a [`Guard`], whose type reflects the lock mode.
//! - **Several locks, all or nothing:** [`Client::locks`]. Their modes may differ. You get a [`MultiGuard`].
//! - **Releasing without waiting:** [`Guard::release_in_background`].
//! - **Changing mode without releasing:** [`Guard::upgrade`] and [`Guard::downgrade`].
//! - **Fencing:** send [`Guard::token`] with each read and write, and have the resource reject older tokens. See
//!   `examples/fenced_storage.rs`.
//! - **Detecting a lost lock:** [`Guard::lost`], [`Guard::left_at_most`] and [`Guard::cancellation_token`].
//! - **More sessions:** [`Client::session`], or [`Client::attach_session`] for one that another client opened. With
//!   [`LockBuilder::own_lease`], a lock needs no session, and is renewed and lost independently.
//! - **Deadlock detection between tasks:** pass an [`Actor`] with each acquire. The request that would complete a cycle
//!   fails with [`Error::Deadlock`].
//! - **Reentrant locks:** [`Client::reentrant`].
//! - **Leader election:** [`Client::election`]. See `examples/election.rs`.
//! - **Reading locks and their events:** [`Client::get`], [`Client::list`] and [`Client::watch`].
//! - **Running a job at most once per period:** [`LockBuilder::min_hold`].
//! - **One of several numbered resources:** [`Guard::slot`].
//! - **Metrics:** [`Client::on_lock`].
//! - **Unit tests without a cluster:** [`Fake`].
//! - **Encryption:** [`ClientOptions::with_secret_file`] or [`ClientOptions::with_authority_file`].
//! - **Authentication:** [`ClientOptions::with_token_file`].
//! - **Graceful shutdown:** [`Client::shutdown`] signals the work to stop, and waits for it to drop its guards.
//! - **Low-level calls by token or id:** [`Client::raw`], [`Client::release`], [`Client::renew`] and the like.
//!
//! # What to know
//!
//! - Every future is safe to drop. The client then cancels the request, and retries the cancellation in the background
//!   until it is acknowledged. Any further effect of dropping a future is documented on its method.
//! - The crate is tested on Linux, and also compiles for macOS and Windows. Deadlines use a clock that keeps running
//!   during suspend ([`clock`]), never the wall clock.
//! - The client does not poll for a lock: the cluster responds when the lock is granted.
//! - The client does not infer the holder from the current thread or task. You specify the [`Actor`]. A task that waits
//!   for a lock that it acquired itself only logs a warning, through `tracing`.

// Dependencies run in one direction: `testing`, `api`, `hold`, `connection`, `selection`, and then the modules that are
// single files, other than `fuzzing`. `tests/scripts/check/client-imports` checks this.
mod actor;
mod api;
pub mod clock;
mod connection;
mod error;
#[cfg(any(test, fuzzing))]
#[doc(hidden)]
pub mod fuzzing;
mod hold;
mod ids;
mod loss;
mod mode;
mod observer;
mod options;
mod process;
mod report;
mod runtime;
mod selection;
mod testing;
mod types;

pub use actor::Actor;
pub use api::access::{access, change_access, passwordless_namespaces, principal_locks};
pub use api::activity::{latency, metrics_labels, top, tracked_locks};
pub use api::builder::LockBuilder;
pub use api::cancel::cancel_waiters;
pub use api::client::Client;
pub use api::cluster::{
    change_setting, cluster_backup, cluster_status, cluster_status_detailed, cluster_status_with_redis_rejections,
    finish_redis_move, force_remove_node, limits, raise_level, redis_moves, remove_node, set_limits, set_redis_move,
    settings, shorten_grace_period, transfer_leader,
};
pub use api::convert::{NotDowngraded, NotUpgraded, Upgrade, UpgradeFailure};
pub use api::detailed_error::DetailedError;
pub use api::election::{Election, Leader, Leadership};
pub use api::guard::{Guard, TryAcquire};
pub use api::history::history;
pub use api::init::{RestoreRequest, init_cluster, init_cluster_detailed};
pub use api::lock_set_builder::LockSetBuilder;
pub use api::multi_guard::MultiGuard;
pub use api::observe::Observe;
pub use api::raw::RawAcquire;
pub use api::reentrant::{ReentrantGuard, ReentrantLock};
pub use api::session::Session;
pub use api::session_builder::SessionBuilder;
pub use api::watch::{Watch, WatchTarget};
pub use connection::endpoint_error::EndpointErrorKind;
pub use connection::request_ids::ACQUIRES_MAX;
pub use connection::resumable_watch::WatchItem;
pub use error::{Deadlock, Error};
pub use hold::acquire::request::Wait;
pub use ids::{LeaseId, SessionId, Token};
/// How a grant was lost, as recorded by the cluster.
pub use leasehold_proto::v1::Loss as LossInfo;
/// A change to the cluster's access rights.
pub use leasehold_proto::v1::change_access_request::Change as AccessChange;
/// A change to the replicated settings.
pub use leasehold_proto::v1::change_setting_request::Change as SettingChange;
/// The contents of a [`Setting`].
pub use leasehold_proto::v1::setting::Kind as SettingKind;
/// Protobuf messages about locks, sessions and the cluster, which the client returns unchanged.
pub use leasehold_proto::v1::{
    AccessEntry, AccessRole, CancelWaitersResponse, ChangeSettingResponse, CheckTokenResponse, DeadlockStep,
    DropOldAccess, EventType, GetLimitsResponse, GetSessionResponse, GrantAccess, HistoryEntry, HistoryResponse,
    Holder, InitResponse, LatencyResponse, LimitChange, LimitChanged, LimitInfo, LimitUnit, ListAccessResponse,
    ListRedisMovesResponse, ListTrackedResponse, LockInfo, LossReason, MetricsLabel, Mode, NodeHealth, NodeLatency,
    NodeStatus, OwningSide, PrincipalLock, RaiseLevelResponse, RateLimit, RedisDatabase, RedisMove, RedisRejection,
    RedisRejections, RequireAccess, Reservation, Revision, RevokeAccess, Role, RotateAccess, RoundTrip,
    Semaphore as SemaphoreSetting, SemaphoreInfo, SessionInfo, SetLimitsResponse, SetRedisMoveRequest, Setting,
    StatusResponse, TopEntry, TopResponse, TrackedLock, TrackedPattern, TrackedPatternStatus, TransferLeaderResponse,
    UnnamedCalls, UnnamedUse, Waiter, WatchEvent,
};
pub use loss::Loss;
pub use mode::{Exclusive, GrantInfo, InSession, LockMode, LockSpec, OwnLease, Permits, Shared};
pub use observer::Observer;
pub use options::{ClientOptions, ENDPOINTS_MAX, TTL_DEFAULT};
pub use process::default_owner;
pub use report::{LockOutcome, LockReport};
pub use testing::Fake;
pub use tokio_util::sync::CancellationToken;
pub use types::{
    Acquired, Acquisition, BusyInfo, Convert, LeaseClosed, LockInfoExt, Released, ReleasedLock, Renewed, ValueSet,
};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
