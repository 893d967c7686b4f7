//! Tests of the client against scripted fake nodes.
#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

mod access;
mod acquire;
mod convert;
mod discovery;
mod dns;
mod exit_status;
mod fake;
mod grant_loss;
mod guard;
mod holder;
mod liveness;
mod session;
mod shutdown;
mod support;
mod unknown_outcomes;
mod watch_election_reentrant;
