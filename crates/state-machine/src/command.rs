//! The commands stored in log entries.

mod acquire;
mod hold;
mod update_grant;

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub use self::acquire::*;
pub use self::hold::*;
pub use self::update_grant::*;
use crate::codec::tail::{Tail as _, tail};
use crate::{
    AccessEntry, Attempt, ChangeAccess, ChangeSetting, ClusterId, FencingToken, LEVEL_ACCESS, LEVEL_ACCESS_VERSIONS,
    LEVEL_CANCELLED_WAITS, LEVEL_CHANGE_LIMITS, LEVEL_GRANT_UPDATES, LEVEL_HOLDS, LEVEL_LOCK_CALLS,
    LEVEL_PATTERN_STATES, LEVEL_RAISE_COUNTERS, LEVEL_RAISE_TOKENS, LEVEL_REDIS_MOVES, LEVEL_RENEWAL_COUNTS,
    LEVEL_RESEND_TRACKING, LEVEL_RESTORE, LEVEL_SETTINGS, LEVEL_SHORTEN_GRACE_PERIOD, LeaderStamp, LeaseId, Limit,
    Limits, LogTime, PatternState, RedisMove, RedisSender, RequestId, SetRedisMove, Setting, text,
};

/// The payload of a normal log entry: a timestamp and a list of commands.
///
/// The node that receives a call encodes its command once. Those bytes are forwarded to the leader and appended to the
/// log, and each node decodes them once (see [`crate::codec`]).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    /// The log time according to the leader's clock.
    pub time: LogTime,
    /// The leader that set `time`. If a different leader appends the entry, `time` is ignored and log time does not
    /// advance.
    pub stamped_by: LeaderStamp,
    /// The commands, in apply order. An entry without commands only advances log time.
    pub commands: Vec<Command>,
}

/// A replicated command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    /// The encoded [`crate::Principal`] that sent the command, or `None` for an anonymous client or the node itself.
    pub principal: Option<String>,
    /// The log time after which `apply` rejects the command. `None` for commands that a node issues itself.
    pub not_after: Option<LogTime>,
    pub operation: Operation,
    #[serde(default, with = "crate::codec::tail::text_only", skip_serializing_if = "crate::codec::tail::is_default")]
    pub redis_sender: Option<RedisSender>,
}

impl Command {
    /// Returns a command without a sender or a deadline, as a node issues for itself.
    #[must_use]
    pub fn new(operation: Operation) -> Self {
        Self { principal: None, not_after: None, operation, redis_sender: None }
    }

    /// Like [`Operation::required_level`], but includes the fields of the command itself.
    #[must_use]
    pub fn required_level(&self) -> u32 {
        self.operation.fixed_fields_level().max(self.tail_level())
    }
}

tail!(Command { ..operation, 64 => redis_sender since LEVEL_REDIS_MOVES, });
tail!(Operation:
    Operation::Acquire(acquire) => acquire,
    Operation::Hold(hold) => hold,
    Operation::Release(release) => release,
    Operation::EndHold(end) => end,
    Operation::Restore(restore) => restore
);

