//! The connection to the cluster: one stream per node, calls with retries, and watches.
//!
//! This module deals with nodes and messages, not with the locks that the client holds. It may depend only on the small
//! top-level modules, such as `error`, `clock` and `ids`.

pub(crate) mod attempts;
pub(crate) mod backoff;
pub(crate) mod call;
pub(crate) mod connection;
mod discovery;
pub(crate) mod endpoints;
mod error_messages;
mod leader;
mod pinned_ips;
pub(crate) mod request_ids;
pub(crate) mod resumable_watch;
pub(crate) mod retry_decision;
pub(crate) mod stream;
mod stream_task;
pub(crate) mod subscription;
pub(crate) mod transport;
