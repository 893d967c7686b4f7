//! Row types.
//!
//! Derived data is not stored; it is rebuilt on restore. In memory, leases and grants refer to other rows by slot.
//! [`super::stored_rows`] replaces the slots with keys for encoding.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;
use std::sync::Arc;

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::change_tracker::{BodyHash, DirtyState};
use super::details::CowDetails;
use super::keys::{LockKey, QueueKey, WaiterId};
use super::permit_slots::{PermitSlot, Slots};
use crate::codec::tail::tail;
use crate::containers::slab::SlotId;
use crate::containers::token_list::TokenList;
use crate::{
    Attempt, ClusterId, Deadlock, EntryId, FencingToken, LEVEL_LOCK_CALLS, LEVEL_MIN, LEVEL_PATTERN_STATES,
    LEVEL_PRIORITIES, LEVEL_REDIS_MOVES, LEVEL_RENEWAL_COUNTS, LEVEL_SETTINGS, LeaseId, LeaseRequest, Limits, LogTime,
    LossReason, Mode, RedisMove, Rejection, ReplacedCluster, RequestId, Setting,
};

/// Placeholder for the session ID in the `Actor` key of a hold (`LeaseRequest::Hold`). Each hold has its own lease, so
/// that lease cannot group an actor's holds. No real lease has this ID.
pub const HOLD_ACTOR_SCOPE: LeaseId = LeaseId(0);

/// State that is not part of any table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Header {
    pub(crate) cluster: Option<ClusterId>,
    pub(crate) last_applied: Option<EntryId>,
    pub(crate) membership: Option<(EntryId, Vec<u8>)>,
    pub(crate) now: LogTime,
    pub(crate) level: u32,
    pub(crate) next_token: u64,
    pub(crate) next_lease: u64,
    pub(crate) next_waiter: u64,
    pub(crate) next_sequence: u64,
    pub(crate) next_delay_id: u64,
    /// The cluster-wide limits, which apply unless a namespace overrides them.
    pub(crate) limits: Limits,
    /// Sorted.
    #[serde(skip)]
    pub(crate) settings: Vec<Setting>,
    /// Unix time minus log time, modulo 2^64. Maintained only while locks are tracked.
    #[serde(skip)]
    pub(crate) wall_clock_offset_ms: u64,
    /// The tracked patterns that an admin of their namespace set (M127), by namespace.
    #[serde(skip)]
    pub(crate) delegated_patterns: BTreeMap<String, BTreeSet<String>>,
    /// Sorted by namespace and user.
    #[serde(skip)]
    pub(crate) redis_moves: Vec<RedisMove>,
}

tail!(Header {
    1 => settings since LEVEL_SETTINGS,
    2 => wall_clock_offset_ms since LEVEL_SETTINGS,
    3 => delegated_patterns since LEVEL_PATTERN_STATES,
    4 => redis_moves since LEVEL_REDIS_MOVES,
});

impl Default for Header {
    fn default() -> Self {
        Self {
            cluster: None,
            last_applied: None,
            membership: None,
            now: LogTime(0),
            level: LEVEL_MIN,
            next_token: 1,
            next_lease: 1,
            next_waiter: 1,
            next_sequence: 1,
            next_delay_id: 1,
            limits: Limits::default(),
            settings: Vec::new(),
            wall_clock_offset_ms: 0,
            delegated_patterns: BTreeMap::new(),
            redis_moves: Vec::new(),
        }
    }
}

/// The right to hold locks for a limited time. Every grant is attached to a lease.
#[derive(Debug)]
pub(crate) struct Lease {
    pub(crate) namespace: SlotId,
    pub(crate) ttl_ms: u64,
    pub(crate) deadline: LogTime,
    pub(crate) renewal_state: RenewalState,
    /// Number of this lease's grants that were force-released.
    pub(crate) force_release_count: u32,
    /// Set if the lease is a session, that is, one that a client opened explicitly.
    pub(crate) session: Option<Box<Session>>,
    pub(crate) grants: TokenList,
    /// The deadline under which the lease is filed in the deadline index. It can be earlier than `deadline`. See
    /// [`super::deadlines`].
    pub(crate) indexed_deadline: LogTime,
    pub(crate) dirty_state: DirtyState,
}

