//! Clients in other languages, published libraries and the browser, against real nodes.
//!
//! A test is skipped if its tools are missing. `tests/clients/install` installs them.

mod console;
mod contention;
mod dapr;
mod differential;
mod encrypted_clients;
mod hold_clients;
mod judge;
mod pins;
mod redis_clients;
mod redis_differential;
mod transport;
