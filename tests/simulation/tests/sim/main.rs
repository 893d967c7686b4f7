//! Runs the simulation with chosen seeds and faults, and checks its summary.

mod answers;
mod clients;
mod command_line;
mod failover;
mod healthy_majority;
mod invariants;
mod membership;
mod run;
mod slow_storage;
