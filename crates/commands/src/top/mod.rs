//! `leasehold top`: shows the busiest locks, namespaces and principals, and what makes locks slow.

mod latency;

use std::io::{self, IsTerminal};
use std::time::Duration;

use leasehold_cli_support::args::{ConnectionArgs, OutputArgs};
use leasehold_cli_support::exit::{Exit, Failure};
use leasehold_cli_support::output::{self, Format, format_age_ms, print_notice, print_output};
use leasehold_client::{Error, TopEntry, TopResponse};
use leasehold_json::TopJson;
use serde::Serialize;

use self::latency::Diagnosis;
use super::{diagnose, print_result};

pub(crate) const HELP: &str = "CALLS, CONTENDED and RATE LIMITED are estimates for the last minute, summed over all \
 nodes. CONTENDED counts failed try-locks and requests that had to queue. WAITERS and HELD are the current queue \
 length and the age of the oldest holder. To slow down a principal, use `leasehold rate-limit`.\n\nThe last table covers \
 the whole cluster. COMMIT is the time to store one write on a majority. DISK is one sync, PEERS the longest round trip \
 to another node, and CPU WAIT how long a task waits until it runs. QUEUEING is the wait of the acquires that had to queue.";

const REFRESH_INTERVAL: Duration = Duration::from_secs(2);
const CLEAR_SCREEN: &[u8] = b"\x1b[H\x1b[J";
const LIMIT_DEFAULT: u32 = 10;
const TABLE_COUNT: u32 = 4;
/// The title, a warning, the cursor's line, and a blank line and header for each table.
const FIXED_LINES: u32 = 3 + 2 * TABLE_COUNT;

#[derive(Debug, clap::Args)]
pub struct TopArgs {
    /// Print once and exit; the default with -o json, or if stdout is not a terminal
    #[arg(long)]
    once: bool,
    /// Rows per table (default: 10, or fewer to fit the terminal)
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100))]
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

#[derive(Serialize)]
struct ExtendedTopJson<'a> {
    #[serde(flatten)]
    top: TopJson<'a>,
    /// `None` if the node is too old to report it.
    latency: Option<&'a Diagnosis>,
}

pub(super) async fn run(args: TopArgs) -> Result<Exit, Failure> {
    let options = args.connection.client_options();
    let fetch =
        |default_limit| leasehold_client::top(&options, args.namespace.as_deref(), args.limit.unwrap_or(default_limit));
    let fetch_latency = || leasehold_client::latency(&options);
    if args.once || args.output.output == Format::Json || !io::stdout().is_terminal() {
        let (top, latency) = tokio::join!(fetch(LIMIT_DEFAULT), fetch_latency());
        let top = diagnose(&options, top).await?;
        let latency = latency.map(|latency| Diagnosis::new(latency, &top));
        let json = ExtendedTopJson { top: TopJson::from(&top), latency: latency.as_ref().ok() };
        print_result(args.output.output, &json, || print_tables(&top, &latency, ""))?;
        return Ok(Exit::Ok);
    }
    let mut has_connected = false;
    loop {
        let latency = fetch_latency().await;
        // Two more lines may name a contended lock and a rate limit.
        let lines = 2 + latency
            .as_ref()
            .map_or(0, |latency| Diagnosis::new(latency.clone(), &TopResponse::default()).line_count());
        match fetch(rows_per_table(lines)).await {
            Err(error @ Error::Unavailable { .. }) if has_connected => {
                output::print_bytes(CLEAR_SCREEN);
                print_notice(&format!("leasehold: {error}; retrying"));
            }
            result => {
                let top = diagnose(&options, result).await?;
                if !output::print_bytes(CLEAR_SCREEN) {
                    return Ok(Exit::Ok);
                }
                let latency = latency.map(|latency| Diagnosis::new(latency, &top));
                print_tables(&top, &latency, " (Ctrl-C to quit)");
                has_connected = true;
            }
        }
        tokio::time::sleep(REFRESH_INTERVAL).await;
    }
}

fn rows_per_table(other_lines: usize) -> u32 {
    match rustix::termios::tcgetwinsize(io::stdout()).map(|size| u32::from(size.ws_row)) {
        Ok(0) | Err(_) => LIMIT_DEFAULT,
        Ok(height) => (height.saturating_sub(FIXED_LINES + other_lines as u32) / TABLE_COUNT).clamp(1, LIMIT_DEFAULT),
    }
}

fn print_tables(top: &TopResponse, latency: &Result<Diagnosis, Error>, title_suffix: &str) {
    print_output(&format!("Activity in the last {}{title_suffix}", format_age_ms(top.window_ms)));
    for (title, locks) in [("CONTENDED LOCK", &top.contended_locks), ("BUSIEST LOCK", &top.busiest_locks)] {
        print_section([title, "NAMESPACE", "CALLS", "CONTENDED", "WAITERS", "HELD"], locks, lock_row);
    }
    let header = |title| [title, "CALLS", "CONTENDED", "RATE LIMITED"];
    print_section(header("NAMESPACE"), &top.namespaces, |entry| load_row(&entry.namespace, entry));
    print_section(header("PRINCIPAL"), &top.principals, |entry| load_row(&entry.name, entry));
    match latency {
        Ok(latency) => latency.print(),
        Err(error) => print_notice(&format!("leasehold: no times are available, as with an older node: {error}")),
    }
    if !top.missing_nodes.is_empty() {
        let nodes: Vec<_> = top.missing_nodes.iter().map(|node| format!("node {node}")).collect();
        print_notice(&format!("leasehold: the counts omit {} (unreachable, or an older version)", nodes.join(", ")));
    }
}

fn print_section<const N: usize>(header: [&str; N], entries: &[TopEntry], row: impl Fn(&TopEntry) -> [String; N]) {
    print_output("");
    output::print_table(header, entries.iter().map(row));
    if entries.is_empty() {
        print_output("(none)");
    }
}

fn lock_row(lock: &TopEntry) -> [String; 6] {
    let held = if lock.held_ms == 0 { "-".to_owned() } else { format_age_ms(lock.held_ms) };
    let (calls, contended) = (lock.calls.to_string(), lock.contended.to_string());
    [lock.name.clone(), lock.namespace.clone(), calls, contended, lock.waiters.to_string(), held]
}

fn load_row(name: &str, entry: &TopEntry) -> [String; 4] {
    [name.to_owned(), entry.calls.to_string(), entry.contended.to_string(), entry.rate_limited.to_string()]
}
