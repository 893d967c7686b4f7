//! The CLI definition: the subcommands, and the flags shared by the lock commands.

use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Parser, Subcommand};
use leasehold_bench::BenchCommand;
use leasehold_cli::args::{parse_duration, parse_nonzero_duration};
use leasehold_client::{LockMode, LockSpec, SessionId, TTL_DEFAULT, Wait};
use leasehold_platform::settings;

use crate::chaos;
use crate::commands::cluster::{self, can_stop, health};
use crate::commands::{
    access, acquire, backup, bundle, check, convert, debug, demo, elect, force_release, get, history, limits, lock, ls,
    manual, observe, rate_limit, redis, release, remove, renew, secret, session, set_value, top, track, tracked,
    transfer_leader, watch,
};
use crate::dev::DevArgs;
use crate::reaper::{LaunchArgs, ReaperArgs};
use crate::serve::ServeArgs;

/// A Raft-replicated lock service: named locks, leases, fencing tokens.
#[derive(Debug, Parser)]
#[command(version = concat!(
    env!("CARGO_PKG_VERSION"), " (commit ", env!("SOURCE_COMMIT"), ", build ", env!("SOURCE_HASH"), ")"
))]
#[command(name = "leasehold", max_term_width = 100, arg_required_else_help = true)]
#[command(
    after_help = "Exit codes: 0 success, 64 usage error, 65 rejected or stale, 69 unavailable or outcome unknown, \
     70 internal error, 75 not acquired, 76 lock lost.\n\nQuotes and spaces around an environment variable's \
     value are ignored; an empty variable counts as unset."
)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) subcommand: CliCommand,
}

/// Help text that describes the environment, signals and exit code of the child command.
const CHILD_COMMAND_HELP: &str = "CMD gets these environment variables: LEASEHOLD_LOCK (lock names, one per line), \
 LEASEHOLD_TOKEN (the fencing token, if there is only one lock), LEASEHOLD_TOKENS (one \"TOKEN NAME\" line per lock), \
 LEASEHOLD_SLOT (with --permits 1 and only one lock: the number of the permit, from 0), LEASEHOLD_SLOTS (with \
 --permits 1: one \"SLOT NAME\" line per lock), LEASEHOLD_ENCLOSING_TOKENS (lets a nested call detect a deadlock), \
 LEASEHOLD_LEASE, LEASEHOLD_ENDPOINTS, LEASEHOLD_NAMESPACE, and the paths of the secret and access token files, if \
 any. CMD runs in its own process group. Signals are forwarded to that group, and CMD's NOTIFY_SOCKET messages are \
 relayed to systemd. When CMD exits or the lock is about to be lost, every process CMD started gets SIGTERM, then \
 SIGKILL, before the lease expires; leasehold reports which processes it stopped.\n\nExit code: that of CMD, or 128 + \
 N if signal N killed it; 75 not acquired; 76 lock lost; 126 or 127 if CMD cannot be run. If CMD is killed by a signal \
 that leasehold also received, leasehold terminates with the same signal.";

