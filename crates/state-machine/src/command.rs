//! The commands of log entries.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::codec::tail::{Tail as _, tail};
use crate::{
    AccessEntry, Attempt, ChangeAccess, ClusterId, FencingToken, LEVEL_ACCESS, LEVEL_CHANGE_LIMITS, LEVEL_HOLDS,
    LEVEL_RAISE_COUNTERS, LEVEL_RENEWAL_COUNTS, LEVEL_RESEND_TRACKING, LEVEL_RESTORE, LEVEL_SHORTEN_GRACE_PERIOD,
    LeaderStamp, LeaseId, Limit, Limits, LogTime, RequestId, text,
};

/// The body of an ordinary log entry: a stamp of log time, and commands.
///
/// The node that took a call encodes its command once. These bytes go to the leader and into the log, and each node
/// decodes them once (see [`crate::codec`]).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    /// Log time by the leader's clock.
    pub at: LogTime,
    /// The leader id under which `at` was stamped. Under another leader the entry does not move log time.
    pub stamped_by: LeaderStamp,
    /// Applied in this order. An entry without commands only moves log time.
    pub commands: Vec<Command>,
}

/// One replicated command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    /// Who calls, as the text of a [`crate::Principal`]. None: an unnamed caller, or the node itself.
    pub principal: Option<String>,
    /// `apply` refuses the command once log time is later than this. None for what nodes do on their own.
    pub not_after: Option<LogTime>,
    /// What to do.
    pub operation: Operation,
}

tail!(Command: Command { operation, .. } => operation);
tail!(Operation: Operation::Acquire(acquire) | Operation::Hold(Hold { acquire, .. }) => acquire);

/// What a command does. RULES.md has the rules that `apply` keeps.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// Founds the cluster. It comes before any other command, and only the first one counts.
    Found(BootstrapCluster),
    /// Takes locks at once, or waits for them.
    Acquire(Acquire),
    /// Gives up the wait or the grant of an acquire.
    CancelAcquire(CancelAcquire),
    /// Releases locks by their tokens.
    Release(Release),
    /// Renews leases.
    Renew(Renew),
    /// Ends a lease with all that hangs on it.
    CloseLease(CloseLease),
    /// Only moves log time, by the stamp of the entry.
    Tick,
    /// Replaces the limits of one namespace, or the default ones.
    SetLimits(SetLimits),
    /// Raises the format level.
    SetLevel(SetLevel),
    /// Opens a session, which is a lease under an id that its client chose.
    OpenSession(OpenSession),
    /// Replaces the value on a grant.
    SetValue(SetValue),
    /// Ends a grant against the will of its holder.
    ForceRelease(ForceRelease),
    /// Gives up what an acquire got whose call broke off. Nodes send it on their own.
    AbandonAcquire(AbandonAcquire),
    /// Changes some limits of one namespace, or of all others.
    ChangeLimits(ChangeLimits),
    /// Renews leases, and sets an exact time only where nobody has renewed the lease meanwhile.
    RenewSeen(ConditionalRenew),
    /// Founds the cluster in the place of a lost one. As with [`Self::Found`], only the first founding counts.
    Refound(RestoreCluster),
    /// Ends the quiet time that [`Self::Refound`] began.
    Open,
    /// Changes who may do what.
    ChangeAccess(ChangeAccess),
    /// Takes locks, or keeps them.
    Hold(Hold),
    /// Releases what a hold has, or gives up its wait.
    EndHold(EndHold),
    /// Raises the counters of tokens and leases. A new leader puts it first into its first entry.
    RaiseCounters(RaiseCounters),
    /// Has the quiet time end earlier.
    ShortenQuiet(ShortenGracePeriod),
}

impl Operation {
    /// The lowest format level at which the operation may be proposed. Below it, `apply` refuses it.
    #[must_use]
    pub fn level(&self) -> u32 {
        self.fixed_fields_level().max(self.tail_level())
    }

