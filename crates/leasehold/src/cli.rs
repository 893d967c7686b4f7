//! The command line: its verbs, and the flags that several verbs on locks take.

use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Parser, Subcommand};
use leasehold_bench::BenchVerb;
use leasehold_cli::args::{duration, longer_than_nothing};
use leasehold_client::{SessionId, TTL_DEFAULT};
use leasehold_platform::settings;

use crate::dev::DevArgs;
use crate::reaper::{LaunchArgs, ReaperArgs};
use crate::serve::ServeArgs;
use crate::verbs::{
    AccessLocksArgs, AccessLsArgs, AcquireArgs, BUNDLE_HELP, BackupArgs, BundleArgs, CheckArgs, CompletionsArgs,
    ConvertArgs, DebugLogArgs, DemoArgs, ElectArgs, ForceReleaseArgs, GetArgs, GrantArgs, HistoryArgs, KeepAliveArgs,
    LimitsGetArgs, LimitsSetArgs, LockArgs, LsArgs, ManArgs, ObserveArgs, RaiseLevelArgs, ReleaseArgs, RemoveArgs,
    RenewArgs, RequireArgs, RevokeArgs, RotateArgs, SecretArgs, SessionArgs, SessionLsArgs, SessionOpenArgs,
    SetValueArgs, StatusArgs, TransferLeaderArgs, WatchArgs,
};

/// A Raft-replicated lock service: named locks, leases, fencing tokens.
#[derive(Debug, Parser)]
#[command(name = "leasehold", version, max_term_width = 100, arg_required_else_help = true)]
#[command(
    after_help = "Exit codes: 0 done, 64 usage, 65 refused or stale, 69 unavailable or fate unknown, 70 internal, \
                  75 not acquired, 76 lock lost.\n\n\
                  Quotes and blanks around the value of a variable are no part of it; one that is set to nothing is not set."
)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) verb: Verb,
}

/// The help that the author of CMD needs.
const COMMAND_HELP: &str = "\
CMD is told what it holds: LEASEHOLD_LOCK (names, a line each), LEASEHOLD_TOKEN (the fencing token, of one lock alone), \
LEASEHOLD_TOKENS (a line \"TOKEN NAME\" for each), LEASEHOLD_LEASE, and how to reach the cluster: LEASEHOLD_ENDPOINTS, \
LEASEHOLD_NAMESPACE, and the files of the secret and the access token if there are any. It has a process group of its own, which signals are passed on to, and systemd hears from it what it says by NOTIFY_SOCKET. When it has \
ended, or the lock is being lost, everything that came from it is ended, and named: TERM, then KILL, before the lease ends.\n\n\
Exit code: that of CMD (128 + signal; a signal that leasehold got, too, ends both); 75 not acquired; 76 lock lost; 126 or 127 if CMD cannot be run.";

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Run one node with temporary data on loopback
    Dev(DevArgs),
    /// Run one node, of a cluster or alone
    #[command(alias = "start")]
    Serve(ServeArgs),
    /// Watch a real cluster lose its leader and keep its lock
    Demo(DemoArgs),
    /// Look at the cluster itself, and change it
    #[command(subcommand)]
    Cluster(ClusterVerb),
    /// Show limits, and change them
    #[command(subcommand)]
    Limits(LimitsVerb),
    /// Say who may use the cluster, and what for
    #[command(subcommand)]
    Access(AccessVerb),
    /// Take a lock, or several at once; without --try or --wait, wait for it
    Acquire(AcquireArgs),
    /// Convert a held lock, shared to exclusive or back, without letting go
    Convert(ConvertArgs),
    /// Renew a lease or a session
    Renew(RenewArgs),
    /// Release locks by their fencing tokens
    #[command(alias = "unlock")]
    Release(ReleaseArgs),
    /// End a grant whatever its holder says
    ForceRelease(ForceReleaseArgs),
    /// Show who holds a lock, who waits for it, and how it was last lost
    Get(GetArgs),
    /// Show the recent holders of a lock, and the requests that gave up waiting for it
    History(HistoryArgs),
    /// List locks
    #[command(alias = "list")]
    Ls(LsArgs),
    /// Ask whether a token is the current one of a lock
    Check(CheckArgs),
    /// Replace the value that a grant shows to others
    SetValue(SetValueArgs),
    /// Print what happens to locks and sessions, one event a line
    Watch(WatchArgs),
    /// Run a command while holding a lock, or several
    #[command(after_help = COMMAND_HELP)]
    Lock(LockArgs),
    /// Run a command while leading: wait to be elected, run it, resign
    #[command(after_help = COMMAND_HELP)]
    Elect(ElectArgs),
    /// Print who leads an election, as it changes
    Observe(ObserveArgs),
    /// Sessions: one keep-alive for many locks
    #[command(subcommand)]
    Session(SessionVerb),
    /// Make the secret that encrypts a cluster, or print its public half
    Secret(SecretArgs),
    /// Measure a cluster under load, or beside other systems
    #[command(subcommand)]
    Bench(BenchVerb),
    /// Collect data for a bug report, or inspect the data of a stopped node
    #[command(subcommand)]
    Debug(DebugVerb),
    /// Print the completions of a shell
    Completions(CompletionsArgs),
    /// Print the manual, or write its pages into a folder
    Man(ManArgs),
    /// The same as `cluster status`
    #[command(hide = true)]
    Status(StatusArgs),
    /// The process between `lock` and its command
    #[command(hide = true)]
    Reaper(ReaperArgs),
    /// Starts a command for the reaper, which may get the terminal
    #[command(hide = true)]
    Launch(LaunchArgs),
}

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterVerb {
    /// Show the members, the leader and how far each has applied the log
    Status(StatusArgs),
    /// Raise the format level, once every member runs a build that supports it
    RaiseLevel(RaiseLevelArgs),
    /// Make another node the leader, for example before you stop the one that leads
    TransferLeader(TransferLeaderArgs),
    /// Print what founds the cluster anew if a majority is ever lost: limits and members, no locks
    Backup(BackupArgs),
    /// Remove a node for good; to replace a lost disk, just start the node again
    Remove(RemoveArgs),
}

