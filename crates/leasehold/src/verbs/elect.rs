//! `leasehold elect NAME -- CMD`: waits to lead, runs a command while leading, and resigns.

use std::ffi::OsString;
use std::time::Duration;

use leasehold_cli::args::{ClientArgs, longer_than_nothing};
use leasehold_cli::exit::{Exit, Failure};
use leasehold_client::{LockSpec, TTL_DEFAULT};

use super::lock::{Campaign, run_under};
use crate::cli::{SelfArgs, WaitArgs};

#[derive(Debug, clap::Args)]
pub(crate) struct ElectArgs {
    /// Election name (the name of its lock)
    name: String,
    #[command(flatten)]
    wait: WaitArgs,
    /// Lease TTL: leadership expires unless renewed within this time (default: 30s)
    #[arg(long, value_parser = longer_than_nothing, value_name = "DUR")]
    ttl: Option<Duration>,
    #[command(flatten)]
    who: SelfArgs,
    #[command(flatten)]
    client: ClientArgs,
    /// Command and arguments, run without a shell
    #[arg(last = true, required = true, value_name = "CMD")]
    command: Vec<OsString>,
}

pub(super) async fn run(args: ElectArgs) -> Result<Exit, Failure> {
    let ElectArgs { name, wait, ttl, who, client, command } = args;
    // The leader is the exclusive holder, under a session, of the lock with the election's name.
    let campaign = Campaign {
        title: format!("the leadership of {name}"),
        locks: vec![LockSpec::exclusive(name)],
        wait: wait.wait(),
        is_quiet: wait.quiet,
        at_least: Duration::ZERO,
        ttl: ttl.unwrap_or(TTL_DEFAULT),
        session: None,
        actor: None,
        lock_delay: None,
        who,
        client,
        command,
    };
    run_under(campaign).await
}
