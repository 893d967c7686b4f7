//! The results of commands. Every node computes the same ones.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{DenialReason, FencingToken, LeaseId, Limit, LogTime, Mode};

/// The result of one command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// `Found`, `Refound`: the cluster exists.
    Founded,
    /// `Acquire`: the caller holds the locks. A repeated send is told so too, as long as they are held.
    Granted(GrantOutcome),
    /// `Acquire`: it waits. An event tells of the grant or the end of the wait.
    Queued(QueueOutcome),
    /// `Acquire`: a try was refused because a lock is held. This is an ordinary outcome.
    Held(HeldOutcome),
    /// `Acquire`: this request waited or held once, and that has ended.
    Ended(EndedOutcome),
    /// `CancelAcquire`, `AbandonAcquire`.
    Cancelled(CancelOutcome),
    /// `Release`, in the order of the command.
    Released(Vec<ReleaseOutcome>),
    /// `Renew`, in the order of the command.
    Renewed(Vec<RenewOutcome>),
    /// `CloseLease`.
    Closed(CloseLeaseOutcome),
    /// `Tick`, `SetLimits`, `SetLevel`, `Open`.
    Done,
    /// Any command: it changed nothing, except what is remembered of the request id.
    Refused(Rejection),
    /// `Acquire`: its wait would close a cycle of waits. This is an ordinary outcome. This attempt and earlier ones are
    /// over, and a later one is tried anew.
    Deadlock(Deadlock),
    /// `OpenSession`: the session is open. A repeated command is told so too.
    Opened(OpenSessionOutcome),
    /// `SetValue`.
    ValueSet(SetValueOutcome),
    /// `ForceRelease`, answered like the release of one lock.
    ForceReleased(ReleaseOutcome),
    /// `ChangeLimits`, in the order of the command.
    LimitsChanged(Vec<LimitChangeOutcome>),
    /// `ChangeAccess`: it is as the command wants it. A repeated command is told so too.
    AccessChanged,
}

/// One limit of [`Outcome::LimitsChanged`], as it is in force for the namespace or the whole cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitChangeOutcome {
    /// The limit.
    pub limit: Limit,
    /// Its value before the command.
    pub before: u64,
    /// Its value now.
    pub now: u64,
}

/// See [`Outcome::Granted`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantOutcome {
    /// The lease that the grants hang on.
    pub lease: LeaseId,
    /// In the order of the acquire. The answer and the event share them.
    pub grants: Arc<[GrantedLock]>,
    /// The time that is left of the lease at this entry, in ms of log time.
    pub left_ms: u64,
    /// The grant ended a wait, and its holder has not renewed the lease since. It must do so before it counts on any
    /// time. Never for a session.
    pub confirm: bool,
    /// How many grants of the lease were ended by force so far, as in [`Renewed::Alive`]. If the holder knows of more
    /// by now, the answer is late, and may tell of one of these grants.
    pub forced: u64,
}

/// One lock of a grant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantedLock {
    /// Its name.
    pub name: String,
    /// How it is held.
    pub mode: Mode,
    /// Its fencing token.
    pub token: FencingToken,
}

/// See [`Outcome::Queued`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueOutcome {
    /// Waiters ahead of it, in the queue that has the most.
    pub ahead: u32,
    /// The last moment of the wait.
    pub deadline: LogTime,
}

/// See [`Outcome::Held`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldOutcome {
    /// The first lock that blocked the request.
    pub name: String,
    /// Its holders, at most [`HOLDER_LIST_LEN_MAX`].
    pub holders: Vec<HolderView>,
    /// The length of its queue.
    pub waiters: u32,
    /// Whether the session that asks holds the lock itself.
    pub by_self: bool,
    /// Log time left of a lock-delay, in ms. 0 without one.
    pub delay_left_ms: u64,
}

/// One holder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HolderView {
    /// Its fencing token.
    pub token: FencingToken,
    /// Who it says it is.
    pub owner: String,
    /// What the grant hangs on.
    pub lease: LeaseId,
    /// How it holds.
    pub mode: Mode,
    /// Log time since the grant, in ms.
    pub held_ms: u64,
    /// Log time left of the lease, in ms.
    pub left_ms: u64,
    /// What it says about itself.
    pub metadata: String,
    /// Task of the session; empty where none was named.
    pub actor: String,
    /// Version of the value.
    pub version: u64,
    /// Its value.
    pub value: Bytes,
    /// The principal that acquired it, if that had a token. Empty in outcomes, which nodes of different builds exchange.
    #[serde(skip)]
    pub principal: String,
}