impl Lease {
    /// Creates a lease that is not a session and has no grants yet.
    pub(crate) fn new(namespace: SlotId, ttl_ms: u64, deadline: LogTime, renewal_state: RenewalState) -> Self {
        Self {
            namespace,
            ttl_ms,
            deadline,
            renewal_state,
            force_release_count: 0,
            session: None,
            grants: TokenList::Empty,
            indexed_deadline: LogTime(0),
            dirty_state: DirtyState::default(),
        }
    }

    /// Returns the ID under which deadlock detection groups the actors of this lease: `HOLD_ACTOR_SCOPE` for a hold,
    /// and otherwise `id`, which must be this lease's ID.
    pub(crate) fn actor_scope(&self, id: LeaseId) -> LeaseId {
        if self.renewal_state.is_hold() { HOLD_ACTOR_SCOPE } else { id }
    }
}

/// Whether and how often the holder has renewed a lease. Values from 2 up count renewals. The encoding is compatible
/// with the enum used by format levels that do not count renewals.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RenewalState(u32);

impl RenewalState {
    /// Granted immediately, so it needs no confirmation, and not renewed since.
    pub(crate) const CONFIRMED: Self = Self(0);
    /// Granted after a wait, with no request from the holder since. Never used for sessions.
    pub(crate) const UNCONFIRMED: Self = Self(1);
    /// Flag for a lease created by `LeaseRequest::Hold`. It stays set for the life of the lease. Like
    /// [`Self::CONFIRMED`], such a lease needs no confirmation, because every request from its client renews it.
    pub(crate) const HOLD_BIT: Self = Self(1 << 31);
    /// A hold whose grant no node has returned, and that no node returns before it is renewed (M117, M137, M138).
    pub(crate) const UNCONFIRMED_HOLD: Self = Self(Self::HOLD_BIT.0 | Self::UNCONFIRMED.0);

    /// Returns whether this is the lease of a hold, which ends as soon as any of its grants ends.
    pub(crate) fn is_hold(self) -> bool {
        self.0 & Self::HOLD_BIT.0 != 0
    }

    /// See [`crate::StateMachine::renewal_count`].
    pub(crate) fn renewal_count(self) -> u32 {
        (self.0 & !Self::HOLD_BIT.0).saturating_sub(1)
    }

    pub(super) fn after_renewal(self, level: u32) -> Self {
        let counted = if level >= LEVEL_RENEWAL_COUNTS { self.renewal_count() } else { 0 };
        let kind = self.0 & Self::HOLD_BIT.0;
        Self((counted + 2).min(Self::HOLD_BIT.0 - 1) | kind)
    }
}

/// The fields of a lease that only a session has. See [`Lease::session`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Session {
    pub(crate) owner: Arc<str>,
    pub(crate) metadata: Box<str>,
    pub(crate) opened_at: LogTime,
    /// Hash of the command that opened the session.
    pub(crate) body_hash: BodyHash,
    /// The session's waiters, excluding upgrades, which are attached to their grants.
    #[serde(skip)]
    pub(crate) waits: BTreeSet<WaiterId>,
    /// Total number of locks that these waiters request.
    #[serde(skip)]
    pub(crate) queued_lock_count: u32,
}

/// A held lock.
#[derive(Debug)]
pub(crate) struct Grant {
    pub(crate) slots: GrantSlots,
    pub(crate) mode: Mode,
    pub(crate) permit_slot: Option<PermitSlot>,
    pub(crate) granted_at: LogTime,
    pub(crate) owner: Arc<str>,
    pub(crate) details: CowDetails,
    pub(crate) dirty_state: DirtyState,
}

impl Grant {
    pub(crate) fn permit_slots(&self) -> Slots<'_> {
        Slots(self.permit_slot, &self.details.slot_list)
    }
}

/// The slots of the rows that a grant refers to. Those rows outlive the grant.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct GrantSlots {
    pub(crate) lock: SlotId,
    pub(crate) lease: SlotId,
    pub(crate) request: SlotId,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RequestedLock {
    pub(crate) lock: LockKey,
    pub(crate) mode: Mode,
}

/// The parameters of an acquire. A waiter stores its claim, and grants are created from it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Claim {
    pub(crate) request: RequestId,
    pub(crate) namespace: Arc<str>,
    /// Distinct locks, at least one.
    pub(crate) locks: Box<[RequestedLock]>,
    pub(crate) lease: LeaseRequest,
    /// The owner of the new grants. For a conversion, this is empty, as is everything in `details` except the actor,
    /// because the converted grant keeps its existing values.
    pub(crate) owner: Arc<str>,
    pub(crate) details: CowDetails,
    #[serde(skip)]
    pub(crate) priority: i32,
}

