//! Applies committed entries to the tables of this node, and writes the tables to its disk.
//!
//! [`shared`] is the state that all tasks of a node share. For that state, this folder takes the leader's clock from
//! `lead`, and the transfers, the commit notices and the `memory` of nodes from `peers`. It uses nothing else of them,
//! and nothing of `node`.

pub(crate) mod applier;
pub(crate) mod checkpointer;
pub(crate) mod deferral;
pub(crate) mod head_start;
pub(crate) mod level;
pub(crate) mod observer;
mod pace;
pub(crate) mod positions;
pub(crate) mod shared;