/// How many holders a refusal lists.
pub const HOLDER_LIST_LEN_MAX: usize = 16;
/// How many bytes the refusals of one entry may say of holders. After that, a refusal names only the first holder.
/// Otherwise one entry could make hundreds of megabytes on every node, while all callers wait.
pub const HOLDER_LIST_BYTES_PER_ENTRY_MAX: usize = 4 << 20;

/// See [`Outcome::Ended`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndedOutcome {
    /// Why.
    pub reason: LossReason,
    /// The first token of its grant, if it was granted.
    pub token: Option<FencingToken>,
}

/// Why something is no longer held or awaited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum LossReason {
    /// Its holder released it.
    Released,
    /// Its lease, or its wait, ran out in log time.
    Expired,
    /// Its request was cancelled.
    Cancelled,
    /// It was ended by force.
    Forced,
    /// Its lease was closed.
    LeaseClosed,
    /// It was converted, and a grant with another token took its place.
    Converted,
}

/// See [`Outcome::Deadlock`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deadlock {
    /// Each step waits for the lock that it names, because the next step holds it or awaits it ahead. The last step
    /// waits for the first one, which is the refused request. At most [`DEADLOCK_CYCLE_MAX`].
    pub cycle: Vec<DeadlockStep>,
    /// How many more steps there are. A repeated answer has only [`DEADLOCK_RECORDED_STEPS_MAX`].
    pub more: u32,
}

impl Deadlock {
    /// The part that is remembered for a repeated acquire. Each step can take a kilobyte, for as long as the id is
    /// known.
    #[must_use]
    pub fn to_truncated(&self) -> Self {
        let (recorded, omitted) = self.cycle.split_at(self.cycle.len().min(DEADLOCK_RECORDED_STEPS_MAX));
        Self { cycle: recorded.to_vec(), more: self.more + u32::try_from(omitted.len()).unwrap_or(u32::MAX) }
    }
}

/// A request that waits, as part of a cycle.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadlockStep {
    /// Its session. For a second upgrade without a session, the lease of its grant.
    pub lease: LeaseId,
    /// Its actor. Empty for an upgrade that named none.
    pub actor: String,
    /// The owner that it names.
    pub owner: String,
    /// The lock that it waits for.
    pub name: String,
}

/// The longest cycle that is searched for.
pub const DEADLOCK_CYCLE_MAX: usize = 64;
/// How many steps of a cycle a repeated acquire is told.
pub const DEADLOCK_RECORDED_STEPS_MAX: usize = 2;

/// See [`Outcome::Opened`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenSessionOutcome {
    /// The time that is left of the session at this entry, in ms of log time.
    pub left_ms: u64,
}

/// See [`Outcome::ValueSet`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SetValueOutcome {
    /// The grant carries the value. A repeated command is told so too.
    Set {
        /// Its version.
        version: u64,
    },
    /// Another version is in force, so nothing was done.
    Conflict {
        /// The version in force.
        version: u64,
    },
    /// The token is no longer current.
    NotHeld {
        /// The reason, if it is remembered.
        reason: Option<LossReason>,
    },
}

/// See [`Outcome::Cancelled`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum CancelOutcome {
    /// It waited, and the wait was ended.
    LeftQueue,
    /// It had been granted, and the grant was ended.
    UndidGrant,
    /// The grant was kept. It is a convert, whose lock was held before it, or its lease was renewed. The lock is held
    /// under this token now, and can be released or converted by it.
    Kept {
        /// The current token.
        token: FencingToken,
        /// How it is held.
        mode: Mode,
    },
    /// A later attempt was applied before, so nothing was done. For an abandoned call, any other send of the request.
    Superseded,
    /// It neither waited nor held. The attempt is recorded, and refused if it still comes.
    NotFound,
}

/// See [`Outcome::Released`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReleaseOutcome {
    /// Whether this command ended the grant.
    pub released: bool,
    /// Otherwise why the grant had ended, if that is remembered.
    pub reason: Option<LossReason>,
    /// Still held, because another lock of an all-or-nothing release was not.
    pub still_held: bool,
}

/// One lease of [`Outcome::Renewed`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RenewOutcome {
    /// Alive. So much time is left at this entry, in ms of log time.
    Alive {
        /// Milliseconds of log time.
        left_ms: u64,
        /// How many grants of the lease were ended by force so far. When this has grown, the holder must look up what
        /// it still has before it counts on any of it. The event of the loss may be lost with its stream.
        forced: u64,
    },
    /// There is no such lease.
    Gone {
        /// Why it ended, if that is remembered.
        reason: Option<LossReason>,
    },
    /// The new ttl lies outside the limits. The lease is as it was.
    TtlOutOfRange {
        /// The lowest allowed, in ms.
        min_ms: u64,
        /// The highest allowed, in ms.
        max_ms: u64,
    },
    /// The lease is as it was: another one of an all-or-nothing renewal could not be renewed, or this one was renewed
    /// since an exact renewal looked at it.
    Untouched,
    /// The lease is as it was: it belongs to another caller, or the caller may not use its namespace.
    Denied,
}

