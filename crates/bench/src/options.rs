//! The command line of `leasehold bench`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use leasehold_cli::args::{ClientArgs, OutputArgs, duration};
use leasehold_cli::exit::Failure;

use super::compare::CompareArgs;
use super::drivers::hollow::HollowArgs;
use super::load::Workload;
use super::load::connection::Target;

/// Most callers of one run.
pub(super) const CALLERS_MAX: usize = 100_000;
/// Most connections of one run.
pub(super) const CONNECTIONS_MAX: usize = 1_024;
/// A node works on so many operations of one stream at once. More callers would only wait.
const CALLERS_PER_CONNECTION_MAX: usize = 4_096;
/// Most sessions of one run.
const SESSIONS_MAX: usize = 1_000_000;
/// Most locks that are held beside the load.
const HELD_MAX: usize = 2_000_000;
/// Most locks that the callers share.
const LOCKS_MAX: usize = 1_000;
/// Longest run.
const LENGTH_MAX: Duration = Duration::from_secs(12 * 60 * 60);
/// Longest warm-up. Together with the longest run it is shorter than the longest life of a session.
const WARM_UP_MAX: Duration = Duration::from_secs(60 * 60);
/// Shortest run.
const LENGTH_MIN: Duration = Duration::from_millis(100);

#[derive(Debug, Subcommand)]
pub enum BenchVerb {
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
    Compare(CompareArgs),
    /// Run a no-op server that responds to acquires and releases immediately, for `compare --peers grpc`
    #[command(hide = true)]
    Hollow(HollowArgs),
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
    #[arg(long, default_value_t = 64, value_name = "N", value_parser = at_most(CALLERS_MAX))]
    pub(super) callers: usize,
    /// Number of connections that the clients share (at most --callers)
    #[arg(long, default_value_t = 8, value_name = "N", value_parser = at_most(CONNECTIONS_MAX))]
    pub(super) connections: usize,
    /// Number of extra locks held throughout the run, each with its own lease (at most 2000000)
    #[arg(long, default_value_t = 0, value_name = "N", value_parser = at_most_or_none(HELD_MAX))]
    pub(super) held: usize,
    /// Expire all --held locks at once, this long after the first was acquired (default: they outlive the run)
    #[arg(long, value_parser = duration, value_name = "DUR", requires = "held")]
    pub(super) held_for: Option<Duration>,
    /// Use unary calls instead of streams
    #[arg(long)]
    pub(super) unary: bool,
    /// Length of the measurement, in seconds
    #[arg(long, default_value = "5", value_name = "S", value_parser = seconds)]
    pub(super) seconds: Duration,
    /// Warm-up time before the measurement
    #[arg(long, default_value = "1s", value_parser = warm_up, value_name = "DUR")]
    pub(super) warm_up: Duration,
    /// Lease or session TTL (default: 30s, but 10s for the sessions workload and 1s for expiry). In the contended
    /// workload, sessions always outlive the run
    #[arg(long, value_parser = duration, value_name = "DUR")]
    pub(super) ttl: Option<Duration>,
    /// Write an SVG plot of latencies and throughput over time to this file
    #[arg(long, value_name = "FILE")]
    pub(super) svg: Option<PathBuf>,
    #[command(flatten)]
    pub(super) output: OutputArgs,
}

#[derive(Debug, Clone, Args)]
pub struct LocksArgs {
    /// Number of locks that the clients share
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = at_most(LOCKS_MAX))]
    pub(super) locks: usize,
    #[command(flatten)]
    pub(super) load: LoadArgs,
}

