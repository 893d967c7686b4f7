//! The connection to the cluster: a stream to each node, calls that are sent until they are answered, and watches.
//!
//! This folder knows nodes and messages, but not what the client holds. It may use only the small modules next to the
//! folders, such as `error`, `clock` and `ids`.

pub(crate) mod attempts;
pub(crate) mod backoff;
pub(crate) mod call;
pub(crate) mod connection;
mod discovery;
pub(crate) mod endpoints;
mod error_messages;
pub(crate) mod feed;
mod leader;
mod link;
mod pinned;
pub(crate) mod request_ids;
pub(crate) mod retry_decision;
pub(crate) mod stream;
pub(crate) mod subscription;
pub(crate) mod transport;