/// See [`Outcome::Closed`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CloseLeaseOutcome {
    /// False if there was no such lease.
    pub closed: bool,
    /// Grants that ended with it.
    pub grants_ended: u32,
}

/// Why a command was refused. It changed nothing, except what is remembered of the request id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Rejection {
    /// A command came before `Found`.
    #[error("the cluster is not bootstrapped yet")]
    NotFounded,
    /// `not_after` has passed, so the call of this command is over.
    #[error("the command arrived too late: its deadline was {not_after}, and the log time is now {now}")]
    TooLate {
        /// The bound in the command.
        not_after: LogTime,
        /// Log time at this entry.
        now: LogTime,
    },
    /// A field of the command is malformed.
    #[error("{field}: {problem}")]
    Invalid {
        /// The field, as in the .proto.
        field: String,
        /// What is wrong with it, and the limit.
        problem: String,
    },
    /// A capacity limit is reached. Releases and renewals still work. For an acquire, this attempt and earlier ones are
    /// over, and a later one is tried anew.
    #[error("the {limit} limit of {max} has been reached")]
    LimitReached {
        /// Name of the limit, as in [`crate::Limits`].
        limit: String,
        /// Its value.
        max: u64,
    },
    /// The token belongs to another lock, or was never given out.
    #[error("token {token} was not issued for lock {name} in this namespace")]
    WrongToken {
        /// The token of the command.
        token: FencingToken,
        /// The lock of the command.
        name: String,
    },
    /// The request id is known with another body.
    #[error("request id was already used with a different body")]
    BodyMismatch,
    /// The request id is below the mark of its client instance, so it was answered before.
    #[error("request counter {counter} is below lowest_unanswered ({mark})")]
    AlreadyAnswered {
        /// Counter of the refused id.
        counter: u64,
        /// The mark.
        mark: u64,
    },
    /// A later attempt of this request id was applied before.
    #[error("attempt {attempt} was superseded by attempt {by}")]
    Superseded {
        /// The refused attempt.
        attempt: u32,
        /// The last one that was applied.
        by: u32,
    },
    /// The session is not open. For an acquire, this attempt and earlier ones are over.
    #[error("session {session} is not open{}", reason_suffix(.reason))]
    NoSession {
        /// Its id.
        session: LeaseId,
        /// Why it ended, if that is remembered.
        reason: Option<LossReason>,
    },
    /// The lock is in use with another limit of permits. For an acquire, this attempt and earlier ones are over.
    #[error("lock {name} has a limit of {limit} permits, but this request specifies {asked}")]
    LimitConflict {
        /// The lock.
        name: String,
        /// The limit in force.
        limit: u32,
        /// The limit of the request.
        asked: u32,
    },
    /// The token that a convert replaces is no longer current.
    #[error("lock {name} is no longer held with token {token}{}", reason_suffix(.reason))]
    NotHeld {
        /// The token.
        token: FencingToken,
        /// The lock.
        name: String,
        /// The reason, if it is remembered.
        reason: Option<LossReason>,
    },
    /// The command needs a higher format level than the cluster has, or would lower the level.
    #[error(
        "this operation needs format level {needed}, but the cluster is at level {level}: run `leasehold cluster \
         raise-level` once every node supports it"
    )]
    Level {
        /// The level that the command needs or asks for.
        needed: u32,
        /// The level in force.
        level: u32,
    },
    /// The cluster took the place of a lost one, and has not opened yet. For an acquire, this attempt and earlier ones
    /// are over.
    #[error("the cluster was restored, and {}", describe_grace_period(*left_ms))]
    Quiet {
        /// Log time that is left, in ms. 0: only nodes that have not joined yet are missing.
        left_ms: u64,
    },
    /// The caller may not do this.
    #[error(transparent)]
    Denied(#[from] DenialReason),
}

/// When a cluster in its quiet time opens, in words for people.
#[must_use]
pub fn describe_grace_period(left_ms: u64) -> String {
    const MINUTE: u64 = 60_000;
    match left_ms {
        0 => "starts granting locks once all nodes in --peers have joined".to_owned(),
        1..=120_000 => format!("starts granting locks in {} s", left_ms.div_ceil(1_000)),
        120_001..=7_200_000 => format!("starts granting locks in {} min", left_ms.div_ceil(MINUTE)),
        _ => format!("starts granting locks in {} h", left_ms.div_ceil(60 * MINUTE)),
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
