//! Configures openraft and connects it to the transport. Its log store is in `storage`, and its state machine in `apply`.

pub(crate) mod acknowledgements;
pub(crate) mod append_tracker;
pub(crate) mod compat;
pub(crate) mod config;
pub(crate) mod heartbeats;
#[cfg(test)]
mod link_tests;
pub(crate) mod membership;
pub(crate) mod memory;
pub(crate) mod network;
pub(crate) mod peer_stats;
pub(crate) mod progress;
pub(crate) mod server_changes;
#[cfg(test)]
mod snapshot_tests;
pub(crate) mod stance;
pub(crate) mod vote_pacing;

use crate::apply::applier::Applier;
use crate::types::TypeConfig;

pub(crate) type Raft = openraft::Raft<TypeConfig, Applier>;
