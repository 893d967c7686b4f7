//! What the verbs of the command line have in common: flags, output, exit codes, signals, and how to reach or start a
//! cluster.

pub mod args;
pub mod broken_pipe;
pub mod connection;
pub mod connectivity;
pub mod exit;
pub mod local_cluster;
pub mod output;
pub mod secret;
pub mod signals;
