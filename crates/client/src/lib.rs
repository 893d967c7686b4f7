//! A client of Leasehold, the lock service that replicates its locks with Raft.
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
//! A [`Client`] keeps a stream to each node that you name, and goes on with another node when one fails. The cluster
//! tells it the other nodes, so one reachable address is enough. It sends a request without an answer again, under the
//! same id, so the request has one effect.
//!
//! The locks of a client hang on one [`Session`]. The client opens it with the first lock, and renews it for all of
//! them. Each guard has a deadline, which counts from the send of the last answered renewal. So it knows when its lock
//! is lost, and it says why.
//!
//! # What to use
//!
//! - **One lock:** [`Client::lock`]. Add [`shared`](LockBuilder::shared) or [`permits`](LockBuilder::permits) if others
//!   may hold it, too. Then call [`acquire`](LockBuilder::acquire), [`acquire_timeout`](LockBuilder::acquire_timeout)
//!   or [`try_acquire`](LockBuilder::try_acquire). You get a [`Guard`], whose type says how the lock is held.
//! - **Several locks, all or none:** [`Client::locks`]. Their modes may differ. You get a [`MultiGuard`].
//! - **Another mode without letting go:** [`Guard::upgrade`] and [`Guard::downgrade`].
//! - **Protection of a resource:** send [`Guard::token`] with each write, and let the resource refuse older tokens. See
//!   `examples/fenced_storage.rs`.
//! - **The loss of a lock:** [`Guard::lost`], [`Guard::left_at_most`] and [`Guard::cancellation_token`].
//! - **More sessions:** [`Client::session`], or [`Client::attach_session`] for one that another client opened. With
//!   [`LockBuilder::own_lease`], a lock needs no session, and is kept or lost by itself.
//! - **Deadlocks between tasks:** name an [`Actor`] with each acquire. The request that would close a cycle of waits
//!   gets [`Error::Deadlock`].
//! - **A lock that one task takes again:** [`Client::reentrant`].
//! - **Leader election:** [`Client::election`]. See `examples/election.rs`.
//! - **Events:** [`Client::watch`].
//! - **Encryption:** [`ClientOptions::with_secret_file`] or [`ClientOptions::with_authority_file`].
//! - **A cluster that knows its callers:** [`ClientOptions::with_token_file`].
//! - **A clean end:** [`Client::shutdown`] gives all locks back at once.
//! - **Tools that pass tokens and ids on:** [`Client::raw`], [`Client::release`], [`Client::renew`] and the like.
//!
//! # What to know
//!
//! - You can drop every future. The client then cancels what the future asked for, and repeats the cancel in the
//!   background until it is answered. If a dropped future means more than that, its documentation says so.
//! - Sessions, shared locks, permits, values and the like need a cluster at format level 2. Below it, you can take only
//!   exclusive locks with leases of their own. Everything else is [`Error::Refused`].
//! - The crate is tested on Linux, and also compiles for macOS and Windows. Its deadlines count on a clock that goes on
//!   while the machine is suspended ([`clock`]). It never trusts the wall clock.
//! - The client does not poll for a lock: the cluster answers when the lock is granted.
//! - The client does not guess from the thread or task that runs which holder asks. You name the [`Actor`].

// The folders use each other in one direction: api, acquire, lease, wire. Of the modules next to them, only `fuzzing`
// uses a folder.
mod acquire;
mod actor;
mod api;
pub mod clock;
mod error;
#[cfg(any(test, fuzzing))]
#[doc(hidden)]
pub mod fuzzing;
mod ids;
mod lease;
mod loss;
mod mode;
mod observer;
mod options;
mod process;
mod runtime;
mod types;
mod wire;

pub use acquire::request::Wait;
pub use actor::Actor;
pub use api::access::{access, change_access, principal_locks};
pub use api::builder::LockBuilder;
pub use api::client::Client;
pub use api::cluster::{cluster_backup, cluster_status, limits, raise_level, remove_node, set_limits, transfer_leader};
pub use api::convert::{NotDowngraded, NotUpgraded, Upgrade, UpgradeFailure};
pub use api::election::{Election, Leader, Leadership};
pub use api::guard::{Guard, TryAcquire};
pub use api::history::history;
pub use api::multi_guard::MultiGuard;
pub use api::observe::Observe;
pub use api::raw::RawAcquire;
pub use api::reentrant::{ReentrantGuard, ReentrantLock};
pub use api::session::Session;
pub use api::session_builder::SessionBuilder;
pub use api::set_builder::LockSetBuilder;
pub use api::watch::{Watch, WatchTarget};
pub use error::{Deadlock, Error};
pub use ids::{LeaseId, SessionId, Token};
/// How a grant was lost, as the cluster remembers it.
pub use leasehold_proto::v1::Loss as LossInfo;
/// A change of who may use the cluster.
pub use leasehold_proto::v1::change_access_request::Change as AccessChange;
/// Messages of the cluster about locks, sessions and itself. The client returns them as they are.
pub use leasehold_proto::v1::{
    AccessEntry, AccessRole, CheckTokenResponse, DeadlockStep, DropOldAccess, EventType, GetLimitsResponse,
    GetSessionResponse, GrantAccess, HistoryEntry, HistoryResponse, Holder, LimitChange, LimitChanged, LimitInfo,
    LimitUnit, ListAccessResponse, LockInfo, LossReason, Mode, NodeStatus, PrincipalLock, RaiseLevelResponse,
    RequireAccess, Revision, RevokeAccess, Role, RotateAccess, SessionInfo, SetLimitsResponse, StatusResponse,
    TransferLeaderResponse, UnnamedCalls, UnnamedUse, Waiter, WatchEvent,
};
pub use loss::Loss;
pub use mode::{Exclusive, GrantInfo, InSession, LockMode, LockSpec, OwnLease, Permits, Shared};
pub use observer::Observer;
pub use options::{ClientOptions, ENDPOINTS_MAX, TTL_DEFAULT};
pub use process::default_owner;
pub use tokio_util::sync::CancellationToken;
pub use types::{Acquired, Acquisition, Convert, HeldInfo, LeaseClosed, Released, ReleasedLock, Renewed, ValueSet};
pub use wire::feed::WatchItem;
pub use wire::instance::ACQUIRES_MAX;
