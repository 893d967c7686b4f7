//! How the client asks for locks: all sends of a request have one id, and a request that is dropped is cancelled.
//!
//! This folder turns a request into a `Hold`, which every guard is made of. It may use `lease`, `wire` and the small
//! modules next to the folders.

pub(crate) mod builder;
pub(crate) mod call;
pub(crate) mod execute;
pub(crate) mod request;
