//! Frontend tests over real sockets and on virtual time, mostly against a single-node cluster.
#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

mod access;
mod admission;
mod bad_input;
mod call_memory;
mod connect;
mod conversions;
mod dapr;
mod dead_hosts;
mod disconnects;
mod duplicate_requests;
mod encryption;
mod failover;
mod fencing_tokens;
mod forwarding;
mod frozen_clients;
mod gzip;
mod health;
mod history;
mod holds;
mod http;
mod http2;
mod isolation;
mod levels;
mod limits;
mod listing;
mod lock_metrics;
mod log_capture;
mod metrics;
mod modes;
mod monitoring;
mod multiplexer;
mod mutex;
mod no_leader;
mod operators;
mod outages;
mod permissions;
mod queues;
#[path = "../redis/resp.rs"]
#[allow(dead_code, reason = "another suite uses the rest")]
mod resp;
mod server;
mod sessions;
mod shared_connection;
#[path = "../../../consensus/tests/nodes/slow_disk.rs"]
#[allow(dead_code, reason = "another suite uses the rest")]
mod slow_disk;
mod stream;
#[allow(dead_code, reason = "another suite uses the rest")]
mod three_nodes;
mod unary;
#[path = "../../../consensus/tests/nodes/virtual_time.rs"]
mod virtual_time;
mod wait_limits;
mod waits;
mod watch;
mod watch_stream;