impl Claim {
    /// Returns the key of the waiter with this claim and number.
    pub(crate) fn queue_key(&self, id: WaiterId) -> QueueKey {
        QueueKey::new(self.priority, id)
    }

    pub(crate) fn mode_of(&self, lock: &LockKey) -> Option<Mode> {
        self.locks.iter().find(|requested| requested.lock == *lock).map(|requested| requested.mode)
    }

    /// Returns the token of the grant that this claim converts, if any.
    pub(crate) fn converted_token(&self) -> Option<FencingToken> {
        match self.lease {
            LeaseRequest::Convert { token } => Some(token),
            LeaseRequest::Dedicated { .. } | LeaseRequest::Session { .. } | LeaseRequest::Hold { .. } => None,
        }
    }

    /// Returns the number of lock delays that this claim may cause.
    pub(crate) fn lock_delay_count(&self) -> usize {
        if self.details.lock_delay_ms == 0 { 0 } else { self.locks.len() }
    }
}

/// A queued acquire.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Waiter {
    pub(crate) claim: Claim,
    pub(crate) queued_at: LogTime,
    pub(crate) deadline: LogTime,
    /// The node that sent the latest request of this hold, if it did so for a `Lock` call.
    #[serde(skip)]
    pub(crate) serving_node: Option<u64>,
    #[serde(skip)]
    pub(crate) dirty_state: DirtyState,
}

tail!(Claim { ..details, 32 => priority since LEVEL_PRIORITIES, });
tail!(Waiter { ..claim, 65 => serving_node since LEVEL_LOCK_CALLS, });

/// The recorded state of a request ID.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Request {
    /// The last attempt that was applied or canceled.
    pub(crate) attempt: Attempt,
    /// Hash of the acquire's body, or `None` if only a cancel has been applied.
    pub(crate) body_hash: Option<BodyHash>,
    pub(crate) state: RequestState,
    pub(crate) dirty_state: DirtyState,
}

/// Bit that is set in the stored attempt number if the request was [resent](Request::was_resent). When it is clear, the
/// encoding is the same as at format levels below [`crate::LEVEL_RESEND_TRACKING`].
const RESENT_FLAG: u64 = 1 << 32;

impl Serialize for Request {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let resent_flag = if self.was_resent() { RESENT_FLAG } else { 0 };
        (u64::from(self.attempt) | resent_flag, &self.body_hash, &self.state).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Request {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (attempt_and_flag, body, state) = <(u64, Option<BodyHash>, RequestState)>::deserialize(deserializer)?;
        let attempt = Attempt::try_from(attempt_and_flag & !RESENT_FLAG).map_err(D::Error::custom)?;
        Ok(Self::new(attempt, body, state.with_resent(attempt_and_flag & RESENT_FLAG != 0)))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum RequestState {
    Waiting {
        waiter: WaiterId,
        /// See [`Request::was_resent`].
        #[serde(skip)]
        resent: bool,
    },
    /// The request was granted `lock_count` consecutive tokens starting at `first_token`, of which `live_grant_count`
    /// are still held.
    Granted {
        first_token: FencingToken,
        lock_count: u32,
        /// Whether the request is a conversion, whose grant replaced another one.
        converted: bool,
        #[serde(skip)]
        live_grant_count: u32,
        /// See [`Request::was_resent`].
        #[serde(skip)]
        resent: bool,
    },
    /// A try-lock was denied because a lock was held. This is recorded so that a delayed earlier attempt has no effect.
    /// The response to a duplicate reports the lock's current holders.
    TryLockDenied { until: LogTime },
    /// The request was rejected because of the current state. This is also recorded so that a delayed attempt has no
    /// effect. A duplicate gets the same rejection.
    Rejected { rejection: Box<RecordedRejection>, until: LogTime },
    /// A tombstone: the wait or the grant has ended.
    Ended { reason: LossReason, token: Option<NonZeroToken>, until: LogTime },
}

impl RequestState {
    pub(crate) fn ended(reason: LossReason, token: Option<FencingToken>, until: LogTime) -> Self {
        Self::Ended { reason, token: token.and_then(|token| NonZeroToken::new(token.0)), until }
    }

    /// Returns whether the request is waiting or holds locks.
    pub(crate) fn is_live(&self) -> bool {
        matches!(self, Self::Waiting { .. } | Self::Granted { .. })
    }

    /// Returns the rejection of a request whose wait was cancelled for good (M151).
    pub(crate) fn cancellation(&self) -> Option<&Rejection> {
        let Self::Rejected { rejection, .. } = self else { return None };
        match &**rejection {
            RecordedRejection::Rejected(cancelled @ Rejection::WaitCancelled { .. }) => Some(cancelled),
            _ => None,
        }
    }

    /// Returns this state with the [`Request::was_resent`] flag set to `value`.
    pub(crate) fn with_resent(mut self, value: bool) -> Self {
        if let Self::Waiting { resent, .. } | Self::Granted { resent, .. } = &mut self {
            *resent = value;
        }
        self
    }
}

/// A fencing token, stored as a nonzero integer so that an `Option` of it needs no extra space.
pub(crate) type NonZeroToken = NonZeroU64;

pub(crate) fn to_fencing_token(number: Option<NonZeroToken>) -> Option<FencingToken> {
    number.map(|number| FencingToken(number.get()))
}

/// A rejection that depends on the state, so the same request could succeed later.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum RecordedRejection {
    Rejected(Rejection),
    Deadlock(Deadlock),
}

impl Request {
    pub(crate) fn new(attempt: Attempt, body_hash: Option<BodyHash>, state: RequestState) -> Self {
        Self { attempt, body_hash, state, dirty_state: DirtyState::default() }
    }

