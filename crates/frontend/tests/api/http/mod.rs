//! Leasehold's own API over HTTP.

mod anything;
mod bad_input;
mod client;
mod description;
mod events;
mod holds;
mod looks;
mod operators;
mod schema;
mod websocket;