#[derive(Debug, Subcommand)]
pub(crate) enum LimitsVerb {
    /// Show limits, and how much of them is used
    Get(LimitsGetArgs),
    /// Change limits; those that are not named stay as they are
    Set(LimitsSetArgs),
}

#[derive(Debug, Subcommand)]
pub(crate) enum AccessVerb {
    /// Let a program or a person in, and print the token that shows who it is
    Grant(GrantArgs),
    /// List who has a token or a configured password
    #[command(alias = "list")]
    Ls(AccessLsArgs),
    /// List the locks that a principal holds, for example before you revoke it
    Locks(AccessLocksArgs),
    /// End all tokens of a caller
    Revoke(RevokeArgs),
    /// Print another token for a caller; the one before works until --finish
    Rotate(RotateArgs),
    /// Refuse callers without a token, or serve them again
    Require(RequireArgs),
}

#[derive(Debug, Subcommand)]
pub(crate) enum SessionVerb {
    /// Open a session, and print its id; only `keep-alive` and `renew` keep it alive
    Open(SessionOpenArgs),
    /// Keep a session alive until it is lost or this process ends; with --once, renew it once
    KeepAlive(KeepAliveArgs),
    /// End a session, and every grant and wait under it
    Close(SessionArgs),
    /// List the open sessions
    Ls(SessionLsArgs),
    /// Show a session, with what it holds
    Get(SessionArgs),
}

#[derive(Debug, Subcommand)]
pub(crate) enum DebugVerb {
    /// Write one file for a bug report: versions, settings, status, metrics and logs, without secrets
    #[command(after_help = BUNDLE_HELP)]
    Bundle(Box<BundleArgs>),
    /// Print a stopped node's log: entries, outcomes, state hash
    Log(DebugLogArgs),
}

/// How long to wait for a lock.
#[derive(Debug, Clone, Args)]
pub(crate) struct WaitArgs {
    /// Do not wait: if it is held, say so and exit 75
    #[arg(long = "try", conflicts_with = "wait")]
    pub(crate) try_once: bool,
    /// Wait at most this long, then exit 75; 0s is --try
    #[arg(long, value_parser = duration, value_name = "DUR")]
    pub(crate) wait: Option<Duration>,
    /// Print no message if somebody else holds it; the exit code tells
    #[arg(short, long)]
    pub(crate) quiet: bool,
}

/// What others see of the holder.
#[derive(Debug, Clone, Args)]
pub(crate) struct SelfArgs {
    /// Name of the holder, as others see it (default: user@host:pid, or the session's owner)
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    pub(crate) owner: Option<String>,
    /// A text that others see with the holder
    #[arg(long, value_name = "TEXT")]
    pub(crate) metadata: Option<String>,
    /// A value that others see on the grant, and that `set-value` replaces
    #[arg(long)]
    pub(crate) value: Option<String>,
}

