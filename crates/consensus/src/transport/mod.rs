//! Connections to peers, their addresses, and measurements of them.

pub(crate) mod address_book;
mod connections;
pub(crate) mod convert;
pub(crate) mod links;
pub(crate) mod peer_clocks;
pub(crate) mod rehearsal;

pub(crate) use connections::*;
