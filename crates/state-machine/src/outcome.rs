//! The results of commands. Every node computes identical results.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{DenialReason, FencingToken, LeaseId, Limit, LogTime, Mode, OwningSide, RedisMove};

/// The result of one command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// Result of `Bootstrap` and `Restore`: the cluster is bootstrapped.
    #[serde(rename = "Founded")]
    Bootstrapped,
    /// Result of `Acquire`: the client holds the locks. Resends also return this for as long as the locks are held.
    Granted(GrantOutcome),
    /// Result of `Acquire`: the request is queued. An event later reports the grant or the end of the wait.
    Queued(QueueOutcome),
    /// Result of `Acquire`: a try-lock was denied because a lock is held. This is a normal outcome, not an error.
    Held(HeldOutcome),
    /// Result of `Acquire`: the request's earlier wait or grant has ended.
    Ended(EndedOutcome),
    /// Result of `CancelAcquire` and `AbandonAcquire`.
    Cancelled(CancelOutcome),
    /// Result of `Release`, with one element per lock in command order.
    Released(Vec<ReleaseOutcome>),
    /// Result of `Renew`, with one element per lease in command order.
    Renewed(Vec<RenewOutcome>),
    /// Result of `CloseLease`.
    #[serde(rename = "Closed")]
    LeaseClosed(CloseLeaseOutcome),
    /// Result of commands that return no data, such as `Tick`, `SetLevel` and `EndGracePeriod`.
    Done,
    /// The command was rejected. It changed nothing, except possibly the record of its request id.
    #[serde(rename = "Refused")]
    Rejected(Rejection),
    /// Result of `Acquire`: waiting would create a cycle. This is a normal outcome, not an error. It is final for this
    /// attempt and all earlier ones; a later attempt is evaluated afresh.
    Deadlock(Deadlock),
    /// Result of `OpenSession`: the session is open. Also returned for a repeated command.
    #[serde(rename = "Opened")]
    SessionOpened(OpenSessionOutcome),
    /// Result of `SetValue`.
    ValueSet(SetValueOutcome),
    /// Result of `ForceRelease`, in the same form as the release of a single lock.
    ForceReleased(ReleaseOutcome),
    /// Result of `ChangeLimits`, with one element per change in command order.
    LimitsChanged(Vec<LimitChangeOutcome>),
    /// Result of `ChangeAccess`: the change is in effect. Also returned for a repeated command.
    AccessChanged,
    /// Result of `UpdateGrant`.
    GrantUpdated(SetValueOutcome),
    /// Result of `CancelWaits`: the number of its requests that are cancelled, by this command or an earlier one.
    WaitsCancelled(u32),
}

/// An element of [`Outcome::LimitsChanged`], with the effective values for the namespace or the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitChangeOutcome {
    pub limit: Limit,
    /// The value before the command.
    #[serde(rename = "before")]
    pub old_value: u64,
    /// The value after the command.
    #[serde(rename = "now")]
    pub new_value: u64,
}

/// See [`Outcome::Granted`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantOutcome {
    /// The lease to which the grants are attached.
    pub lease: LeaseId,
    /// The grants, in the order of the acquire's locks. Shared between the outcome and the event.
    pub grants: Arc<[GrantedLock]>,
    /// The lease's remaining TTL as of this entry, in ms of log time.
    pub left_ms: u64,
    /// Whether the holder must renew the lease before relying on it. Set if the request was granted from the queue and
    /// the lease has not been renewed since. Never set for a session.
    pub confirm: bool,
    /// The number of the lease's grants that have been force-released so far, as in [`RenewOutcome::Alive`]. If the
    /// holder has already seen a higher count, this outcome is stale and may describe one of those grants.
    pub forced: u64,
    /// The minimum hold of the grants in ms, or 0.
    #[serde(default, with = "crate::codec::tail::text_only", skip_serializing_if = "crate::codec::tail::is_default")]
    pub min_hold_ms: u64,
}

/// One of the locks granted to an acquire.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantedLock {
    pub name: String,
    pub mode: Mode,
    pub token: FencingToken,
    /// The slots of its permits, in ascending order, if it has any (M108).
    #[serde(default, with = "crate::codec::tail::text_only", skip_serializing_if = "crate::codec::tail::is_default")]
    pub slots: Vec<u32>,
}

/// See [`Outcome::Queued`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueOutcome {
    /// The number of waiters ahead of the request, taking the maximum over its locks.
    pub ahead: u32,
    /// The inclusive deadline of the wait.
    pub deadline: LogTime,
}

