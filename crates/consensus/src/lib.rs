//! One node of the Raft group that replicates the lock state. [`Node`] is the handle that a frontend holds.
//!
//! The directories are layers: `types`, `storage`, `options`, `transport`, `apply`, `raft`, `leader`, `integrity`,
//! `cluster`, `node`. Each imports only from those before it. ARCHITECTURE.md describes them.

mod apply;
#[cfg(feature = "counted")]
#[doc(hidden)]
pub mod bench_support;
mod cluster;
#[cfg(any(test, fuzzing))]
#[doc(hidden)]
pub mod fuzzing;
mod integrity;
mod leader;
mod node;
mod options;
mod raft;
pub mod storage;
#[cfg(test)]
mod testing;
mod transport;
mod types;

pub use apply::deferral::DeferralStats;
pub use apply::observer::ApplyObserver;
pub use cluster::init::InitError;
pub use integrity::divergence::{DivergenceStats, PeerAgreement};
pub use leader::bootstrap_command::time_to_counter;
pub use leasehold_state_machine::{LEVEL_MAX, LEVEL_SERVING_MIN, Limits, REDIS_DATABASE_MAX};
pub use node::cluster_size::read_cluster_size;
pub use node::metrics::{DiskUsage, NodeMetrics, WriteTimings};
pub use node::raise_level::{LevelChange, RaiseLevelError};
pub use node::status::{ClusterStatus, NodeState, Readiness};
pub use node::transfer_leader::{LeaderChange, TransferLeaderError};
pub use node::{Completion, Node, PeerQueryError, RedisNodeState, RemoveError, Sender, SubmitOutcome, SubmitPipeline};
pub use options::{DeferralThresholds, NodeOptions, Tuning};
pub use storage::backup::{Backup, BackupError};
pub use storage::debug;
pub use storage::identity::{belongs_to_cluster, is_data_dir};
pub use storage::init_record::InitOutcome;
pub use storage::restore_options::RestoreOptions;
pub use transport::links::LinkStats;
pub use types::audit::AUDIT_TARGET;
pub use types::histogram::HistogramSnapshot;
pub use types::read_pacer::ReadPacer;
pub use types::redis_addresses::{AdvertisedAddress, RedisAddresses};
pub use types::{
    NodeNumber, OptionsError, RaftId, ReadError, Role, StartError, StopReason, SubmitError, build_id, clock, runtime,
};
