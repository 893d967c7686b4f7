//! Tests real multi-process clusters under faults, driven by the Rust client and the CLI.
//!
//! These tests spend most of their time waiting. In a single binary, they run concurrently and are linked only once.

mod access;
mod client;
mod discovery;
mod examples;
mod failover;
mod faults;
mod fencing;
mod followers;
#[cfg(target_os = "linux")]
mod hostname;
mod invalid_input;
mod lock_calls;
mod membership;
mod multi_site;
mod restore;
mod sessions;
mod storage;
mod upgrade;
