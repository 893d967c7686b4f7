//! Leasehold's native HTTP API.

mod bad_input;
pub(crate) mod client;
mod events;
mod holds;
mod loss_poll;
mod mutex;
mod openapi;
mod operators;
mod random_input;
mod reads;
mod restore;
mod schema;
pub(crate) mod websocket;
