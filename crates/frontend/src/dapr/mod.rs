//! Dapr's distributed-lock API. Its clients talk to a node as they would to a sidecar.
//!
//! `grpc` and `http` read requests and write answers. [`Locks`] translates the calls of both into those of
//! [`crate::calls`], and there is no lock logic here. Dapr names the holder, not a token, so an unlock goes by owner
//! (M61).
//!
//! A lock that was taken is given up, unless its answer was handed out: over gRPC to the server, over HTTP when the
//! connection takes the body.
//!
//! `tests/tests/clients/dapr.rs` runs Dapr's published Python SDK against a cluster. It judges their holds by times and
//! by fencing tokens, together with those of other clients.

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
