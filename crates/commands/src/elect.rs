//! `leasehold elect NAME -- CMD`: waits to be elected, runs a command as the leader, then resigns.

use std::ffi::OsString;
use std::time::Duration;

use leasehold_client::{LockSpec, TTL_DEFAULT};
use leasehold_command_connection::args::ClientArgs;
use leasehold_command_io::args::parse_nonzero_duration;
use leasehold_command_io::exit::{Exit, Failure};

use super::lock::{LockJob, run_locked};
use crate::args::{HolderArgs, PriorityArgs, SignalArgs, WaitArgs};

#[derive(Debug, clap::Args)]
pub struct ElectArgs {
    /// Election name (the name of its lock)
    name: String,
    #[command(flatten)]
    queue: PriorityArgs,
    #[command(flatten)]
    wait: WaitArgs,
    /// Lease TTL: leadership expires unless renewed within this time (default: 30s)
    #[arg(long, value_parser = parse_nonzero_duration, value_name = "DUR")]
    ttl: Option<Duration>,
    #[command(flatten)]
    holder: HolderArgs,
    #[command(flatten)]
    signals: SignalArgs,
    #[command(flatten)]
    client: ClientArgs,
    /// Command and arguments, run without a shell
    #[arg(last = true, required = true, value_name = "CMD")]
    command: Vec<OsString>,
}

pub(super) async fn run(args: ElectArgs) -> Result<Exit, Failure> {
    let ElectArgs { name, queue, wait, ttl, holder, signals, client, command } = args;
    // An election is an exclusive lock of the same name, held under a session. Its holder is the leader.
    let job = LockJob {
        description: format!("the leadership of {name}"),
        locks: vec![LockSpec::exclusive(name)],
        wait: wait.wait(),
        conflict_exit: Exit::NotAcquired,
        is_quiet: wait.quiet,
        at_least: Duration::ZERO,
        ttl: ttl.unwrap_or(TTL_DEFAULT),
        session: None,
        actor: None,
        lock_delay: None,
        min_hold: None,
        priority: queue.priority,
        max_hold: None,
        signals,
        holder,
        client,
        command,
    };
    run_locked(job).await
}