    /// Returns whether a duplicate of the request has been applied: one with the same attempt while it was waiting, or
    /// any attempt since it was granted. Several calls may then report the grant to the client, so no single call may
    /// undo it. The flag is stored in `RequestState`, which has spare space.
    pub(crate) fn was_resent(&self) -> bool {
        matches!(self.state, RequestState::Waiting { resent: true, .. } | RequestState::Granted { resent: true, .. })
    }

    /// Returns the last log time at which the request is retained, or `None` while it is waiting or holds locks.
    pub(crate) fn retention_deadline(&self) -> Option<LogTime> {
        match &self.state {
            RequestState::Waiting { .. } | RequestState::Granted { .. } => None,
            RequestState::TryLockDenied { until }
            | RequestState::Rejected { until, .. }
            | RequestState::Ended { until, .. } => Some(*until),
        }
    }
}

/// The low-water mark of a client instance. Requests with lower counters are rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClientInstance {
    pub(crate) low_water_mark: u64,
    pub(crate) retain_until: LogTime,
    /// See [`Lease::indexed_deadline`].
    #[serde(skip)]
    pub(crate) indexed_deadline: LogTime,
    #[serde(skip)]
    pub(crate) dirty_state: DirtyState,
}

tail!(ClientInstance {});

/// Records why a lock was most recently lost.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LossRecord {
    /// Orders the records for eviction. The lowest number is evicted first.
    pub(crate) sequence: u64,
    pub(crate) token: FencingToken,
    pub(crate) reason: LossReason,
    pub(crate) lost_at: LogTime,
    /// The reason given for a force-release.
    pub(crate) note: Option<Box<str>>,
    #[serde(skip)]
    pub(crate) dirty_state: DirtyState,
}

tail!(LossRecord {});
tail!((LockKey, LossRecord): (_, loss) => loss);

/// A period during which a lock cannot be granted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LockDelay {
    /// Identifies the delay in the deadline index.
    pub(crate) id: u64,
    /// End of the delay, inclusive.
    pub(crate) until: LogTime,
    #[serde(skip)]
    pub(crate) dirty_state: DirtyState,
}

tail!(LockDelay {});

/// Records why a lease ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LeaseEnd {
    /// Orders the records for eviction. The lowest number is evicted first.
    pub(crate) sequence: u64,
    pub(crate) reason: LossReason,
}

/// Details of the restore that created this cluster. Absent if the cluster did not replace another one.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RestoreRecord {
    /// End of the grace period, inclusive, or `None` once it is over.
    pub(crate) grace_period_end: Option<LogTime>,
    pub(crate) replaced_clusters: Vec<ReplacedCluster>,
    #[serde(skip)]
    pub(crate) dirty_state: DirtyState,
}

tail!(RestoreRecord {});
