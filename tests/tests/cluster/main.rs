//! Clusters of real processes under faults, driven by the Rust client and the command line.
//!
//! These tests wait most of the time. As one program they overlap, and are linked once.

mod access;
mod client;
mod discovery;
mod examples;
mod failover;
mod faults;
mod files;
mod followers;
mod guarded;
#[cfg(target_os = "linux")]
mod host_name;
mod input;
mod membership;
mod restoring;
mod sessions;
mod sites;
