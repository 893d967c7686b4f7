//! What each credential can do and see, through every API.

mod anonymous;
mod client;
mod matrix;
mod metrics;
mod owner_overrides;
mod probes;
mod redaction;
mod settings;
mod wait_room;
