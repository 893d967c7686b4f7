//! The environment of nodes and clients, apart from clocks and disks: randomness, networking and settings.
//!
//! These normally come from the operating system. In a simulation, which runs many nodes and clients on one thread,
//! this crate provides a seeded RNG and a simulated network instead. [`settings`] and [`duration`] only handle text,
//! and behave the same in both cases.

#[cfg(unix)]
pub mod descriptors;
pub mod duration;
pub mod names;
pub mod net;
pub mod random;
pub mod settings;
pub mod simulation;
pub mod tls;
pub mod token;
