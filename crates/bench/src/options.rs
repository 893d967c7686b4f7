//! Command-line options for `leasehold bench`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use leasehold_command_connection::args::ClientArgs;
use leasehold_command_io::args::{OutputArgs, parse_duration};
use leasehold_command_io::exit::Failure;

use super::drivers::noop_server::NoopServerArgs;
use super::load::Workload;
use super::load::connection::Target;

pub(super) const CLIENTS_MAX: usize = 100_000;
pub(super) const CONNECTIONS_MAX: usize = 1_024;
/// Maximum number of clients per connection. A node processes at most this many operations per stream concurrently, so
/// additional clients would only queue.
const CLIENTS_PER_CONNECTION_MAX: usize = 4_096;
const SESSIONS_MAX: usize = 1_000_000;
const PRELOAD_LOCKS_MAX: usize = 2_000_000;
/// Maximum number of locks that the clients share.
const LOCKS_MAX: usize = 1_000;
/// Maximum duration of a run.
const DURATION_MAX: Duration = Duration::from_secs(12 * 60 * 60);
/// Maximum warm-up. The longest warm-up plus the longest run must stay below the maximum session TTL.
const WARM_UP_MAX: Duration = Duration::from_secs(60 * 60);
/// Minimum duration of a run.
const DURATION_MIN: Duration = Duration::from_millis(100);

// `C` is always `CompareArgs`. It is a type parameter to avoid an import cycle: the `compare` module imports this one.
#[derive(Debug, Subcommand)]
pub enum BenchCommand<C: Args> {
    /// Each client acquires and releases its own lock
    Uncontended(LoadArgs),
    /// All clients wait for the same few locks; counts handovers
    Contended(LocksArgs),
    /// All clients try-lock locks that are already held
    TryBusy(LocksArgs),
    /// Keep many sessions alive
    Sessions(SessionsArgs),
    /// 70% uncontended locks, 15% try-locks on held locks, 10% waits for contended locks, 5% reads
    Mixed(LocksArgs),
    /// Leases expire while the next client waits; measures the delay from expiry to the next grant
    Expiry(ExpiryArgs),
    /// Run the same workload on Leasehold and other systems in turn, starting each cluster automatically
    Compare(C),
    /// Run a no-op server that responds to acquires and releases immediately, for `compare --peers grpc`
    #[command(hide = true)]
    Hollow(NoopServerArgs),
}

/// The flags of every workload.
#[derive(Debug, Clone, Args)]
pub struct LoadArgs {
    #[command(flatten)]
    pub(super) client: ClientArgs,
    /// Which nodes to connect to
    #[arg(long, value_enum, default_value_t = Target::All)]
    pub(super) target: Target,
    /// Start and benchmark a local three-node cluster instead of using --endpoints. Passing --secret-file turns on
    /// TLS, but the cluster uses a temporary secret, not the one in the file
    #[arg(long)]
    pub(super) start: bool,
    /// Number of concurrent clients, each with one operation in flight
    #[arg(long, default_value_t = 64, value_name = "N", value_parser = positive_parser(CLIENTS_MAX))]
    pub(super) concurrency: usize,
    /// Number of connections that the clients share (at most --concurrency)
    #[arg(long, default_value_t = 8, value_name = "N", value_parser = positive_parser(CONNECTIONS_MAX))]
    pub(super) connections: usize,
    /// Number of extra locks held throughout the run, each with its own lease (at most 2000000)
    #[arg(long, default_value_t = 0, value_name = "N", value_parser = non_negative_parser(PRELOAD_LOCKS_MAX))]
    pub(super) held: usize,
    /// Expire all --held locks at once, this long after the first was acquired (default: they outlive the run)
    #[arg(long, value_parser = parse_duration, value_name = "DUR", requires = "held")]
    pub(super) held_for: Option<Duration>,
    /// Use unary calls instead of streams
    #[arg(long)]
    pub(super) unary: bool,
    /// Length of the measurement, in seconds
    #[arg(long, default_value = "5", value_name = "S", value_parser = parse_seconds)]
    pub(super) seconds: Duration,
    /// Warm-up time before the measurement
    #[arg(long, default_value = "1s", value_parser = parse_warm_up, value_name = "DUR")]
    pub(super) warm_up: Duration,
    /// Lease or session TTL (default: 30s, but 10s for the sessions workload and 1s for expiry). In the contended
    /// workload, sessions always outlive the run
    #[arg(long, value_parser = parse_duration, value_name = "DUR")]
    pub(super) ttl: Option<Duration>,
    /// Create or replace this file with an SVG plot of latencies and throughput over time; - for stdout
    #[arg(long, value_name = "FILE")]
    pub(super) svg: Option<PathBuf>,
    #[command(flatten)]
    pub(super) output: OutputArgs,
}

