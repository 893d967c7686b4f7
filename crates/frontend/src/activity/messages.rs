//! The messages of `proto/leasehold/peer_queries/activity.proto`, which nodes exchange.
//!
//! They are compiled here and not in `leasehold-proto`, because that crate is published and contains no behavior.
//! [`super::reports`] adds their methods.

#![allow(unreachable_pub, clippy::all)]

include!("../../../proto/src/generated/leasehold.peer_queries.activity.rs");
