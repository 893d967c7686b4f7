//! Dapr's lock API, which must behave the same over gRPC and HTTP.

mod app;
mod conformance;
mod disconnects;
mod errors;
mod identity;
mod origins;
