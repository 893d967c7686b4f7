//! What each credential can do and see once tokens are required, through every API.

mod client;
mod matrix;
mod owner_overrides;
mod probes;
mod redaction;
mod settings;
