//! The Leasehold binary: the server, the client commands and the demo.

use std::io::{self, IsTerminal};
use std::num::NonZero;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::ExitCode;

use leasehold_command_io::exit::{self, Exit, Failure};
use leasehold_command_io::{output, output_queue};
use leasehold_platform::settings;
use tokio::runtime::Runtime;

mod certificate_warning;
mod cli;
mod cluster_script;
mod command_line;
mod commands;
mod config;
mod data_dir;
mod dev;
mod dev_cluster;
mod escaping_writer;
#[cfg(any(test, fuzzing))]
#[doc(hidden)]
pub mod fuzzing;
mod logging;
mod serve;
mod service_user;
mod shutdown_noise;
mod systemd;

use cli::CliCommand;
use command_line::{CommandLine, CommandLineError};

/// Parses the command line and runs the subcommand.
pub fn main() -> ExitCode {
    leasehold_consensus::build_id::set(env!("SOURCE_HASH"), env!("SOURCE_COMMIT"));
    let line = command_line::parse();
    // `launch` starts the queue itself, if it has something to report.
    let is_launch = line.as_ref().is_ok_and(|line| matches!(line.subcommand, CliCommand::Launch(_)));
    if !is_launch && !line.as_ref().is_ok_and(|line| is_listing(&line.subcommand)) {
        output_queue::start_for_stderr();
    }
    let exit = run_command_line(line);
    output_queue::flush();
    exit
}

/// Returns whether the subcommand holds nothing and can fill a pipe with its results. Its notices report gaps in those
/// results, so they wait for a slow reader, such as a pager.
fn is_listing(subcommand: &CliCommand) -> bool {
    use leasehold_commands::ClientCommand::{History, Ls, Observe, Watch};
    matches!(subcommand, CliCommand::Debug(_) | CliCommand::Client(History(_) | Ls(_) | Observe(_) | Watch(_)))
}

fn run_command_line(line: Result<CommandLine, CommandLineError>) -> ExitCode {
    let CommandLine { subcommand, warnings } = match line {
        Ok(line) => line,
        Err(CommandLineError::Variable(failure)) => return exit::report_result(Err(failure)),
        // clap's own printing adds colors on a terminal, but would block on a full pipe.
        Err(CommandLineError::Clap(error)) if error.use_stderr() && !io::stderr().is_terminal() => {
            output::print_notice(error.render().to_string().trim_end());
            return Exit::Usage.into();
        }
        Err(CommandLineError::Clap(error)) => {
            // clap also returns the help and the version as errors. A failure to print cannot be reported anywhere.
            let _ = error.print();
            return if error.use_stderr() { Exit::Usage.into() } else { Exit::Ok.into() };
        }
    };
    warnings.iter().for_each(|warning| output::print_notice(&format!("leasehold: {warning}")));
    match subcommand {
        CliCommand::Reaper(args) => leasehold_reaper::run(args),
        CliCommand::Launch(args) => leasehold_reaper::launch(&args),
        subcommand => run(subcommand),
    }
}

/// The minimum number of worker threads. Failpoints need two, because a failpoint that pauses a task blocks its thread.
const WORKERS_MIN: usize = if cfg!(feature = "failpoints") { 2 } else { 1 };

/// tokio's variable for the number of worker threads. It is parsed here because tokio panics if the value is not a
/// number.
const WORKERS_VARIABLE: &str = "TOKIO_WORKER_THREADS";

/// Builds a runtime with one worker thread per two cores, or with the minimum for a subcommand that is only a client.
///
/// Processing a log entry involves a few dozen tasks that wake each other, and waking a task on another thread costs
/// more than running it, so fewer workers are faster. The log and checkpoints are written by separate threads. The
/// ratio was measured only on a two-core machine.
fn build_runtime(subcommand: &CliCommand) -> Result<Runtime, Failure> {
    let workers = match settings::read_env_var(WORKERS_VARIABLE) {
        Ok(None) if matches!(subcommand, CliCommand::Client(_)) => WORKERS_MIN,
        Ok(None) => {
            let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
            (cores / 2).max(WORKERS_MIN)
        }
        // An explicit value overrides the heuristic.
        Ok(Some(variable)) => variable.text.parse::<NonZero<usize>>().map(NonZero::get).map_err(|_| {
            Failure::usage(format!(
                "{WORKERS_VARIABLE}: {:?} is not a valid thread count: use 1 or more, or unset it",
                variable.text
            ))
        })?,
        Err(flaw) => return Err(Failure::usage(format!("{WORKERS_VARIABLE}: {flaw}"))),
    };
    // tokio panics if it cannot create a socket pair, so check that first.
    let socket_error = |error| Failure::internal(format!("cannot create a socket pair: {error}"));
    drop(UnixStream::pair().map_err(socket_error)?);
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(workers).enable_all().build();
    runtime.map_err(|error| Failure::internal(format!("cannot start the runtime: {error}")))
}

fn run(subcommand: CliCommand) -> ExitCode {
    // `#[tokio::main]` would panic if the process is out of file descriptors or threads.
    match build_runtime(&subcommand) {
        Ok(runtime) => {
            let is_server = matches!(subcommand, CliCommand::Serve(_) | CliCommand::Dev(_));
            let exit = runtime.block_on(run_async(subcommand));
            if !is_server {
                // A DNS lookup for an unused endpoint may still be running. It can be slow, so do not wait for it.
                runtime.shutdown_background();
            }
            exit
        }
        Err(failure) => exit::report_result(Err(failure)),
    }
}

async fn run_async(subcommand: CliCommand) -> ExitCode {
    exit::report_result(match subcommand {
        CliCommand::Serve(args) => Box::pin(serve::run(*args)).await,
        CliCommand::Chaos(args) => leasehold_chaos::run(args, load_chaos_config).await,
        CliCommand::LocalCluster(command) => cluster_script::run(command).await,
        CliCommand::Dev(args) => {
            output_queue::start_for_stdout();
            if args.nodes > 1 { Box::pin(dev_cluster::run(args)).await } else { Box::pin(dev::run(args)).await }
        }
        subcommand => Box::pin(commands::run(subcommand)).await,
    })
}

fn load_chaos_config(path: Option<&Path>) -> Result<String, Failure> {
    let config = config::LocalClusterConfig::load(path).map_err(|error| Failure::usage(error.to_string()))?;
    config.warnings.iter().for_each(|warning| output::print_notice(&format!("leasehold: {warning}")));
    Ok(config.text())
}