#[derive(Debug, Clone, Args)]
pub struct SessionsArgs {
    /// Number of sessions to keep alive; --callers is ignored, and one message renews up to 500 sessions
    #[arg(long, default_value_t = 1_000, value_name = "N", value_parser = at_most(SESSIONS_MAX))]
    pub(super) sessions: usize,
    /// Interval between renewals of a session (default: a third of --ttl)
    #[arg(long, value_parser = duration, value_name = "DUR")]
    pub(super) every: Option<Duration>,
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

/// Parses a number from 1 up to `max`.
pub(super) fn at_most(max: usize) -> impl Fn(&str) -> Result<usize, String> + Clone {
    move |text| {
        let number = whole_number(text)?;
        if (1..=max).contains(&number) { Ok(number) } else { Err(format!("{number} is not between 1 and {max}")) }
    }
}

/// Parses a number from 0 up to `max`.
fn at_most_or_none(max: usize) -> impl Fn(&str) -> Result<usize, String> + Clone {
    move |text| {
        let number = whole_number(text)?;
        if number <= max { Ok(number) } else { Err(format!("{number} is above {max}")) }
    }
}

fn whole_number(text: &str) -> Result<usize, String> {
    text.parse().map_err(|_| format!("{text:?} is not a whole number"))
}

/// Parses a length in seconds.
pub(super) fn seconds(text: &str) -> Result<Duration, String> {
    let number: f64 = text.parse().map_err(|_| format!("{text:?} is not a number of seconds"))?;
    let length = Duration::try_from_secs_f64(number).unwrap_or_default();
    if (LENGTH_MIN..=LENGTH_MAX).contains(&length) {
        return Ok(length);
    }
    Err(format!("{text} is not between {} and {}", LENGTH_MIN.as_secs_f64(), LENGTH_MAX.as_secs()))
}

/// Parses the length of a warm-up.
pub(super) fn warm_up(text: &str) -> Result<Duration, String> {
    let length = duration(text)?;
    if length <= WARM_UP_MAX { Ok(length) } else { Err(format!("{length:?} is above {WARM_UP_MAX:?}")) }
}

impl LoadArgs {
    /// The ttl, or the workload's default.
    pub(super) fn ttl(&self, workload: &Workload) -> Duration {
        self.ttl.unwrap_or(match workload {
            Workload::Sessions { .. } => Duration::from_secs(10),
            Workload::Expiry { .. } => Duration::from_secs(1),
            _ => leasehold_client::TTL_DEFAULT,
        })
    }
}

impl BenchVerb {
    /// The workload of a single run, with its flags. None for `compare` and `hollow`.
    pub(super) fn workload(&self) -> Option<(Workload, &LoadArgs)> {
        Some(match self {
            Self::Uncontended(load) => (Workload::Uncontended, load),
            Self::Contended(args) => (Workload::Contended { locks: args.locks }, &args.load),
            Self::TryBusy(args) => (Workload::TryBusy { locks: args.locks }, &args.load),
            Self::Mixed(args) => (Workload::Mixed { locks: args.locks }, &args.load),
            Self::Expiry(args) => (Workload::Expiry { background: args.background }, &args.load),
            Self::Sessions(args) => {
                let ttl = args.load.ttl.unwrap_or(Duration::from_secs(10));
                let every = args.every.unwrap_or(ttl / 3);
                (Workload::Sessions { sessions: args.sessions, every }, &args.load)
            }
            Self::Compare(_) | Self::Hollow(_) => return None,
        })
    }
}

/// Refuses flags that do not go together. The parser cannot check that.
pub(super) fn check(workload: &Workload, load: &LoadArgs, connections: usize) -> Result<(), Failure> {
    let ttl = load.ttl(workload);
    let problem = match workload {
        Workload::Sessions { every, .. } if every.is_zero() || *every >= ttl => {
            Some(format!("--every: {every:?} must be greater than zero and less than --ttl ({ttl:?})"))
        }
        Workload::Expiry { .. } if ttl > Duration::from_secs(20) => {
            Some(format!("--ttl: {ttl:?} exceeds 20s, the maximum for the expiry workload"))
        }
        Workload::Expiry { background } if *background > CALLERS_MAX => {
            Some(format!("--background: {background} is above {CALLERS_MAX}"))
        }
        Workload::Sessions { .. } => None,
        _ => return check_spread(load.callers, connections),
    };
    problem.map_or(Ok(()), |problem| Err(Failure::usage(problem)))
}

/// Refuses more callers on a stream than a node works on at once.
pub(super) fn check_spread(callers: usize, connections: usize) -> Result<(), Failure> {
    if callers.div_ceil(connections.max(1)) <= CALLERS_PER_CONNECTION_MAX {
        return Ok(());
    }
    Err(Failure::usage(format!(
        "--callers: {callers} clients on {connections} connections exceeds the limit of \
         {CALLERS_PER_CONNECTION_MAX} per connection"
    )))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(subcommand)]
        verb: BenchVerb,
    }

    fn parsed(line: &str) -> Result<BenchVerb, clap::Error> {
        let words = std::iter::once("bench").chain(line.split_whitespace());
        Ok(Line::try_parse_from(words)?.verb)
    }

    fn refusal(line: &str) -> String {
        let verb = match parsed(line) {
            Ok(verb) => verb,
            Err(error) => return error.to_string(),
        };
        let (workload, load) = verb.workload().unwrap();
        check(&workload, load, load.connections).expect_err("is refused").message
    }

    #[test]
    fn what_cannot_be_is_refused_by_the_flags_name_and_limit() {
        for (line, said) in [
            ("uncontended --callers 0", "'--callers <N>': 0 is not between 1 and 100000"),
            ("uncontended --connections 2000", "'--connections <N>': 2000 is not between 1 and 1024"),
            ("uncontended --seconds 0", "'--seconds <S>': 0 is not between 0.1 and 43200"),
            ("uncontended --seconds many", "\"many\" is not a number of seconds"),
            ("uncontended --warm-up 2h", "'--warm-up <DUR>': 7200s is above 3600s"),
            ("contended --locks 1001", "'--locks <N>': 1001 is not between 1 and 1000"),
            (
                "uncontended --callers 9000 --connections 2",
                "--callers: 9000 clients on 2 connections exceeds the limit of 4096",
            ),
            ("uncontended --held 2000001", "'--held <N>': 2000001 is above 2000000"),
            ("sessions --ttl 3s --every 3s", "--every: 3s must be greater than zero and less than --ttl (3s)"),
            ("expiry --ttl 1m", "--ttl: 60s exceeds 20s"),
        ] {
            let told = refusal(line);
            assert!(told.contains(said), "{line}: {told}");
        }
    }

    #[test]
    fn sessions_are_renewed_three_times_in_their_time_to_live() {
        let verb = parsed("sessions --ttl 9s").unwrap();
        let (workload, load) = verb.workload().unwrap();
        assert_eq!(workload, Workload::Sessions { sessions: 1_000, every: Duration::from_secs(3) });
        assert_eq!(load.ttl(&workload), Duration::from_secs(9));
    }
}