    fn fixed_fields_level(&self) -> u32 {
        match self {
            Self::Found(_)
            | Self::CancelAcquire(_)
            | Self::CloseLease(_)
            | Self::Tick
            | Self::SetLimits(_)
            | Self::SetLevel(_) => 1,
            Self::Acquire(acquire) => acquire.level(),
            Self::Release(release) => {
                if release.locks.len() == 1 && !release.all_or_nothing {
                    1
                } else {
                    2
                }
            }
            Self::Renew(renew) => {
                let plain = !renew.all_or_nothing && renew.leases.iter().all(|lease| lease.exact.is_none());
                if plain { 1 } else { 2 }
            }
            Self::OpenSession(_) | Self::SetValue(_) | Self::ForceRelease(_) => 2,
            Self::AbandonAcquire(_) => LEVEL_RESEND_TRACKING,
            Self::ChangeLimits(_) => LEVEL_CHANGE_LIMITS,
            Self::RenewSeen(_) => LEVEL_RENEWAL_COUNTS,
            Self::Refound(_) | Self::Open => LEVEL_RESTORE,
            Self::ChangeAccess(_) => LEVEL_ACCESS,
            Self::Hold(_) | Self::EndHold(_) => LEVEL_HOLDS,
            Self::RaiseCounters(_) => LEVEL_RAISE_COUNTERS,
            Self::ShortenQuiet(_) => LEVEL_SHORTEN_GRACE_PERIOD,
        }
    }
}

/// See [`Operation::Found`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BootstrapCluster {
    /// The new cluster's id.
    pub cluster: ClusterId,
    /// The first fencing token and the first lease number: 2^20 times the seconds since 1970, with fractions.
    pub counter_start: u64,
    /// The default limits of every namespace.
    pub limits: Limits,
    /// The format level that the cluster begins with: the highest that all its founding members support.
    pub level: u32,
}

/// See [`Operation::Refound`]. One command has all of it, so that a leader that dies leaves nothing half.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreCluster {
    /// What every founding has.
    pub found: BootstrapCluster,
    /// The limits that namespaces do not share with the cluster.
    pub own_limits: BTreeMap<String, BTreeMap<Limit, u64>>,
    /// For so long nothing is granted, in ms of log time. Holders of the lost cluster may still believe in their locks.
    pub quiet_ms: u64,
    /// The clusters that are lost, as far as they are known.
    pub replaced: Vec<ReplacedCluster>,
    /// Who may do what.
    pub access: Vec<AccessEntry>,
    /// Whether nobody may do anything without a token.
    pub access_required: bool,
}

/// A cluster that is lost. If its nodes come back, they must not serve.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplacedCluster {
    /// Its id.
    pub cluster: ClusterId,
    /// Where its nodes reached each other.
    pub addresses: Vec<String>,
}

/// See [`Operation::Acquire`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acquire {
    /// Names the request, however often it is sent.
    pub request: RequestId,
    /// Which send of the request this is. Not part of the body.
    pub attempt: Attempt,
    /// The lowest counter for which the client instance has no answer. Lower ids are refused from now on.
    pub lowest_unanswered: u64,
    /// The namespace of the locks.
    #[serde(deserialize_with = "text::read")]
    pub namespace: String,
    /// Distinct locks, of which the request gets all or none.
    pub locks: Vec<LockRequest>,
    /// Shown to others. Under a session, an empty owner means that of the session. Empty for a convert, because its
    /// grant keeps owner and metadata.
    #[serde(deserialize_with = "text::read")]
    pub owner: String,
    /// Shown to others.
    #[serde(deserialize_with = "text::read")]
    pub metadata: String,
    /// What the grants will hang on.
    pub lease: LeaseRequest,
    /// Try or wait. Not part of the body.
    pub wait: Wait,
    /// A task or thread of the session, for the search of deadlocks. Not with [`LeaseRequest::Own`]. A convert
    /// keeps the actor of its grant, and names that one or none. An actor waits for one thing at a time: what waits for
    /// one of its requests waits for the actor.
    pub actor: Option<String>,
    /// For how long each lock cannot be granted after its grant expired or was ended by force, in ms of log time. 0 for
    /// a convert, because its grant keeps the lock-delay that it has.
    pub lock_delay_ms: u64,
    /// The value that each grant begins with, as version 0. Empty for a convert, because its grant keeps value and
    /// version.
    pub value: Bytes,
}

tail!(Acquire {});

