//! Clusters of real processes under faults, driven by the Rust client and the command line.
//!
//! These tests wait most of the time. As one program they overlap, and are linked once.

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
mod membership;
mod multi_site;
mod restore;
mod sessions;
mod storage;
