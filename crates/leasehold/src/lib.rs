//! The one binary of Leasehold: server, client verbs, and a demonstration.

use std::num::NonZero;
use std::os::unix::net::UnixStream;
use std::process::ExitCode;

use leasehold_cli::exit::{self, Exit, Failure};
use leasehold_cli::output;
use leasehold_platform::settings;
use tokio::runtime::Runtime;

mod audit_log;
mod cli;
mod command_line;
mod commands;
mod config;
mod data_dir;
mod dev;
mod escaping_writer;
#[cfg(any(test, fuzzing))]
#[doc(hidden)]
pub mod fuzzing;
mod logging;
mod reaper;
mod serve;
mod shutdown_noise;
mod systemd;

use cli::CliCommand;
use command_line::{CommandLine, CommandLineError};

/// Reads the command line and runs its verb.
#[must_use]
pub fn main() -> ExitCode {
    leasehold_consensus::build_id::set(env!("SOURCE_HASH"));
    let CommandLine { subcommand, warnings } = match command_line::parse() {
        Ok(line) => line,
        Err(CommandLineError::Variable(failure)) => return exit::report(Err(failure)),
        Err(CommandLineError::Clap(error)) => {
            // clap also returns help and version as errors. If stderr or stdout cannot be written, there is no other
            // place to report it.
            let _ = error.print();
            return if error.use_stderr() { Exit::Usage.into() } else { Exit::Ok.into() };
        }
    };
    warnings.iter().for_each(|warning| output::print_notice(&format!("leasehold: {warning}")));
    match subcommand {
        CliCommand::Reaper(args) => reaper::run(args),
        CliCommand::Launch(args) => reaper::launch(&args),
        subcommand => run(subcommand),
    }
}

/// The least number of threads that run tasks. With failpoints it is two, because a failpoint that pauses a task holds
/// its thread.
const WORKERS_MIN: usize = if cfg!(feature = "failpoints") { 2 } else { 1 };

/// A variable of tokio. It is read here because tokio panics if its value is not a number.
const WORKERS_VARIABLE: &str = "TOKIO_WORKER_THREADS";

/// Starts one thread for tasks per two cores.
///
/// An entry of the log takes some dozens of tasks that wake each other. Waking a task on another thread costs more than
/// running it. The log and the checkpoint are written by threads of their own. This was measured on two cores only.
fn build_runtime() -> Result<Runtime, Failure> {
    let workers = match settings::read_env_var(WORKERS_VARIABLE) {
        Ok(None) => {
            let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
            (cores / 2).max(WORKERS_MIN)
        }
        // An operator who sets this variable has measured something.
        Ok(Some(variable)) => variable.text.parse::<NonZero<usize>>().map(NonZero::get).map_err(|_| {
            Failure::usage(format!(
                "{WORKERS_VARIABLE}: {:?} is not a valid thread count: use 1 or more, or unset it",
                variable.text
            ))
        })?,
        Err(flaw) => return Err(Failure::usage(format!("{WORKERS_VARIABLE}: {flaw}"))),
    };
    // tokio panics if it cannot make such a pair.
    let socket_error = |error| Failure::internal(format!("cannot create a socket pair: {error}"));
    drop(UnixStream::pair().map_err(socket_error)?);
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(workers).enable_all().build();
    runtime.map_err(|error| Failure::internal(format!("cannot start the runtime: {error}")))
}

fn run(subcommand: CliCommand) -> ExitCode {
    // `#[tokio::main]` would panic if the process may open no more files or start no more threads.
    match build_runtime() {
        Ok(runtime) => {
            let is_server = matches!(subcommand, CliCommand::Serve(_) | CliCommand::Dev(_));
            let exit = runtime.block_on(run_async(subcommand));
            if is_server {
                audit_log::finish();
            } else {
                // The process may still look up the name of an endpoint that it did not need. That can take long, so it
                // does not wait for it.
                runtime.shutdown_background();
            }
            exit
        }
        Err(failure) => exit::report(Err(failure)),
    }
}

async fn run_async(subcommand: CliCommand) -> ExitCode {
    match subcommand {
        CliCommand::Serve(args) => Box::pin(serve::run(args)).await,
        CliCommand::Dev(args) => Box::pin(dev::run(args)).await,
        subcommand => exit::report(Box::pin(commands::run(subcommand)).await),
    }
}