#[derive(Debug, Clone, Args)]
pub struct LocksArgs {
    /// Number of locks that the clients share
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = positive_parser(LOCKS_MAX))]
    pub(super) locks: usize,
    #[command(flatten)]
    pub(super) load: LoadArgs,
}

#[derive(Debug, Clone, Args)]
pub struct SessionsArgs {
    /// Number of sessions to keep alive; --concurrency is ignored, and one message renews up to 500 sessions
    #[arg(long, default_value_t = 1_000, value_name = "N", value_parser = positive_parser(SESSIONS_MAX))]
    pub(super) sessions: usize,
    /// Interval between renewals of a session (default: a third of --ttl)
    #[arg(long, value_parser = parse_duration, value_name = "DUR")]
    pub(super) renew_interval: Option<Duration>,
    #[command(flatten)]
    pub(super) load: LoadArgs,
}

#[derive(Debug, Clone, Args)]
pub struct ExpiryArgs {
    /// Number of background clients that acquire and release their own locks
    #[arg(long, default_value_t = 0, value_name = "N")]
    pub(super) background: usize,
    #[command(flatten)]
    pub(super) load: LoadArgs,
}

/// Returns a parser for integers in `1..=max`.
pub(super) fn positive_parser(max: usize) -> impl Fn(&str) -> Result<usize, String> + Clone {
    move |text| {
        let number = parse_whole_number(text)?;
        if (1..=max).contains(&number) { Ok(number) } else { Err(format!("{number} is not between 1 and {max}")) }
    }
}

/// Returns a parser for integers in `0..=max`.
fn non_negative_parser(max: usize) -> impl Fn(&str) -> Result<usize, String> + Clone {
    move |text| {
        let number = parse_whole_number(text)?;
        if number <= max { Ok(number) } else { Err(format!("{number} is above {max}")) }
    }
}

fn parse_whole_number(text: &str) -> Result<usize, String> {
    text.parse().map_err(|_| format!("{text:?} is not a whole number"))
}

/// Parses a run duration, given in seconds.
pub(super) fn parse_seconds(text: &str) -> Result<Duration, String> {
    let number: f64 = text.parse().map_err(|_| format!("{text:?} is not a number of seconds"))?;
    let length = Duration::try_from_secs_f64(number).unwrap_or_default();
    if (DURATION_MIN..=DURATION_MAX).contains(&length) {
        return Ok(length);
    }
    Err(format!("{text} is not between {} and {}", DURATION_MIN.as_secs_f64(), DURATION_MAX.as_secs()))
}

pub(super) fn parse_warm_up(text: &str) -> Result<Duration, String> {
    let length = parse_duration(text)?;
    if length <= WARM_UP_MAX { Ok(length) } else { Err(format!("{length:?} is above {WARM_UP_MAX:?}")) }
}

impl LoadArgs {
    /// Returns the configured TTL, or the workload's default.
    pub(super) fn ttl(&self, workload: &Workload) -> Duration {
        self.ttl.unwrap_or(match workload {
            Workload::Sessions { .. } => Duration::from_secs(10),
            Workload::Expiry { .. } => Duration::from_secs(1),
            _ => leasehold_client::TTL_DEFAULT,
        })
    }
}

impl<C: Args> BenchCommand<C> {
    /// Returns the workload and its flags, or `None` for `compare` and `hollow`.
    pub(super) fn workload(&self) -> Option<(Workload, &LoadArgs)> {
        Some(match self {
            Self::Uncontended(load) => (Workload::Uncontended, load),
            Self::Contended(args) => (Workload::Contended { locks: args.locks }, &args.load),
            Self::TryBusy(args) => (Workload::TryLockHeld { locks: args.locks }, &args.load),
            Self::Mixed(args) => (Workload::Mixed { locks: args.locks }, &args.load),
            Self::Expiry(args) => (Workload::Expiry { background_clients: args.background }, &args.load),
            Self::Sessions(args) => {
                let ttl = args.load.ttl.unwrap_or(Duration::from_secs(10));
                let renew_interval = args.renew_interval.unwrap_or(ttl / 3);
                (Workload::Sessions { sessions: args.sessions, renew_interval }, &args.load)
            }
            Self::Compare(_) | Self::Hollow(_) => return None,
        })
    }
}

