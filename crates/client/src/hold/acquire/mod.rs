//! Lock acquisition. All attempts of a request share one request id, and a dropped request is cancelled.
//!
//! This module turns a request into a `GuardCore`, which every guard wraps.

pub(crate) mod builder;
pub(crate) mod call;
mod deadlines;
pub(crate) mod execute;
mod phase;
pub(crate) mod request;
