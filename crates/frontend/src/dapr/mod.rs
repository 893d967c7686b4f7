//! Dapr's distributed lock API. Clients connect to a node as they would to a sidecar.
//!
//! `grpc` and `http` decode requests and encode responses. [`DaprLocks`] translates both into [`crate::calls`], so
//! there is no lock logic here. Dapr identifies the holder by owner and has no fencing token, so an unlock matches on
//! the owner (M61).
//!
//! An acquired lock is released again unless its response is delivered. Over gRPC that means returned to the server,
//! and over HTTP that the connection has read the body.
//!
//! `tests/tests/clients/dapr.rs` runs Dapr's published Python SDK against a cluster. It checks the resulting holds,
//! together with those of other clients, by their timestamps and fencing tokens.

mod body;
mod client;
mod error;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzzing;
mod grpc;
mod http;
mod locks;
mod tracked_call;

pub(crate) use self::grpc::grpc_service;
pub(crate) use self::http::routes;
pub(crate) use self::locks::DaprLocks;
