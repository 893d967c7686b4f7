//! Dapr's lock API: the same behaviour over gRPC and over HTTP.

mod app;
mod conformance;
mod disconnects;
mod errors;
mod identity;
mod origins;
