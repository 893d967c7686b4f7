//! What each credential can do and see once tokens are required, through every API.

mod client;
mod matrix;
mod probes;
mod redaction;
#[path = "../../redis/resp.rs"]
#[allow(dead_code, reason = "the Redis suite uses the rest")]
mod resp;
mod settings;