#[derive(Debug, Subcommand)]
pub(crate) enum CliCommand {
    /// Run a development node or cluster on loopback, with temporary data
    Dev(DevArgs),
    /// Run a node, standalone or as part of a cluster
    #[command(alias = "start")]
    Serve(ServeArgs),
    /// Start a local cluster and show that a lock survives a leader failure
    Demo(demo::DemoArgs),
    /// Run copies of your program on a local cluster, and inject faults while they hold locks
    #[command(after_help = chaos::help())]
    Chaos(chaos::ChaosArgs),
    /// Inspect and manage the cluster
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Show and change limits
    #[command(subcommand)]
    Limits(LimitsCommand),
    /// Limit how fast a principal can acquire locks
    #[command(subcommand)]
    RateLimit(rate_limit::RateLimitCommand),
    /// Manage access tokens and roles
    #[command(subcommand)]
    Access(AccessCommand),
    /// Map Redis databases to namespaces, and move locks from or to a Redis
    #[command(subcommand)]
    Redis(redis::RedisCommand),
    /// Acquire one or more locks; waits indefinitely unless --try or --wait is set
    Acquire(acquire::AcquireArgs),
    /// Upgrade or downgrade a held lock without releasing it
    Convert(convert::ConvertArgs),
    /// Renew a lease or a session
    Renew(renew::RenewArgs),
    /// Release locks by their fencing tokens
    #[command(alias = "unlock")]
    Release(release::ReleaseArgs),
    /// Forcibly release a lock that another client holds
    ForceRelease(force_release::ForceReleaseArgs),
    /// Show a lock's holders, its queue and its previous holder
    Get(get::GetArgs),
    /// Show the recent holders of a lock, and the requests that gave up waiting for it
    History(history::HistoryArgs),
    /// List locks
    #[command(alias = "list")]
    Ls(ls::LsArgs),
    /// Show the most contended locks, and the busiest locks, namespaces and principals
    #[command(after_help = top::HELP)]
    Top(top::TopArgs),
    /// Keep a durable history of a lock or prefix, and report it if it is overdue or held too long
    #[command(after_help = track::HELP)]
    Track(track::TrackArgs),
    /// Stop tracking a lock or prefix, and delete its durable history
    Untrack(track::PatternArgs),
    /// Show when each tracked lock was last granted, and whether it failed, is overdue or is held too long
    #[command(after_help = tracked::HELP)]
    Tracked(tracked::TrackedArgs),
    /// Check whether a fencing token is still current
    Check(check::CheckArgs),
    /// Update the value published with a held lock
    SetValue(set_value::SetValueArgs),
    /// Stream lock and session events, one per line
    Watch(watch::WatchArgs),
    /// Run a command while holding one or more locks
    #[command(after_help = CHILD_COMMAND_HELP)]
    Lock(lock::LockArgs),
    /// Wait to be elected leader, run a command, then resign
    #[command(after_help = CHILD_COMMAND_HELP)]
    Elect(elect::ElectArgs),
    /// Print an election's current leader and every change of leader
    Observe(observe::ObserveArgs),
    /// Manage sessions: keep many locks alive with a single lease
    #[command(subcommand)]
    Session(SessionCommand),
    /// Generate a cluster secret for TLS, or print its CA certificate
    Secret(secret::SecretArgs),
    /// Benchmark a cluster, or compare it with other systems
    #[command(subcommand)]
    Bench(BenchCommand),
    /// Collect data for a bug report, or inspect the data of a stopped node
    #[command(subcommand)]
    Debug(DebugCommand),
    /// Print a shell completion script
    Completions(manual::CompletionsArgs),
    /// Print the man pages, or write them to a directory
    Man(manual::ManArgs),
    /// Alias for `cluster status`
    #[command(hide = true)]
    Status(cluster::StatusArgs),
    /// Internal: supervise the command that `lock` runs
    #[command(hide = true)]
    Reaper(ReaperArgs),
    /// Internal: start a command for the reaper, in the terminal foreground if needed
    #[command(hide = true)]
    Launch(LaunchArgs),
}

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Show the members, the leader and each member's applied index
    Status(cluster::StatusArgs),
    /// Check that all nodes are up and have caught up; the exit code is the result
    #[command(after_help = health::HELP)]
    Health(health::HealthArgs),
    /// Check that a node can stop without a loss of quorum; the exit code is the result
    #[command(after_help = can_stop::HELP)]
    CanStop(can_stop::CanStopArgs),
    /// Raise the format level, once every member runs a build that supports it
    RaiseLevel(cluster::RaiseLevelArgs),
    /// Transfer leadership to another node, for example before stopping the leader
    TransferLeader(transfer_leader::TransferLeaderArgs),
    /// Print a backup of the limits, settings and members (not the locks), for recovery from a permanent loss of quorum
    Backup(backup::BackupArgs),
    /// Remove a node permanently; not needed after a disk failure: just restart the node on a new disk
    Remove(remove::RemoveArgs),
}