/// See [`Outcome::Held`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldOutcome {
    /// The first lock that blocked the request.
    pub name: String,
    /// The holders of that lock, at most [`HOLDER_LIST_LEN_MAX`].
    pub holders: Vec<HolderView>,
    /// The length of the lock's queue.
    #[serde(rename = "waiters")]
    pub waiter_count: u32,
    /// Whether the requesting session itself holds the lock.
    pub by_self: bool,
    /// The remaining lock delay in ms of log time, or 0 if there is none.
    pub delay_left_ms: u64,
    /// The time until the lock's first reservation ends in ms of log time, or 0 if it has none.
    #[serde(default, with = "crate::codec::tail::text_only", skip_serializing_if = "crate::codec::tail::is_default")]
    pub min_hold_left_ms: u64,
}

/// A holder of a lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HolderView {
    pub token: FencingToken,
    /// The owner, as supplied by the client.
    pub owner: String,
    pub lease: LeaseId,
    pub mode: Mode,
    /// Log time since the grant, in ms.
    pub held_ms: u64,
    /// The lease's remaining TTL, in ms of log time.
    pub left_ms: u64,
    pub metadata: String,
    /// The task within the session, or empty if none was specified.
    pub actor: String,
    /// The version of `value`.
    pub version: u64,
    pub value: Bytes,
    /// The name of the principal that acquired the lock, if an access token was used. Always empty in outcomes, which
    /// are exchanged between nodes of different builds.
    #[serde(skip)]
    pub principal: String,
    /// The slots of its permits. Always empty in outcomes.
    #[serde(skip)]
    pub slots: Vec<u32>,
    /// The minimum hold in ms, or 0. Always 0 in outcomes.
    #[serde(skip)]
    pub min_hold_ms: u64,
}

/// The maximum number of holders listed when a try-lock is denied.
pub const HOLDER_LIST_LEN_MAX: usize = 16;
/// The total bytes of holder details that one entry may return for denied try-locks. Beyond this, only the first holder
/// is listed. Without the bound, one entry could allocate hundreds of megabytes on every node while all clients wait.
pub const HOLDER_LIST_BYTES_PER_ENTRY_MAX: usize = 4 << 20;

/// See [`Outcome::Ended`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndedOutcome {
    pub reason: LossReason,
    /// The request's first token, if it was granted.
    pub token: Option<FencingToken>,
}

/// The reason why a grant, lease or wait ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum LossReason {
    /// The holder released the lock.
    Released,
    /// The lease or wait expired in log time.
    Expired,
    /// The request was cancelled.
    Cancelled,
    /// The grant was force-released.
    Forced,
    /// The lease was closed.
    LeaseClosed,
    /// The grant was converted and replaced by a grant with a new token.
    Converted,
}

/// See [`Outcome::Deadlock`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deadlock {
    /// The cycle, starting with the rejected request. Each step waits for a lock that the next step holds or is queued
    /// for ahead of it, and the last step waits for the first. Has at most [`DEADLOCK_CYCLE_LEN_MAX`] steps.
    pub cycle: Vec<DeadlockStep>,
    /// The number of steps omitted from `cycle`. The outcome of a resend includes only [`DEADLOCK_RECORDED_STEPS_MAX`]
    /// steps.
    pub more: u32,
}

impl Deadlock {
    /// Returns the prefix of the cycle that is recorded for resends. Each step can occupy a kilobyte for as long as the
    /// request id is retained.
    #[must_use]
    pub fn to_truncated(&self) -> Self {
        let (recorded, omitted) = self.cycle.split_at(self.cycle.len().min(DEADLOCK_RECORDED_STEPS_MAX));
        Self { cycle: recorded.to_vec(), more: self.more + u32::try_from(omitted.len()).unwrap_or(u32::MAX) }
    }
}

/// A waiting request in a deadlock cycle.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadlockStep {
    /// The request's session or, for a second upgrade without a session, the lease of its grant.
    pub lease: LeaseId,
    /// Empty for an upgrade without an actor.
    pub actor: String,
    pub owner: String,
    /// The name of the lock that the request waits for.
    pub name: String,
}

/// The maximum length of a cycle that the search can detect.
pub const DEADLOCK_CYCLE_LEN_MAX: usize = 64;
/// The maximum number of cycle steps recorded and returned for a resent acquire.
pub const DEADLOCK_RECORDED_STEPS_MAX: usize = 2;

/// See [`Outcome::SessionOpened`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenSessionOutcome {
    /// The session's remaining TTL as of this entry, in ms of log time.
    pub left_ms: u64,
}

