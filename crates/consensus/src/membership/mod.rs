//! Who belongs to the cluster: how a node with a new data folder joins, and how a replaced folder is noticed,
//! and how a cluster takes the place of a lost one.
//!
//! Every data folder is a Raft node of its own, and its Raft id is never used for another folder. A folder that was
//! emptied has forgotten what it acknowledged, so it must not vote as the member that it was. People call the node by
//! its slot, the number in its settings, whichever folder it runs on.
//!
//! This folder changes the membership through openraft, asks nodes through `peers`, and opens a cluster through the
//! queue in `lead`. Of `node` it uses only `identity`.

pub(crate) mod admission;
pub(crate) mod changes;
pub(crate) mod current;
pub(crate) mod departure;
pub(crate) mod folder_date;
pub(crate) mod opening;
pub(crate) mod place;
pub(crate) mod removal;
pub(crate) mod retirement;
pub(crate) mod slot;
pub(crate) mod strangers;
