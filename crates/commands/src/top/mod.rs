//! `leasehold top`: shows the cluster's health, what makes locks slow, and the busiest locks, namespaces and principals.

mod frame;
mod latency;
mod live;
mod report;
mod screen;
mod snapshot;
mod table;

use leasehold_command_connection::args::ConnectionArgs;
use leasehold_command_io::args::OutputArgs;
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::Format;

use self::snapshot::Snapshot;

pub(crate) const HELP: &str = "The first line is the cluster's health. In a terminal, the locks that block others come \
 first, q quits, and NO_COLOR turns colors off.\n\nCALLS, CONTENDED and RATE LIMITED are estimates for the last minute, \
 summed over all nodes. CONTENDED counts failed try-locks and requests that had to queue. WAITERS and HELD are the current \
 queue length and the age of the oldest holder. To slow down a principal, use `leasehold rate-limit`.\n\nThe table of nodes covers \
 the whole cluster. COMMIT is the time to store one write on a majority. DISK is one sync, PEERS the longest round trip \
 to another node, and CPU WAIT how long a task waits until it runs. QUEUEING is the wait of the acquires that had to queue.";

const LIMIT_DEFAULT: u32 = 10;
/// The longest list that a node returns.
const LIMIT_MAX: u32 = 100;

#[derive(Debug, clap::Args)]
pub struct TopArgs {
    /// Print once and exit; the default with -o json, or if stdout is not a terminal
    #[arg(long)]
    once: bool,
    /// Rows per table (default: as many as fit the terminal, or 10 with --once)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=i64::from(LIMIT_MAX)))]
    limit: Option<u32>,
    /// Only this namespace (default: every namespace that you can read)
    #[arg(long)]
    namespace: Option<String>,
    /// The default; accepted for consistency with `ls` and `tracked`
    #[arg(short = 'A', long = "all-namespaces", hide = true, conflicts_with = "namespace")]
    _all_namespaces: bool,
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    output: OutputArgs,
}

pub(super) async fn run(args: TopArgs) -> Result<Exit, Failure> {
    let options = args.connection.client_options();
    let is_live = !args.once && args.output.output == Format::Table && screen::is_supported();
    // The live view ranks the locks itself, and counts those that it omits.
    let limit = if is_live { LIMIT_MAX } else { args.limit.unwrap_or(LIMIT_DEFAULT) };
    let fetch = || Box::pin(Snapshot::fetch(&options, args.namespace.as_deref(), limit));
    let snapshot = fetch().await;
    if is_live && snapshot.top.is_ok() {
        live::run(&options, snapshot, fetch, args.limit.unwrap_or(u32::MAX) as usize).await
    } else {
        report::print(&options, snapshot, args.output.output).await
    }
}
