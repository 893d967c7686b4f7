//! One node of a Raft group that replicates the tables of locks and leases.
//!
//! [`Node`] is the handle that a frontend holds. A command passes the folders in this order:
//!
//! - `node`: the handle, and what it takes to start, describe and stop a node.
//! - `lead`: the leader's proposer puts commands into log entries and stamps these with log time.
//! - `peers`: the leader sends the entries to the other nodes.
//! - `log_store`: every node writes the entries to its disk.
//! - `apply`: every node applies committed entries to its [`leasehold_state_machine::StateMachine`].
//!
//! `membership` decides who belongs to the group. The modules beside the folders are what all of them use, and what
//! tools and tests outside the crate use.

mod apply;
mod audit;
mod backup;
pub mod build_id;
pub mod clock;
#[cfg(feature = "counted")]
#[doc(hidden)]
pub mod counted;
pub mod debug;
mod descriptors;
#[cfg(any(test, fuzzing))]
#[doc(hidden)]
pub mod fuzzing;
mod lead;
mod log_store;
mod membership;
mod node;
mod peers;
mod remedy;
pub mod runtime;
pub mod storage;
mod times;
mod timing;
mod types;

pub use apply::observer::ApplyObserver;
pub use audit::AUDIT;
pub use backup::{Backup, BackupError};
pub use lead::leadership::Role;
pub use leasehold_state_machine::{LEVEL_MAX, Limits};
pub use node::errors::{ReadError, StartError, StopReason, SubmitError};
pub use node::identity::{belongs_to_cluster, is_data_folder};
pub use node::options::{Anew, NodeOptions, OptionsError, Tuning};
pub use node::raise_level::{RaiseLevelError, RaisedLevel};
pub use node::readings::{DiskUse, Readings};
pub use node::restore_check::check_restore;
pub use node::status::{ClusterStatus, NodeState, Readiness};
pub use node::transfer_leader::{TransferLeaderError, TransferredLeader};
pub use node::{Node, RedisNode, RemoveError, Settled, Submissions, Submitted};
pub use peers::divergence::{Agreement, Comparisons};
pub use peers::links::Measurements;
pub use times::Distribution;
