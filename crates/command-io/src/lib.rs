//! What passes between a command and its caller: common flags, output, files, signals and exit codes.

pub mod args;
pub mod broken_pipe;
pub mod exit;
pub mod output;
pub mod output_queue;
pub mod private_file;
pub mod signals;
pub mod user_file;