/// How a lock is acquired.
#[derive(Debug, Clone, Args)]
pub(crate) struct TakeArgs {
    #[command(flatten)]
    pub(crate) wait: WaitArgs,
    /// Share it with others that also ask with --shared (readers)
    #[arg(long, conflicts_with_all = ["permits", "limit"])]
    shared: bool,
    /// Take N of its --limit permits: a counting semaphore
    #[arg(long, requires = "limit", value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    permits: Option<u32>,
    /// How many permits the lock has; all who use it must name the same number
    #[arg(long, requires = "permits", value_name = "M", value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,
    /// Time to live between renewals (default: 30s)
    #[arg(long, value_parser = longer_than_nothing, value_name = "DUR", conflicts_with = "session")]
    ttl: Option<Duration>,
    /// Hold it under this session, as `session open` printed it
    #[arg(long, value_parser = session_id, value_name = "ID")]
    pub(crate) session: Option<SessionId>,
    /// Which part of the session asks; the search for deadlocks tells actors apart
    #[arg(long, requires = "session", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) actor: Option<String>,
    /// How long nobody gets the lock after this grant expired or was ended by force
    #[arg(long, value_parser = duration, value_name = "DUR")]
    pub(crate) lock_delay: Option<Duration>,
    #[command(flatten)]
    pub(crate) who: SelfArgs,
}

impl WaitArgs {
    pub(crate) fn wait(&self) -> leasehold_client::Wait {
        use leasehold_client::Wait;
        match (self.try_once, self.wait) {
            (true, _) | (false, Some(Duration::ZERO)) => Wait::Try,
            (false, Some(span)) => Wait::For(span),
            (false, None) => Wait::Forever,
        }
    }
}

impl TakeArgs {
    pub(crate) fn ttl(&self) -> Duration {
        self.ttl.unwrap_or(TTL_DEFAULT)
    }

    /// The locks with these names, all in the same mode.
    pub(crate) fn specs(&self, names: &[String]) -> Vec<leasehold_client::LockSpec> {
        use leasehold_client::{LockMode, LockSpec};
        let mode = match (self.shared, self.permits, self.limit) {
            (true, ..) => LockMode::Shared,
            (false, Some(permits), Some(limit)) => LockMode::Permits { permits, limit },
            (false, ..) => LockMode::Exclusive,
        };
        names.iter().map(|name| LockSpec { name: name.clone(), mode }).collect()
    }
}

pub(crate) fn session_id(text: &str) -> Result<SessionId, leasehold_client::Error> {
    settings::trimmed(text).parse()
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;
    use leasehold_client::{LockMode, TTL_DEFAULT};

    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    fn acquire(line: &[&str]) -> TakeArgs {
        let cli = Cli::try_parse_from(["leasehold", "acquire", "a"].iter().chain(line)).unwrap();
        let Verb::Acquire(args) = cli.verb else { panic!("acquire") };
        args.take
    }

    #[test]
    fn the_defaults_are_an_exclusive_lock_the_librarys_ttl_and_a_wait_without_end() {
        let take = acquire(&[]);
        assert_eq!(take.ttl(), TTL_DEFAULT);
        assert_eq!(take.wait.wait(), leasehold_client::Wait::Forever);
        assert_eq!(take.specs(&["a".into()])[0].mode, LockMode::Exclusive);
    }

    #[test]
    fn the_mode_is_that_of_all_names() {
        let specs = acquire(&["--permits", "2", "--limit", "5"]).specs(&["a".into(), "b".into()]);
        assert!(specs.iter().all(|spec| spec.mode == LockMode::Permits { permits: 2, limit: 5 }), "{specs:?}");
        assert_eq!(acquire(&["--shared"]).specs(&["a".into()])[0].mode, LockMode::Shared);
    }

    #[test]
    fn a_wait_of_nothing_is_a_try() {
        let none = acquire(&["--wait", "0s"]);
        assert_eq!(none.wait.wait(), leasehold_client::Wait::Try);
    }

    #[test]
    fn everything_after_the_dashes_belongs_to_the_command() {
        let cli = Cli::try_parse_from(["leasehold", "lock", "a", "--try", "--", "cmd", "--try", "-o", "json"]).unwrap();
        let Verb::Lock(args) = cli.verb else { panic!("lock") };
        assert_eq!(args.names, ["a"]);
        assert_eq!(args.command, ["cmd", "--try", "-o", "json"]);
    }
}