#[derive(Debug, Subcommand)]
pub(crate) enum LimitsCommand {
    /// Show limits and current usage
    Get(limits::LimitsGetArgs),
    /// Change the given limits; all others keep their values
    Set(limits::LimitsSetArgs),
}

#[derive(Debug, Subcommand)]
pub(crate) enum AccessCommand {
    /// Create or register an access token, and print it or the settings of its clients
    Grant(access::GrantArgs),
    /// List the principals that have a token or a configured password
    #[command(alias = "list")]
    Ls(access::AccessLsArgs),
    /// List the locks that a principal holds, for example before you revoke it
    Locks(access::AccessLocksArgs),
    /// Revoke all tokens of a principal
    Revoke(access::RevokeArgs),
    /// Issue a new token for a principal; the previous one stays valid until --finish
    Rotate(access::RotateArgs),
    /// Require an access token, or allow anonymous clients again
    Require(access::RequireArgs),
}

#[derive(Debug, Subcommand)]
pub(crate) enum SessionCommand {
    /// Open a session and print its id; it expires unless renewed with `keep-alive` or `renew`
    Open(session::SessionOpenArgs),
    /// Keep a session alive until it is lost or this process exits; with --once, renew it once
    KeepAlive(session::KeepAliveArgs),
    /// Close a session, releasing its locks and cancelling its queued requests
    Close(session::SessionArgs),
    /// List open sessions
    Ls(session::SessionLsArgs),
    /// Show a session and its locks
    Get(session::SessionArgs),
}

#[derive(Debug, Subcommand)]
pub(crate) enum DebugCommand {
    /// Create a support bundle with versions, settings, status, metrics and logs, but no secrets
    #[command(after_help = bundle::HELP)]
    Bundle(Box<bundle::BundleArgs>),
    /// Print a stopped node's log: entries, outcomes, state hash
    Log(debug::DebugLogArgs),
}

/// How long to wait for a lock.
#[derive(Debug, Clone, Args)]
pub(crate) struct WaitArgs {
    /// Do not wait: fail with exit code 75 if the lock is held
    #[arg(long = "try", conflicts_with = "wait")]
    pub(crate) try_once: bool,
    /// Wait at most this long, then exit 75; 0s is the same as --try
    #[arg(long, value_parser = parse_duration, value_name = "DUR")]
    pub(crate) wait: Option<Duration>,
    /// Do not print a message if the lock is held by another client; check the exit code instead
    #[arg(short, long)]
    pub(crate) quiet: bool,
}

/// What others see of the holder.
#[derive(Debug, Clone, Args)]
pub(crate) struct HolderArgs {
    /// Holder name shown to other clients (default: user@host:pid, or the session's owner)
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    pub(crate) owner: Option<String>,
    /// Free-form text shown next to the holder name
    #[arg(long, value_name = "TEXT")]
    pub(crate) metadata: Option<String>,
    /// Value to publish with the grant; update it with `set-value`
    #[arg(long)]
    pub(crate) value: Option<String>,
}

/// How a lock is acquired.
#[derive(Debug, Clone, Args)]
pub(crate) struct LockRequestArgs {
    #[command(flatten)]
    pub(crate) wait: WaitArgs,
    /// Acquire in shared mode, alongside other --shared holders (readers)
    #[arg(long, conflicts_with_all = ["permits", "limit"])]
    shared: bool,
    /// Acquire N of the --limit permits of a semaphore
    #[arg(long, requires = "limit", value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    permits: Option<u32>,
    /// Total number of permits in the semaphore; all of its clients must use the same value
    #[arg(long, requires = "permits", value_name = "M", value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,
    /// Lease TTL: the lock expires unless renewed within this time (default: 30s)
    #[arg(long, value_parser = parse_nonzero_duration, value_name = "DUR", conflicts_with = "session")]
    ttl: Option<Duration>,
    /// Attach the lock to this session (an id from `session open`)
    #[arg(long, value_parser = parse_session_id, value_name = "ID")]
    pub(crate) session: Option<SessionId>,
    /// Thread or task that makes the request, for deadlock detection
    #[arg(long, requires = "session", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) actor: Option<String>,
    /// How long the lock stays unavailable after it expires or is force-released
    #[arg(long, value_parser = parse_duration, value_name = "DUR")]
    pub(crate) lock_delay: Option<Duration>,
    /// Keep the lock unavailable for this long after the grant, even if it is released or expires sooner; keeps a job
    /// scheduled on several hosts from running twice
    #[arg(long, value_parser = parse_duration, value_name = "DUR")]
    pub(crate) min_hold: Option<Duration>,
    #[command(flatten)]
    pub(crate) holder: HolderArgs,
}

