//! Leasehold's native HTTP API.

mod bad_input;
mod client;
mod events;
mod holds;
mod openapi;
mod operators;
mod random_input;
mod reads;
mod schema;
mod websocket;