impl Acquire {
    fn level(&self) -> u32 {
        if let LeaseRequest::Hold { .. } = self.lease {
            return LEVEL_HOLDS;
        }
        let plain = matches!(self.lease, LeaseRequest::Own { .. })
            && self.locks.iter().all(|lock| lock.mode == Mode::Exclusive)
            && self.actor.is_none()
            && self.lock_delay_ms == 0
            && self.value.is_empty();
        if plain { 1 } else { 2 }
    }
}

/// One lock of an acquire.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LockRequest {
    /// Name within the acquire's namespace.
    #[serde(deserialize_with = "text::read")]
    pub name: String,
    /// How it is to be held.
    pub mode: Mode,
}

/// How a lock is held. [`Mode::compatible`] says who may hold together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Mode {
    /// Alone.
    Exclusive,
    /// Beside others that share.
    Shared,
    /// Beside other permits, as long as all together do not exceed the limit: a counting semaphore.
    Permits {
        /// 1 to `limit`.
        permits: u32,
        /// The same for all that hold or await permits of the lock. The first of them sets it.
        limit: u32,
    },
}

/// What the grants of an acquire hang on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseRequest {
    /// A lease that is made with the grant, and closes with the last lock of it.
    Own {
        /// Time to live, in ms of log time.
        ttl_ms: u64,
    },
    /// A session that is open in the namespace of the acquire. One of another namespace is refused as invalid.
    Session {
        /// Its id.
        session: LeaseId,
    },
    /// The lease of the grant with this token. The new grant replaces it without letting go of the lock, from shared to
    /// exclusive or back. This is for exactly one lock. A downgrade always succeeds. An upgrade goes ahead of the
    /// queue, and a second one is answered as a deadlock. The new grant has a new token.
    Convert {
        /// The token that is replaced.
        token: FencingToken,
    },
    /// A lease as with [`Self::Own`], which ends with the first of its locks that ends. See [`Hold`]. An actor of such
    /// a request is the same party in all of them.
    Hold {
        /// Time to live, in ms of log time.
        ttl_ms: u64,
    },
}

/// What an acquire does if a lock is held.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Wait {
    /// It is refused.
    Try,
    /// It waits for so long after the entry that applies it, at most for the limit `wait_ms_max`.
    For {
        /// Milliseconds of log time.
        wait_ms: u64,
    },
}

/// See [`Operation::CancelAcquire`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CancelAcquire {
    /// The acquire's request id.
    pub request: RequestId,
    /// Cancels this attempt and earlier ones. It does nothing once a later one was applied.
    pub attempt: Attempt,
    /// Keeps a grant whose own lease was renewed. Its holder found it by other means than the answer to this request,
    /// and counts on it.
    pub unless_renewed: bool,
}

/// See [`Operation::AbandonAcquire`]. A node submits it after the outcome of its own acquire, if the client chose the
/// request id. The client may have sent the request through other nodes too, and have its answer from one of them. So
/// this ends the wait or the grant only if no other send of the request was applied and the grant was not renewed. What
/// it leaves ends by its time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AbandonAcquire {
    /// The acquire's request id.
    pub request: RequestId,
    /// The attempt whose call broke off.
    pub attempt: Attempt,
}

/// See [`Operation::Release`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    /// Namespace of the locks.
    #[serde(deserialize_with = "text::read")]
    pub namespace: String,
    /// 1 to [`crate::RELEASES_MAX`] locks with distinct tokens. Each is released for itself, unless `all_or_nothing`.
    pub locks: Vec<HeldLock>,
    /// Releases none of them if one is no longer held.
    pub all_or_nothing: bool,
}

/// A lock and the token of a grant of it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldLock {
    /// Name of the lock.
    #[serde(deserialize_with = "text::read")]
    pub name: String,
    /// The token that proves the right to release it.
    pub token: FencingToken,
}

/// See [`Operation::Renew`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Renew {
    /// Each is renewed for itself, unless `all_or_nothing`.
    pub leases: Vec<RenewLease>,
    /// Renews none of them if one has ended or cannot be renewed like this.
    pub all_or_nothing: bool,
}