/// The action that a command performs. RULES.md specifies the rules that `apply` enforces.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// Bootstraps the cluster. Must precede all other commands; only the first bootstrap takes effect.
    #[serde(rename = "Found")]
    Bootstrap(BootstrapCluster),
    /// Acquires locks, either immediately or after waiting.
    Acquire(Acquire),
    /// Cancels the wait or the grant of an acquire.
    CancelAcquire(CancelAcquire),
    /// Releases locks by fencing token.
    Release(Release),
    /// Renews leases.
    Renew(Renew),
    /// Closes a lease, ending all its grants and waits.
    CloseLease(CloseLease),
    /// Does nothing except advance log time to the entry's timestamp.
    Tick,
    /// Never occurs. It keeps the numbers of the following variants, which are their positions.
    Unassigned(Unassigned),
    /// Raises the format level.
    SetLevel(SetLevel),
    /// Opens a session, which is a lease with a client-chosen id.
    OpenSession(OpenSession),
    /// Replaces the value of a grant.
    SetValue(SetValue),
    /// Ends a grant without its holder's consent.
    ForceRelease(ForceRelease),
    /// Undoes an acquire whose call was aborted. Issued by nodes, not by clients.
    AbandonAcquire(AbandonAcquire),
    /// Changes individual limits of one namespace or of the cluster.
    ChangeLimits(ChangeLimits),
    /// Like [`Self::Renew`], but an exact renewal, which may shorten the lease, applies only if the lease has not been
    /// renewed since the node read it.
    #[serde(rename = "RenewSeen")]
    ConditionalRenew(ConditionalRenew),
    /// Bootstraps a cluster that replaces a lost one. As with [`Self::Bootstrap`], only the first bootstrap takes
    /// effect.
    #[serde(rename = "Refound")]
    Restore(RestoreCluster),
    /// Ends the grace period started by [`Self::Restore`].
    #[serde(rename = "Open")]
    EndGracePeriod,
    /// Changes the access control configuration, whatever its version. From [`LEVEL_ACCESS_VERSIONS`] on, nodes use this
    /// only for what cannot undo a later change: the bootstrap, and the registration of a password.
    ChangeAccess(ChangeAccess),
    /// Acquires the locks of a hold, or renews their lease if they are already held. A hold is an acquire that the
    /// client keeps alive by repeating the same request.
    Hold(Hold),
    /// Releases the locks of a hold, or cancels its wait.
    EndHold(EndHold),
    /// Raises the token and lease counters. A new leader makes this the first command of its first entry.
    RaiseCounters(RaiseCounters),
    /// Shortens the grace period.
    #[serde(rename = "ShortenQuiet")]
    ShortenGracePeriod(ShortenGracePeriod),
    /// Changes or releases a grant, if its token is current and its value has the expected version.
    UpdateGrant(Box<UpdateGrant>),
    /// Hides a latch that [`Self::UpdateGrant`] stored.
    DeleteLatch(DeleteLatch),
    /// Adds or removes a replicated setting.
    ChangeSetting(ChangeSetting),
    /// Sets the wall-clock time of this entry, for the history of tracked locks. Issued by the leader.
    SetWallClock { unix_ms: u64 },
    /// Replaces the record of a move from or to a Redis, unless it has changed since it was read.
    SetRedisMove(Box<SetRedisMove>),
    /// Raises the token counter alone, to at most [`crate::RAISED_COUNTER_MAX`]. The leader makes this the first
    /// command of an entry. Unlike [`Self::RaiseCounters`], it keeps the records of released leases, which are retained
    /// by their distance from the lease counter.
    RaiseTokens { minimum: u64 },
    /// Like [`Self::ChangeAccess`], but takes effect only if `version` is the current
    /// [`crate::StateMachine::access_version`] (M135).
    ConditionalChangeAccess { change: ChangeAccess, version: u64 },
    /// Gives up the holds of `Lock` calls that have broken off, unless they are repeated soon (M138). Issued by nodes,
    /// not by clients. At most [`crate::ABANDONED_HOLDS_MAX`].
    AbandonHolds(Vec<AbandonedHold>),
    /// Ends waits for good, and never a grant (M150).
    CancelWaits(CancelWaits),
}

impl Operation {
    /// Returns the lowest format level at which the operation may be proposed. Below that level, `apply` rejects it.
    #[must_use]
    pub fn required_level(&self) -> u32 {
        self.fixed_fields_level().max(self.tail_level())
    }

    fn fixed_fields_level(&self) -> u32 {
        match self {
            Self::Bootstrap(_)
            | Self::CancelAcquire(_)
            | Self::CloseLease(_)
            | Self::Tick
            | Self::Unassigned(_)
            | Self::SetLevel(_) => 1,
            Self::Acquire(acquire) => acquire.required_level(),
            Self::Release(release) if release.locks.len() == 1 && !release.all_or_nothing => 1,
            Self::Renew(renew) => {
                let plain = !renew.all_or_nothing && renew.leases.iter().all(|lease| lease.exact_for_token.is_none());
                if plain { 1 } else { 2 }
            }
            Self::Release(_) | Self::OpenSession(_) | Self::SetValue(_) | Self::ForceRelease(_) => 2,
            Self::AbandonAcquire(_) => LEVEL_RESEND_TRACKING,
            Self::ChangeLimits(_) => LEVEL_CHANGE_LIMITS,
            Self::ConditionalRenew(_) => LEVEL_RENEWAL_COUNTS,
            Self::Restore(restore) => restore.required_level(),
            Self::EndGracePeriod => LEVEL_RESTORE,
            Self::ChangeAccess(_) => LEVEL_ACCESS,
            Self::Hold(_) | Self::EndHold(_) => LEVEL_HOLDS,
            Self::RaiseCounters(_) => LEVEL_RAISE_COUNTERS,
            Self::ShortenGracePeriod(_) => LEVEL_SHORTEN_GRACE_PERIOD,
            Self::UpdateGrant(_) | Self::DeleteLatch(_) => LEVEL_GRANT_UPDATES,
            Self::ChangeSetting(ChangeSetting::Set(setting) | ChangeSetting::Remove(setting)) => {
                setting.required_level()
            }
            Self::SetWallClock { .. } => LEVEL_SETTINGS,
            Self::SetRedisMove(change) => change.record.required_level(),
            Self::RaiseTokens { .. } => LEVEL_RAISE_TOKENS,
            Self::ConditionalChangeAccess { .. } => LEVEL_ACCESS_VERSIONS,
            Self::AbandonHolds(_) => LEVEL_LOCK_CALLS,
            Self::CancelWaits(_) => LEVEL_CANCELLED_WAITS,
        }
    }
}

