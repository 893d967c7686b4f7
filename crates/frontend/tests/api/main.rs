//! The frontend over real sockets, with the node of a cluster of one.
#![allow(clippy::unwrap_used, reason = "a test that fails may panic")]

mod access;
mod bad_input;
mod calls;
mod connect;
mod converts;
mod dapr;
mod encryption;
mod forwarding;
mod health;
mod history;
mod holds;
mod http;
mod isolation;
mod levels;
mod limits;
mod metrics;
mod modes;
mod monitoring;
mod no_leader;
mod one_connection;
mod operators;
mod permissions;
mod repeated_sends;
mod server;
mod sessions;
mod stream;
#[allow(dead_code, reason = "another suite uses the rest")]
mod three_nodes;
mod tokens;
mod waits;
mod watch;
mod watch_stream;