/// See [`Outcome::ValueSet`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SetValueOutcome {
    /// The value was set. Also returned for a repeated command.
    Set {
        /// The new version.
        version: u64,
    },
    /// The version did not match, so nothing was changed.
    Conflict {
        /// The current version.
        version: u64,
    },
    /// The token is no longer current.
    NotHeld {
        /// The reason why the grant ended, if it is still recorded.
        reason: Option<LossReason>,
    },
}

/// See [`Outcome::Cancelled`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum CancelOutcome {
    /// The request was queued and has been removed from the queue.
    LeftQueue,
    /// The request had been granted, and the grant has been ended.
    #[serde(rename = "UndidGrant")]
    GrantReleased,
    /// The grant was kept, either because it is a conversion of a lock that was already held or because its lease was
    /// renewed. The lock can be released or converted with `token`.
    Kept { token: FencingToken, mode: Mode },
    /// Nothing was changed, because a later attempt had already been applied. For `AbandonAcquire`, any other send of
    /// the request has the same effect.
    Superseded,
    /// The request was neither queued nor holding locks. The attempt is recorded and has no effect if it arrives later.
    NotFound,
}

/// See [`Outcome::Released`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleaseOutcome {
    /// Whether this command ended the grant.
    pub released: bool,
    /// The reason why the grant had already ended, if it is still recorded.
    pub reason: Option<LossReason>,
    /// Whether the lock was left held because another lock in an all-or-nothing release was no longer held.
    pub still_held: bool,
}

/// The result for one lease in [`Outcome::Renewed`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RenewOutcome {
    /// The lease was renewed.
    Alive {
        /// The remaining TTL as of this entry, in ms of log time.
        left_ms: u64,
        /// The number of the lease's grants that have been force-released so far. If it has increased, the holder must
        /// check which locks it still holds before relying on any of them, because the event may have been lost with a
        /// broken stream.
        forced: u64,
    },
    /// The lease does not exist.
    Gone {
        /// The reason why the lease ended, if it is still recorded.
        reason: Option<LossReason>,
    },
    /// The new TTL is outside the limits. The lease is unchanged.
    TtlOutOfRange { min_ms: u64, max_ms: u64 },
    /// The lease is unchanged. Either another lease in an all-or-nothing renewal could not be renewed, or the renewal
    /// count in a `ConditionalRenew` no longer matches.
    #[serde(rename = "Untouched")]
    Skipped,
    /// The lease is unchanged because it belongs to another principal or the client may not use its namespace.
    Denied,
}

/// See [`Outcome::LeaseClosed`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CloseLeaseOutcome {
    /// False if the lease did not exist.
    pub closed: bool,
    /// The number of grants that ended with the lease.
    pub grants_ended: u32,
}