/// See [`Operation::Bootstrap`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BootstrapCluster {
    pub cluster: ClusterId,
    /// The initial value of the fencing token and lease id counters: the Unix time in seconds, including the fractional
    /// part, multiplied by 2^20.
    pub counter_start: u64,
    /// The default limits of every namespace.
    pub limits: Limits,
    /// The initial format level: the highest that all initial members support.
    pub level: u32,
}

/// See [`Operation::Restore`]. The restore is a single command so that a leader crash cannot leave it half applied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreCluster {
    /// The parameters shared with a regular bootstrap.
    #[serde(rename = "found")]
    pub bootstrap: BootstrapCluster,
    /// Limit overrides by namespace.
    #[serde(rename = "own_limits")]
    pub limit_overrides: BTreeMap<String, BTreeMap<Limit, u64>>,
    /// The grace period, in ms of log time. Nothing is granted during it, because clients of the lost cluster may still
    /// be using their locks.
    #[serde(rename = "quiet_ms")]
    pub grace_period_ms: u64,
    /// The lost clusters that this cluster replaces, as far as they are known.
    #[serde(rename = "replaced")]
    pub replaced_clusters: Vec<ReplacedCluster>,
    /// The registered principals.
    #[serde(rename = "access")]
    pub access_entries: Vec<AccessEntry>,
    /// Whether clients must present an access token.
    #[serde(rename = "access_required")]
    pub token_required: bool,
    #[serde(default, with = "crate::codec::tail::text_only", skip_serializing_if = "crate::codec::tail::is_default")]
    pub settings: Vec<Setting>,
    #[serde(default, with = "crate::codec::tail::text_only", skip_serializing_if = "crate::codec::tail::is_default")]
    pub pattern_states: Vec<PatternState>,
    #[serde(default, with = "crate::codec::tail::text_only", skip_serializing_if = "crate::codec::tail::is_default")]
    pub redis_moves: Vec<RedisMove>,
}

impl RestoreCluster {
    pub(crate) fn required_level(&self) -> u32 {
        let settings = self.settings.iter().map(Setting::required_level);
        self.redis_moves
            .iter()
            .map(RedisMove::required_level)
            .chain(settings)
            .fold(LEVEL_RESTORE.max(self.tail_level()), u32::max)
    }
}

tail!(RestoreCluster {
    1 => settings since LEVEL_SETTINGS,
    2 => pattern_states since LEVEL_PATTERN_STATES,
    3 => redis_moves since LEVEL_REDIS_MOVES,
});

/// A lost cluster that was replaced by a restore. If its nodes come back, they must not serve requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplacedCluster {
    pub cluster: ClusterId,
    /// The peer addresses of its nodes.
    pub addresses: Vec<String>,
}

/// See [`Operation::CancelAcquire`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CancelAcquire {
    pub request: RequestId,
    /// The attempt to cancel, along with all earlier ones. The cancel has no effect once a later attempt has been
    /// applied.
    pub attempt: Attempt,
    /// Whether to keep a grant whose dedicated lease has been renewed. A renewal shows that the holder has learned of
    /// the grant through another response and relies on it.
    pub unless_renewed: bool,
}

/// See [`Operation::CancelWaits`]. The node looks up the requests of an owner, so a delayed copy of the command cannot
/// cancel a later request of that owner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CancelWaits {
    pub namespace: String,
    pub name: String,
    /// 1 to [`crate::CANCELLED_WAITS_MAX`] requests. Those that are not in the queue of the lock are skipped.
    pub requests: Vec<RequestId>,
}

/// See [`Operation::AbandonAcquire`]. A node submits this when a call with a client-chosen request id was aborted, once
/// the acquire that it proposed has been applied.
///
/// The client may also have sent the request through another node and received the response there. The wait or grant is
/// therefore ended only if no other copy of the request was applied and the grant was not renewed. Otherwise it is left
/// to expire.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AbandonAcquire {
    pub request: RequestId,
    /// The attempt whose call was aborted.
    pub attempt: Attempt,
}

/// See [`Operation::Release`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    #[serde(deserialize_with = "text::deserialize_string")]
    pub namespace: String,
    /// 1 to [`crate::RELEASES_MAX`] locks with distinct tokens. Each is released independently unless `all_or_nothing`
    /// is set.
    pub locks: Vec<HeldLock>,
    /// If set, no lock is released unless all of them are still held.
    pub all_or_nothing: bool,
    /// The exit status of the job that held the locks. 0 is a success, and any other value is a failure (M125).
    #[serde(default, with = "crate::codec::tail::text_only", skip_serializing_if = "crate::codec::tail::is_default")]
    pub exit_status: Option<i32>,
}

