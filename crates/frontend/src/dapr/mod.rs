//! Dapr's distributed lock API. Clients connect to a node as they would to a sidecar.
//!
//! `grpc` and `http` decode requests and encode responses. [`DaprLocks`] translates both into [`crate::calls`], so
//! there is no lock logic here. Dapr identifies the holder by owner and has no fencing token, so an unlock matches on
//! the owner (M61).
//!
//! An acquired lock is released again unless its response is delivered. A gRPC response counts as delivered when the
//! handler returns it, and an HTTP response when the connection reads its body.
//!
//! `tests/system/tests/interop/dapr.rs` runs Dapr's published Python SDK against a cluster. It uses timestamps and
//! fencing tokens to check the periods in which the SDK and other clients held each lock.

mod app_ids;
mod body;
mod client;
mod error;
#[cfg(any(test, fuzzing))]
pub(crate) mod fuzzing;
mod grpc;
mod http;
mod locks;
mod tracked_call;

pub(crate) use self::app_ids::AppIdMonitor;
pub(crate) use self::grpc::grpc_service;
pub(crate) use self::http::routes;
pub(crate) use self::locks::DaprLocks;