impl WaitArgs {
    pub(crate) fn wait(&self) -> Wait {
        match (self.try_once, self.wait) {
            (true, _) | (false, Some(Duration::ZERO)) => Wait::Try,
            (false, Some(timeout)) => Wait::For(timeout),
            (false, None) => Wait::Forever,
        }
    }
}

impl LockRequestArgs {
    pub(crate) fn ttl(&self) -> Duration {
        self.ttl.unwrap_or(TTL_DEFAULT)
    }

    /// Returns a `LockSpec` for each name, all in the mode selected by the flags.
    pub(crate) fn lock_specs(&self, names: &[String]) -> Vec<LockSpec> {
        let mode = match (self.shared, self.permits, self.limit) {
            (true, ..) => LockMode::Shared,
            (false, Some(permits), Some(limit)) => LockMode::Permits { permits, limit },
            (false, ..) => LockMode::Exclusive,
        };
        names.iter().map(|name| LockSpec { name: name.clone(), mode }).collect()
    }
}

pub(crate) fn parse_session_id(text: &str) -> Result<SessionId, leasehold_client::Error> {
    settings::trim_whitespace(text).parse()
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn cli_definition_is_consistent() {
        Cli::command().debug_assert();
    }

    fn parse_acquire(flags: &[&str]) -> LockRequestArgs {
        let cli = Cli::try_parse_from(["leasehold", "acquire", "a"].iter().chain(flags)).unwrap();
        let CliCommand::Acquire(args) = cli.subcommand else { panic!("acquire") };
        args.request
    }

    #[test]
    fn acquire_defaults_to_exclusive_mode_default_ttl_and_unlimited_wait() {
        let request = parse_acquire(&[]);
        assert_eq!(request.ttl(), TTL_DEFAULT);
        assert_eq!(request.wait.wait(), leasehold_client::Wait::Forever);
        assert_eq!(request.lock_specs(&["a".into()])[0].mode, LockMode::Exclusive);
    }

    #[test]
    fn mode_flags_apply_to_all_lock_names() {
        let specs = parse_acquire(&["--permits", "2", "--limit", "5"]).lock_specs(&["a".into(), "b".into()]);
        assert!(specs.iter().all(|spec| spec.mode == LockMode::Permits { permits: 2, limit: 5 }), "{specs:?}");
        assert_eq!(parse_acquire(&["--shared"]).lock_specs(&["a".into()])[0].mode, LockMode::Shared);
    }

    #[test]
    fn zero_wait_is_equivalent_to_try() {
        let request = parse_acquire(&["--wait", "0s"]);
        assert_eq!(request.wait.wait(), leasehold_client::Wait::Try);
    }

    #[test]
    fn arguments_after_double_dash_go_to_child_command() {
        let cli = Cli::try_parse_from(["leasehold", "lock", "a", "--try", "--", "cmd", "--try", "-o", "json"]).unwrap();
        let CliCommand::Lock(args) = cli.subcommand else { panic!("lock") };
        assert_eq!(args.names, ["a"]);
        assert_eq!(args.command, ["cmd", "--try", "-o", "json"]);
    }
}