/// Rejects invalid flag combinations that the argument parser cannot detect.
pub(super) fn validate_args(workload: &Workload, load: &LoadArgs, connections: usize) -> Result<(), Failure> {
    let ttl = load.ttl(workload);
    let problem = match workload {
        Workload::Sessions { renew_interval, .. } if renew_interval.is_zero() || *renew_interval >= ttl => Some(
            format!("--renew-interval: {renew_interval:?} must be greater than zero and less than --ttl ({ttl:?})"),
        ),
        Workload::Expiry { .. } if ttl > Duration::from_secs(20) => {
            Some(format!("--ttl: {ttl:?} exceeds 20s, the maximum for the expiry workload"))
        }
        Workload::Expiry { background_clients } if *background_clients > CLIENTS_MAX => {
            Some(format!("--background: {background_clients} is above {CLIENTS_MAX}"))
        }
        Workload::Sessions { .. } => None,
        _ => return validate_clients_per_connection(load.concurrency, connections),
    };
    problem.map_or(Ok(()), |problem| Err(Failure::usage(problem)))
}

/// Returns an error if a connection would have more than `CLIENTS_PER_CONNECTION_MAX` clients.
pub(super) fn validate_clients_per_connection(clients: usize, connections: usize) -> Result<(), Failure> {
    if clients.div_ceil(connections.max(1)) <= CLIENTS_PER_CONNECTION_MAX {
        return Ok(());
    }
    Err(Failure::usage(format!(
        "--concurrency: {clients} clients on {connections} connections exceeds the limit of \
         {CLIENTS_PER_CONNECTION_MAX} per connection"
    )))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::BenchCommand;

    #[derive(Debug, Parser)]
    struct TestCli {
        #[command(subcommand)]
        command: BenchCommand,
    }

    fn parse_command(line: &str) -> Result<BenchCommand, clap::Error> {
        let args = std::iter::once("bench").chain(line.split_whitespace());
        Ok(TestCli::try_parse_from(args)?.command)
    }

    fn error_message(line: &str) -> String {
        let command = match parse_command(line) {
            Ok(command) => command,
            Err(error) => return error.to_string(),
        };
        let (workload, load) = command.workload().unwrap();
        validate_args(&workload, load, load.connections).expect_err("should be rejected").message
    }

    #[test]
    fn invalid_flags_are_rejected_with_name_and_limit() {
        for (line, expected) in [
            ("uncontended --concurrency 0", "'--concurrency <N>': 0 is not between 1 and 100000"),
            ("uncontended --connections 2000", "'--connections <N>': 2000 is not between 1 and 1024"),
            ("uncontended --seconds 0", "'--seconds <S>': 0 is not between 0.1 and 43200"),
            ("uncontended --seconds many", "\"many\" is not a number of seconds"),
            ("uncontended --warm-up 2h", "'--warm-up <DUR>': 7200s is above 3600s"),
            ("contended --locks 1001", "'--locks <N>': 1001 is not between 1 and 1000"),
            (
                "uncontended --concurrency 9000 --connections 2",
                "--concurrency: 9000 clients on 2 connections exceeds the limit of 4096",
            ),
            ("uncontended --held 2000001", "'--held <N>': 2000001 is above 2000000"),
            (
                "sessions --ttl 3s --renew-interval 3s",
                "--renew-interval: 3s must be greater than zero and less than --ttl (3s)",
            ),
            ("expiry --ttl 1m", "--ttl: 60s exceeds 20s"),
        ] {
            let message = error_message(line);
            assert!(message.contains(expected), "{line}: {message}");
        }
    }

    #[test]
    fn default_renew_interval_is_one_third_of_ttl() {
        let command = parse_command("sessions --ttl 9s").unwrap();
        let (workload, load) = command.workload().unwrap();
        assert_eq!(workload, Workload::Sessions { sessions: 1_000, renew_interval: Duration::from_secs(3) });
        assert_eq!(load.ttl(&workload), Duration::from_secs(9));
    }
}
