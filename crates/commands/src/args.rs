//! The flags that the lock commands share.

use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use leasehold_client::{LockMode, LockSpec, SessionId, TTL_DEFAULT, Wait};
use leasehold_command_io::args::{parse_duration, parse_nonzero_duration};
use leasehold_platform::settings;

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

/// How signals reach a command that runs under a lock.
#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct SignalArgs {
    /// Forward SIGTERM to CMD's whole process group, not only to CMD; for a shell script with a trap, which runs only
    /// once the script's current command has ended
    #[arg(long)]
    pub(crate) signal_group: bool,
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
    /// Total number of permits in the semaphore; all of its clients must use the same value, unless a limit is stored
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
    pub(crate) queue: PriorityArgs,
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

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct PriorityArgs {
    /// Go ahead of the waiters with a lower priority, from -1000 to 1000; never displaces a holder
    #[arg(long, value_name = "N", default_value_t = 0, allow_negative_numbers = true)]
    pub(crate) priority: i32,
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::ClientCommand;

    #[derive(Parser)]
    struct Cli {
        #[command(subcommand)]
        subcommand: ClientCommand,
    }

    fn parse_acquire(flags: &[&str]) -> LockRequestArgs {
        let cli = Cli::try_parse_from(["leasehold", "acquire", "a"].iter().chain(flags)).unwrap();
        let ClientCommand::Acquire(args) = cli.subcommand else { panic!("acquire") };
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
        let ClientCommand::Lock(args) = cli.subcommand else { panic!("lock") };
        assert_eq!(args.names, ["a"]);
        assert_eq!(args.command, ["cmd", "--try", "-o", "json"]);
    }
}
