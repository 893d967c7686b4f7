//! How a command reaches a cluster: its flags and credentials, and the diagnosis of a failure to connect.

pub mod args;
pub mod connectivity;
pub mod settings;
