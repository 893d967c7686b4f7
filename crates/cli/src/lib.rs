//! What the verbs of the command line have in common: flags, output, exit codes, signals, and how to reach or start a
//! cluster.

pub mod args;
pub mod connection;
pub mod exit;
pub mod nodes;
pub mod output;
pub mod reaching;
pub mod readers;
pub mod secret;
pub mod signals;
