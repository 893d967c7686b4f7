//! The subcommands that connect to a cluster. `leasehold/src/cli.rs` assigns each to a section of the help.

use clap::Subcommand;

use crate::cluster::{self, can_stop, health};
use crate::{
    access, acquire, backup, cancel, check, convert, elect, force_release, get, history, limits, lock, ls, observe,
    rate_limit, redis, release, remove, renew, secret, semaphore, session, set_value, shorten_grace_period, top, track,
    tracked, transfer_leader, watch,
};

/// Help text that describes the environment, signals and exit code of the child command.
const CHILD_COMMAND_HELP: &str = "CMD gets these environment variables: LEASEHOLD_LOCK (lock names, one per line), \
 LEASEHOLD_TOKEN (the fencing token, if there is only one lock), LEASEHOLD_TOKENS (one \"TOKEN NAME\" line per lock), \
 LEASEHOLD_SLOT (with --permits 1 and only one lock: the number of the permit, from 0), LEASEHOLD_SLOTS (with \
 up to 256 --permits: one \"SLOTS NAME\" line per lock, such as \"0,1 gpus\"), \
 LEASEHOLD_ENCLOSING_TOKENS (lets a nested call detect a deadlock), \
 LEASEHOLD_LEASE, LEASEHOLD_ENDPOINTS, LEASEHOLD_NAMESPACE, and the paths of the secret and access token files, if \
 any. CMD runs in its own process group. SIGTERM is forwarded to CMD alone, and other signals to that group. A \
 stop that was sent to every process, as by systemd, is not forwarded. After a stop has ended CMD, its remaining \
 processes get SIGTERM, and keep the lock until they exit. CMD's NOTIFY_SOCKET messages are relayed to systemd. When \
 CMD exits by itself or the lock is about to be lost, every process CMD started gets SIGTERM, then \
 SIGKILL, before the lease expires; leasehold reports which processes it stopped.\n\nExit code: that of CMD, or 128 + \
 N if signal N killed it; 75 not acquired; 76 lock lost; 126 or 127 if CMD cannot be run. If CMD is killed by a signal \
 that leasehold also received, leasehold terminates with the same signal.";

// A doc comment would replace the description of `leasehold` itself.
#[derive(Debug, Subcommand)]
pub enum ClientCommand {
    /// Check the health of the cluster, change its members, or back it up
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
    /// Remove an owner's waiters from a lock's queue; a holder is never affected
    Cancel(cancel::CancelArgs),
    /// Change the limit of a semaphore while it is in use
    #[command(subcommand)]
    Semaphore(semaphore::SemaphoreCommand),
    /// Show a lock's holders, its queue and its previous holder
    Get(get::GetArgs),
    /// Show the recent holders of a lock, and the requests that gave up waiting for it
    History(history::HistoryArgs),
    /// List locks
    #[command(alias = "list")]
    Ls(ls::LsArgs),
    /// Show the cluster's health, why locks are slow, and the busiest locks and clients
    #[command(after_help = top::HELP)]
    Top(top::TopArgs),
    /// Keep a durable history of a lock or prefix, and alert if it is overdue or stuck
    #[command(after_help = track::HELP)]
    Track(track::TrackArgs),
    /// Stop tracking a lock or prefix, and delete its durable history
    Untrack(track::PatternArgs),
    /// Show each tracked lock's last run, and whether it failed, is overdue or is stuck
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
    /// Alias for `cluster status`
    #[command(hide = true)]
    Status(cluster::StatusArgs),
}

#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Form a cluster from empty nodes: restore a lost one with --from, or start one that has never served
    #[command(after_help = cluster::init::HELP)]
    Init(cluster::init::InitArgs),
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
    /// Let a restored cluster grant locks sooner, if no client can still act on a lock of the lost cluster by then
    ShortenGracePeriod(shorten_grace_period::ShortenGracePeriodArgs),
    /// Remove a node permanently; not needed after a disk failure: just restart the node on a new disk
    Remove(remove::RemoveArgs),
}

#[derive(Debug, Subcommand)]
pub enum LimitsCommand {
    /// Show limits and current usage
    Get(limits::LimitsGetArgs),
    /// Change the given limits; all others keep their values
    Set(limits::LimitsSetArgs),
}

#[derive(Debug, Subcommand)]
pub enum AccessCommand {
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
pub enum SessionCommand {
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
