//! Compares the state machine with the reference model.
#![allow(clippy::unwrap_used, clippy::print_stdout, unreachable_pub)]

mod access;
mod calls;
mod coverage;
mod handwritten;
mod invariants;
mod lock_calls;
mod occupancy;
mod pools;
mod random_logs;
mod redis_moves;
mod resolve;
mod run;
mod steps;
mod strategies;
mod tracking;
mod transcript;
mod updates;