/// One renewal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RenewLease {
    /// The lease.
    pub lease: LeaseId,
    /// A new time to live from now on. None keeps that of the lease. The deadline never moves back, unless `exact`.
    pub ttl_ms: Option<u64>,
    /// Sets the deadline to exactly `ttl_ms` from now, earlier or later, as Redis' PEXPIRE does. `ttl_ms` must be
    /// given, and the grant with this token must hang on the lease. Otherwise the answer is that the lease is gone.
    pub exact: Option<FencingToken>,
}

/// See [`Operation::RenewSeen`]. An exact renewal can shorten a lease. So a copy of it that comes late must do nothing,
/// or it would undo a longer time that the holder was promised since. Its outcome is [`crate::Renewed::Untouched`]
/// then.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConditionalRenew {
    /// The renewals.
    pub renew: Renew,
    /// For each of them, what [`crate::StateMachine::renewals`] said of the lease. Without effect where it is not
    /// exact.
    pub seen: Vec<u32>,
}

/// See [`Operation::CloseLease`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CloseLease {
    /// The lease.
    pub lease: LeaseId,
}

/// See [`Operation::SetLimits`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetLimits {
    /// None: for all namespaces without limits of their own.
    pub namespace: Option<String>,
    /// The new limits.
    pub limits: Limits,
}

/// See [`Operation::ChangeLimits`]. Two people who change different limits at once do not undo each other.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeLimits {
    /// None: for the whole cluster. A namespace follows, except in the limits that are its own.
    pub namespace: Option<String>,
    /// 1 to as many as there are limits.
    pub changes: Vec<LimitChange>,
}

/// One limit of [`ChangeLimits`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitChange {
    /// The limit.
    pub limit: Limit,
    /// Its new value. None: the namespace follows the cluster again. Nodes put a default of the whole cluster in as a
    /// value, because builds may have different ones.
    pub value: Option<u64>,
}

/// See [`Operation::SetLevel`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetLevel {
    /// At least the present level.
    pub level: u32,
}

/// See [`Operation::OpenSession`]. A repeated command is told the time that is left, and renews nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenSession {
    /// 128 bits that the client chose at random, from 2^64 on.
    pub session: LeaseId,
    /// Namespace of all its locks.
    pub namespace: String,
    /// Time to live between keep-alives, in ms of log time.
    pub ttl_ms: u64,
    /// Shown to others.
    pub owner: String,
    /// Shown to others: host, pid, a note.
    pub metadata: String,
}

/// See [`Operation::SetValue`]. A repeated command is answered like the first one, as long as the value has not changed
/// since.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetValue {
    /// Namespace of the lock.
    pub namespace: String,
    /// Name of the lock.
    pub name: String,
    /// The token of the grant that carries the value.
    pub token: FencingToken,
    /// The version that this replaces. A grant begins with version 0, and each change adds one.
    pub version: u64,
    /// The new value.
    pub value: Bytes,
}

/// See [`Operation::ForceRelease`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForceRelease {
    /// Namespace of the lock.
    pub namespace: String,
    /// Name of the lock.
    pub name: String,
    /// The grant to end. A later one stays.
    pub token: FencingToken,
    /// The reason, which is recorded and told to the loser. Not empty.
    pub reason: String,
}

/// See [`Operation::Hold`]. A client repeats it: this takes the locks, keeps the place in the queue, renews the lease,
/// and tells of its end. It is answered like an acquire.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hold {
    /// What to take, under [`LeaseRequest::Hold`]. Nodes make the request id from a secret of the client. The attempt
    /// is its `send`: 0 counts as the newest.
    pub acquire: Acquire,
    /// A token that the client has by now. Then nothing is taken anew.
    pub token: Option<FencingToken>,
}

/// See [`Operation::EndHold`]. A hold that is ended before it is known never takes anything. It is answered like the
/// release of one lock, which fails if the locks were lost before, or without a reason if the id is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndHold {
    /// The request id of the hold.
    pub request: RequestId,
}

/// See [`Operation::ShortenQuiet`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShortenGracePeriod {
    /// The last moment of the quiet time, if that is earlier.
    pub until: LogTime,
}

/// See [`Operation::RaiseCounters`]. If older copies of data folders were put back, nobody knows which numbers were
/// given out since. So the counters follow the time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaiseCounters {
    /// The lowest number that the next token and the next lease may have, at most [`crate::RAISED_COUNTER_MAX`].
    pub to: u64,
}