tail!(Release { ..exit_status, });

/// A lock name and the fencing token of one of its grants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldLock {
    #[serde(deserialize_with = "text::deserialize_string")]
    pub name: String,
    /// Identifies the grant to release.
    pub token: FencingToken,
}

/// See [`Operation::Renew`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Renew {
    /// Each lease is renewed independently unless `all_or_nothing` is set.
    pub leases: Vec<RenewLease>,
    /// If set, no lease is renewed unless all of them can be.
    pub all_or_nothing: bool,
}

/// The renewal of a single lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RenewLease {
    pub lease: LeaseId,
    /// The new TTL, counted from now, or `None` to keep the current TTL. The deadline never moves earlier unless
    /// `exact_for_token` is set.
    pub ttl_ms: Option<u64>,
    /// If set, the deadline becomes exactly `ttl_ms` from now, even if that is earlier, like Redis's PEXPIRE. Requires
    /// `ttl_ms`. The grant with this token must be attached to the lease; otherwise the lease is reported as gone.
    #[serde(rename = "exact")]
    pub exact_for_token: Option<FencingToken>,
}

/// See [`Operation::ConditionalRenew`]. An exact renewal (see `RenewLease::exact_for_token`) can shorten a lease. A
/// delayed copy of it could undo a later extension, so such a copy has no effect and its outcome is
/// [`crate::RenewOutcome::Skipped`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConditionalRenew {
    pub renew: Renew,
    /// For each lease, its [`crate::StateMachine::renewal_count`] when the command was built. An exact renewal is
    /// skipped if the count has changed since. Ignored for other renewals.
    #[serde(rename = "seen")]
    pub renewal_counts: Vec<u32>,
}

/// See [`Operation::CloseLease`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CloseLease {
    pub lease: LeaseId,
}

/// Has no value, so [`Operation::Unassigned`] can be neither built nor decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Unassigned {}

/// See [`Operation::ChangeLimits`]. Concurrent changes to different limits do not overwrite each other.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeLimits {
    /// `None` changes the cluster-wide limits, which namespaces inherit unless they override them.
    pub namespace: Option<String>,
    /// The changes to apply. There must be at least one, and at most as many as `Limit` has variants.
    pub changes: Vec<LimitChange>,
}

/// A change to a single limit in [`ChangeLimits`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitChange {
    pub limit: Limit,
    /// The new value, or `None` to make the namespace inherit the cluster's value again. To reset a cluster-wide limit,
    /// nodes pass the default explicitly, because defaults may differ between builds.
    pub value: Option<u64>,
}

/// See [`Operation::SetLevel`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetLevel {
    /// Must not be lower than the current level.
    pub level: u32,
}

/// See [`Operation::OpenSession`]. A repeated command returns the remaining TTL without renewing the session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenSession {
    /// A random 128-bit id chosen by the client. Must be at least 2^64.
    pub session: LeaseId,
    /// The namespace of all the session's locks.
    pub namespace: String,
    /// Time to live between keep-alives, in ms of log time.
    pub ttl_ms: u64,
    /// Informational; visible to other clients.
    pub owner: String,
    /// Informational, such as a host, pid or note; visible to other clients.
    pub metadata: String,
}

/// See [`Operation::SetValue`]. A repeated command has the same outcome as the first, provided that the value has not
/// changed since.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetValue {
    pub namespace: String,
    pub name: String,
    /// The token of the grant that carries the value.
    pub token: FencingToken,
    /// The expected current version. A grant starts at version 0, and each change increments it.
    pub version: u64,
    pub value: Bytes,
}

/// See [`Operation::ForceRelease`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForceRelease {
    pub namespace: String,
    pub name: String,
    /// The token of the grant to end. A later grant of the lock is not affected.
    pub token: FencingToken,
    /// The reason, which is recorded and reported to the former holder. Must not be empty.
    pub reason: String,
}

/// See [`Operation::ShortenGracePeriod`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShortenGracePeriod {
    /// The new end of the grace period (inclusive). Ignored unless it is earlier than the current end.
    pub until: LogTime,
}

/// See [`Operation::RaiseCounters`]. If the data directories are rolled back, the cluster loses track of the tokens and
/// lease ids that it issued most recently. Raising the counters to a value derived from the wall clock prevents their
/// reuse.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaiseCounters {
    /// The lower bound for the next token and the next lease number. Capped at [`crate::RAISED_COUNTER_MAX`].
    #[serde(rename = "to")]
    pub minimum: u64,
}
