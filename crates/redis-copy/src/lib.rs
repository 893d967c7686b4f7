//! Moves live locks between a Redis and the cluster (docs/migrate.md).
//!
//! One side owns the locks, and the cluster records which ([`record`]). [`moves`] changes the owner: it closes the
//! source, copies, and opens the target.
//!
//! The copy ([`copier`]) is safe because the source no longer changes: a client relies only on replies that it has
//! received, and the source executed all of those before it was closed. Each TTL restarts after it was read, so no lease
//! is shortened. The source's locks are never written, so a failed copy can be repeated or abandoned.

mod args;
mod cluster_side;
mod copier;
mod counters;
mod lock_user;
mod monitor;
mod moves;
mod node_clients;
mod plan;
mod record;
mod record_commands;
mod redis_group;
mod redis_side;
mod rehearsal;
mod report;
mod selection;
mod server;
mod snapshot;
mod url;
mod write;

use futures_util::future::LocalBoxFuture;
use leasehold_client::OwningSide;
use leasehold_command_io::exit::{Exit, Failure};

pub use self::args::{FinishArgs, MoveArgs, OpenArgs};

/// As a shell reports SIGINT.
const EXIT_INTERRUPTED: u8 = 130;

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Side {
    Cluster,
    Redis,
}

impl Side {
    fn other(self) -> Self {
        match self {
            Self::Cluster => Self::Redis,
            Self::Redis => Self::Cluster,
        }
    }

    /// The value of `--to`.
    fn flag_value(self) -> &'static str {
        match self {
            Self::Cluster => "cluster",
            Self::Redis => "redis",
        }
    }
}

impl std::fmt::Display for Side {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Cluster => "the cluster",
            Self::Redis => "Redis",
        })
    }
}

impl From<Side> for OwningSide {
    fn from(side: Side) -> Self {
        match side {
            Side::Cluster => Self::Cluster,
            Side::Redis => Self::Redis,
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub enum MoveCommand<'a> {
    Prepare(&'a MoveArgs),
    Move(&'a MoveArgs),
    Finish(&'a FinishArgs),
    Open(&'a OpenArgs),
}

pub fn run(command: MoveCommand<'_>) -> LocalBoxFuture<'_, Result<Exit, Failure>> {
    Box::pin(async move {
        match command {
            MoveCommand::Prepare(args) => Box::pin(moves::prepare(args)).await?,
            MoveCommand::Move(args) => tokio::select! {
                moved = Box::pin(moves::move_locks(args)) => moved?,
                Ok(()) = tokio::signal::ctrl_c() => {
                    let failure = Failure::new(Exit::Custom(EXIT_INTERRUPTED), "interrupted");
                    return Err(moves::incomplete(failure, args));
                }
            },
            MoveCommand::Finish(args) => Box::pin(record_commands::finish(args)).await?,
            MoveCommand::Open(args) => Box::pin(record_commands::open(args)).await?,
        }
        Ok(Exit::Ok)
    })
}

fn rejected(problem: impl AsRef<str>) -> Failure {
    Failure::new(Exit::Rejected, leasehold_command_io::output::sanitize(problem.as_ref()))
}

/// Adds a line to a failure's message.
fn with_advice(failure: Failure, advice: impl std::fmt::Display) -> Failure {
    Failure { message: format!("{}\n{advice}", failure.message), ..failure }
}
