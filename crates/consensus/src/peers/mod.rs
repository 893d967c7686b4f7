//! What nodes say to each other: how openraft reaches a peer, how commands reach the leader, and the server that
//! answers.
//!
//! The server and `forward` hand commands to the queue in `lead`. The server also answers with what `lead`, `apply`
//! and `membership` know. Of `node` this folder uses only `identity`.

pub(crate) mod ack_fence;
pub(crate) mod address_book;
mod append_exchange;
mod commit_bound;
pub(crate) mod commit_notices;
pub(crate) mod contradiction;
pub(crate) mod convert;
pub(crate) mod divergence;
pub(crate) mod forward;
mod heartbeats;
pub(crate) mod links;
pub(crate) mod memory;
pub(crate) mod network;
pub(crate) mod past_addresses;
pub(crate) mod peer_port;
pub(crate) mod peer_server;
pub(crate) mod probe;
pub(crate) mod promises;
pub(crate) mod transfers;
pub(crate) mod transport;