/// The reason why a command was rejected. A rejected command changes nothing, except possibly the record of its request
/// id, or the access version (M135).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Rejection {
    /// The cluster has not been bootstrapped yet.
    #[error("the cluster is not bootstrapped yet")]
    #[serde(rename = "NotFounded")]
    NotBootstrapped,
    /// The command's `not_after` has passed, so its call has already timed out.
    #[error("the command arrived too late: its deadline was {not_after}, and the log time is now {now}")]
    #[serde(rename = "TooLate")]
    DeadlineExceeded {
        not_after: LogTime,
        /// The log time of the entry.
        now: LogTime,
    },
    /// A field of the command is malformed.
    #[error("{field}: {problem}")]
    Invalid {
        /// The field name, as in the .proto file.
        field: String,
        /// A description of the problem, including any limit that was exceeded.
        problem: String,
    },
    /// A capacity limit was reached. Releases and renewals still work. For an acquire, this is final for the attempt
    /// and all earlier ones; a later attempt is evaluated afresh.
    #[error("the {limit} limit of {max} has been reached")]
    LimitReached {
        /// Name of the limit, as in [`crate::Limits`].
        limit: String,
        max: u64,
    },
    /// The token belongs to another lock or was never issued.
    #[error("token {token} was not issued for lock {name} in this namespace")]
    WrongToken { token: FencingToken, name: String },
    /// The request id was already used with a different body.
    #[error("request id was already used with a different body")]
    BodyMismatch,
    /// The request id is below its client instance's low-water mark, so the client already has a response.
    #[error("request counter {counter} is below lowest_unanswered ({low_water_mark})")]
    #[serde(rename = "AlreadyAnswered")]
    BelowLowWaterMark {
        /// The counter of the rejected request id.
        counter: u64,
        /// The low-water mark.
        #[serde(rename = "mark")]
        low_water_mark: u64,
    },
    /// A later attempt of this request id was already applied.
    #[error("attempt {attempt} was superseded by attempt {latest_attempt}")]
    Superseded {
        /// The rejected attempt.
        attempt: u32,
        /// The latest applied attempt.
        #[serde(rename = "by")]
        latest_attempt: u32,
    },
    /// The session is not open. For an acquire, this is final for the attempt and all earlier ones.
    #[error("session {session} is not open{}", reason_suffix(.reason))]
    NoSession {
        session: LeaseId,
        /// The reason why the session ended, if it is still recorded.
        reason: Option<LossReason>,
    },
    /// The lock is in use with a different permit limit. For an acquire, this is final for the attempt and all earlier
    /// ones.
    #[error("lock {name} has a limit of {limit} permits, but this request specifies {requested}")]
    #[serde(rename = "LimitConflict")]
    PermitLimitConflict {
        name: String,
        /// The lock's current permit limit.
        limit: u32,
        /// The permit limit in the request.
        #[serde(rename = "asked")]
        requested: u32,
    },
    /// The token of a conversion or hold is no longer current.
    #[error("lock {name} is no longer held with token {token}{}", reason_suffix(.reason))]
    NotHeld {
        token: FencingToken,
        name: String,
        /// The reason why the grant ended, if it is still recorded.
        reason: Option<LossReason>,
    },
    /// The command needs a higher format level than the cluster has, or would lower the level.
    #[error(
        "this operation needs format level {required}, but the cluster is at level {current}: run `leasehold cluster \
         raise-level` once every node supports it"
    )]
    #[serde(rename = "Level")]
    FormatLevel {
        /// The level that the command requires or tries to set.
        #[serde(rename = "needed")]
        required: u32,
        /// The cluster's current level.
        #[serde(rename = "level")]
        current: u32,
    },
    /// The cluster was restored and is still in its grace period, during which it grants no locks. For an acquire, this
    /// is final for the attempt and all earlier ones.
    #[error("the cluster was restored, and {}", describe_grace_period(*left_ms))]
    #[serde(rename = "Quiet")]
    GracePeriod {
        /// The remaining grace period, in ms of log time. 0 means that the cluster is only waiting for nodes to join.
        left_ms: u64,
    },
    /// The client lacks permission.
    #[error(transparent)]
    Denied(#[from] DenialReason),
    /// The command came from a Redis client, and its namespace is closed to those (M131).
    #[error("{}", RedisMove::describe_closure(namespace, *owner))]
    ClosedToRedis { namespace: String, owner: OwningSide },
    /// The access version has changed since the change of access read it (M135).
    #[error(
        "this change names access version {named}, but the current one is {current}: check `leasehold access ls`, and \
         repeat the change if it is still needed"
    )]
    OutdatedAccessVersion { named: u64, current: u64 },
    /// The request was removed from the queue. This is final for all its attempts (M151).
    #[error("the wait for {name} was cancelled{}", if by.is_empty() { String::new() } else { format!(" by {by}") })]
    WaitCancelled {
        /// The lock that the cancellation named.
        name: String,
        /// The name of the principal that cancelled it, or empty.
        by: String,
    },
    /// A stored limit cannot be removed, because M4 would not hold (M144).
    #[error(
        "{name} is in use with the limits {lowest} and {highest}, so it needs its stored limit: repeat this once all \
         its holders and waiters use the same limit"
    )]
    MixedPermitLimits { name: String, lowest: u32, highest: u32 },
}

/// Returns a human-readable description of when a cluster in its grace period will start granting locks.
#[must_use]
pub fn describe_grace_period(left_ms: u64) -> String {
    const MINUTE_MS: u64 = 60_000;
    match left_ms {
        0 => "starts granting locks once all nodes in --peers have joined".to_owned(),
        1..=120_000 => format!("starts granting locks in {} s", left_ms.div_ceil(1_000)),
        120_001..=7_200_000 => format!("starts granting locks in {} min", left_ms.div_ceil(MINUTE_MS)),
        _ => format!("starts granting locks in {} h", left_ms.div_ceil(60 * MINUTE_MS)),
    }
}

fn reason_suffix(reason: &Option<LossReason>) -> &'static str {
    match reason {
        None => "",
        Some(LossReason::Released) => ": it was released",
        Some(LossReason::Expired) => ": it expired",
        Some(LossReason::Cancelled) => ": it was cancelled",
        Some(LossReason::Forced) => ": it was force-released",
        Some(LossReason::LeaseClosed) => ": its lease was closed",
        Some(LossReason::Converted) => ": it was converted",
    }
}
