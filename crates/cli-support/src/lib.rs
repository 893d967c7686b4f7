//! Code shared by the subcommands: flags, output, exit codes, signal handling, and connecting to a cluster.

pub mod args;
pub mod broken_pipe;
pub mod connection;
pub mod connectivity;
pub mod exit;
pub mod output;
pub mod output_queue;
pub mod private_file;
pub mod signals;
pub mod user_file;
