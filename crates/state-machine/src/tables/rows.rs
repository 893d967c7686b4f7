//! The rows of the tables.
//!
//! What follows from other rows is not stored, and is rebuilt on restore. Leases and grants know the slots of the rows
//! that they refer to. [`super::stored`] puts the names in when they are encoded.

use std::collections::BTreeSet;
use std::num::NonZeroU64;
use std::sync::Arc;

use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::change_tracker::{BodyHash, DirtyState};
use super::details::Extras;
use super::keys::{LockKey, WaiterId};
use crate::codec::tail::tail;
use crate::containers::slots::SlotId;
use crate::containers::token_list::TokenList;
use crate::{
    Attempt, ClusterId, Deadlock, EntryId, FencingToken, LEVEL_MIN, LEVEL_RENEWAL_COUNTS, LeaseId, LeaseRequest,
    Limits, LogTime, LossReason, Mode, Rejection, ReplacedCluster, RequestId,
};

/// Stands for the session of an actor that uses holds, because each of these has a lease of its own. No lease has this
/// id.
pub const HOLD_ACTOR_SCOPE: LeaseId = LeaseId(0);

/// All state that is in no table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Header {
    pub(crate) cluster: Option<ClusterId>,
    pub(crate) applied: Option<EntryId>,
    pub(crate) membership: Option<(EntryId, Vec<u8>)>,
    pub(crate) now: LogTime,
    pub(crate) level: u32,
    pub(crate) next_token: u64,
    pub(crate) next_lease: u64,
    pub(crate) next_waiter: u64,
    pub(crate) next_sequence: u64,
    pub(crate) next_delay: u64,
    /// For every namespace without limits of its own.
    pub(crate) limits: Limits,
}

tail!(Header {});

impl Default for Header {
    fn default() -> Self {
        Self {
            cluster: None,
            applied: None,
            membership: None,
            now: LogTime(0),
            level: LEVEL_MIN,
            next_token: 1,
            next_lease: 1,
            next_waiter: 1,
            next_sequence: 1,
            next_delay: 1,
            limits: Limits::default(),
        }
    }
}

/// The right to hold locks for a limited time. Grants hang on it.
#[derive(Debug)]
pub(crate) struct Lease {
    pub(crate) namespace: SlotId,
    pub(crate) ttl_ms: u64,
    pub(crate) deadline: LogTime,
    pub(crate) renewal_state: RenewalState,
    /// How many of its grants were ended by force.
    pub(crate) forced_releases: u32,
    /// Set for a session, which is a lease that a client opened itself.
    pub(crate) session: Option<Box<Session>>,
    pub(crate) grants: TokenList,
    /// The deadline in the index, which can be an earlier one: see [`super::deadlines`].
    pub(crate) indexed_deadline: LogTime,
    pub(crate) dirty_state: DirtyState,
}

impl Lease {
    /// The lease by which the actors of its grants are known. `own` is its id.
    pub(crate) fn actor_scope(&self, id: LeaseId) -> LeaseId {
        if self.renewal_state.is_hold() { HOLD_ACTOR_SCOPE } else { id }
    }
}

/// The contact with the holder of a lease. From 2 on, the number counts its renewals. (It is encoded like an enum,
/// which it was before renewals were counted.)
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RenewalState(u32);

impl RenewalState {
    /// It was answered at once, and has sent nothing since.
    pub(crate) const CONFIRMED: Self = Self(0);
    /// Its grant ended a wait, and it has sent nothing since. Never for a session.
    pub(crate) const UNCONFIRMED: Self = Self(1);
    /// The same as [`Self::CONFIRMED`], for the lease of a hold. Each send of its client renews it, so none need be
    /// confirmed. The bit stays for the life of the lease.
    pub(crate) const HOLD_FLAG: Self = Self(1 << 31);

    /// Whether the lease ends with the first of its grants that ends.
    pub(crate) fn is_hold(self) -> bool {
        self.0 & Self::HOLD_FLAG.0 != 0
    }

    /// See [`crate::StateMachine::renewals`].
    pub(crate) fn renewal_count(self) -> u32 {
        (self.0 & !Self::HOLD_FLAG.0).saturating_sub(1)
    }

    pub(super) fn after_renewal(self, level: u32) -> Self {
        let counted = if level >= LEVEL_RENEWAL_COUNTS { self.renewal_count() } else { 0 };
        let kind = self.0 & Self::HOLD_FLAG.0;
        Self((counted + 2).min(Self::HOLD_FLAG.0 - 1) | kind)
    }
}

/// See [`Lease::session`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Session {
    pub(crate) owner: Arc<str>,
    pub(crate) metadata: Box<str>,
    pub(crate) since: LogTime,
    /// Hash of the command that opened it.
    pub(crate) body_hash: BodyHash,
    /// Its waiting requests. An upgrade is not among them: it hangs on its grant.
    #[serde(skip)]
    pub(crate) waits: BTreeSet<WaiterId>,
    /// How many locks these requests await.
    #[serde(skip)]
    pub(crate) queued_lock_count: u32,
}

/// A lock that is held.
#[derive(Debug)]
pub(crate) struct Grant {
    pub(crate) slots: GrantSlots,
    pub(crate) mode: Mode,
    pub(crate) since: LogTime,
    pub(crate) owner: Arc<str>,
    pub(crate) extras: Extras,
    pub(crate) dirty_state: DirtyState,
}

/// The slots of the rows that a grant refers to. They exist as long as the grant does.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct GrantSlots {
    pub(crate) lock: SlotId,
    pub(crate) lease: SlotId,
    pub(crate) request: SlotId,
}

/// A lock that an acquire asks for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RequestedLock {
    pub(crate) lock: LockKey,
    pub(crate) mode: Mode,
}

/// What an acquire asks for. A waiter keeps it, and grants are made from it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Claim {
    pub(crate) request: RequestId,
    pub(crate) namespace: Arc<str>,
    /// Distinct locks, at least one.
    pub(crate) locks: Box<[RequestedLock]>,
    pub(crate) lease: LeaseRequest,
    /// Empty for a convert, like all that follows except the actor: its grant keeps what it has.
    pub(crate) owner: Arc<str>,
    pub(crate) extras: Extras,
}

impl Claim {
    /// The token of the grant that this one is to replace.
    pub(crate) fn converted_token(&self) -> Option<FencingToken> {
        match self.lease {
            LeaseRequest::Convert { token } => Some(token),
            LeaseRequest::Own { .. } | LeaseRequest::Session { .. } | LeaseRequest::Hold { .. } => None,
        }
    }

    /// How many lock-delays it may cause.
    pub(crate) fn lock_delay_count(&self) -> usize {
        if self.extras.lock_delay_ms == 0 { 0 } else { self.locks.len() }
    }
}

/// A queued acquire.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Waiter {
    pub(crate) claim: Claim,
    pub(crate) since: LogTime,
    pub(crate) deadline: LogTime,
    #[serde(skip)]
    pub(crate) dirty_state: DirtyState,
}

tail!(Waiter: Waiter { claim: Claim { extras, .. }, .. } => extras);

/// What is known of a request id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Request {
    /// The last attempt that was applied or cancelled.
    pub(crate) attempt: Attempt,
    /// Hash of the acquire's body. None: only its cancel was seen.
    pub(crate) body_hash: Option<BodyHash>,
    pub(crate) state: RequestState,
    pub(crate) dirty_state: DirtyState,
}

/// Added to the stored attempt if the request was [asked again](Request::asked_again). A row without it has the same
/// bytes as below [`crate::LEVEL_RESEND_TRACKING`].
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
        Ok(Self::new(attempt, body, state.resent(attempt_and_flag & RESENT_FLAG != 0)))
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum RequestState {
    Waiting {
        waiter: WaiterId,
        /// See [`Request::asked_again`].
        #[serde(skip)]
        resent: bool,
    },
    /// Its tokens are `locks` numbers from `first` on. `live` of them are still held.
    Granted {
        first_token: FencingToken,
        lock_count: u32,
        /// It is a convert, so its grant took the place of another one.
        converted: bool,
        #[serde(skip)]
        live_grant_count: u32,
        /// See [`Request::asked_again`].
        #[serde(skip)]
        resent: bool,
    },
    /// A try was refused because a lock was held. This is remembered so that a delayed earlier attempt has no effect. A
    /// repeated send is told who holds the lock then.
    Held { until: LogTime },
    /// Refused because of the state of the tables. This is remembered for the same reason, and a repeated send is told
    /// the same.
    Rejected { rejection: Box<RecordedRejection>, until: LogTime },
    /// A tombstone: the wait or the grant has ended.
    Ended { reason: LossReason, token: Option<NonZeroToken>, until: LogTime },
}

impl RequestState {
    /// The same state with this value of [`Request::asked_again`].
    pub(crate) fn resent(mut self, value: bool) -> Self {
        if let Self::Waiting { resent, .. } | Self::Granted { resent, .. } = &mut self {
            *resent = value;
        }
        self
    }
}

/// Never 0, so that an optional token takes no more room.
pub(crate) type NonZeroToken = NonZeroU64;

pub(crate) fn to_fencing_token(number: Option<NonZeroToken>) -> Option<FencingToken> {
    number.map(|number| FencingToken(number.get()))
}

/// A refusal that could turn out differently later.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum RecordedRejection {
    Rejected(Rejection),
    Deadlock(Deadlock),
}

impl Request {
    pub(crate) fn new(attempt: Attempt, body_hash: Option<BodyHash>, state: RequestState) -> Self {
        Self { attempt, body_hash, state, dirty_state: DirtyState::default() }
    }

    /// Whether another send of the request was applied: while it waits, of the same attempt, and since its grant, of
    /// any. Then several calls may tell the client of the grant, so none of them may take it back alone. (The state has
    /// room for this.)
    pub(crate) fn was_resent(&self) -> bool {
        matches!(self.state, RequestState::Waiting { resent: true, .. } | RequestState::Granted { resent: true, .. })
    }

    /// The last moment at which this is remembered. None while it waits or holds.
    pub(crate) fn retention_deadline(&self) -> Option<LogTime> {
        match &self.state {
            RequestState::Waiting { .. } | RequestState::Granted { .. } => None,
            RequestState::Held { until } | RequestState::Rejected { until, .. } | RequestState::Ended { until, .. } => {
                Some(*until)
            }
        }
    }
}

impl RequestState {
    pub(crate) fn ended(reason: LossReason, token: Option<FencingToken>, until: LogTime) -> Self {
        Self::Ended { reason, token: token.and_then(|token| NonZeroToken::new(token.0)), until }
    }

    /// Whether it waits or holds.
    pub(crate) fn is_live(&self) -> bool {
        matches!(self, Self::Waiting { .. } | Self::Granted { .. })
    }
}

/// The mark of a client instance. Requests with lower counters are refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClientInstance {
    pub(crate) low_water_mark: u64,
    pub(crate) until: LogTime,
    /// See [`Lease::indexed_deadline`].
    #[serde(skip)]
    pub(crate) indexed_deadline: LogTime,
    #[serde(skip)]
    pub(crate) dirty_state: DirtyState,
}

tail!(ClientInstance {});

/// Why a lock was last lost.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LossRecord {
    /// Its age: the lowest number is forgotten first.
    pub(crate) sequence: u64,
    pub(crate) token: FencingToken,
    pub(crate) reason: LossReason,
    pub(crate) at: LogTime,
    /// The reason that a forced release gave.
    pub(crate) note: Option<Box<str>>,
    #[serde(skip)]
    pub(crate) dirty_state: DirtyState,
}

tail!(LossRecord {});
tail!((LockKey, LossRecord): (_, loss) => loss);

/// A lock that cannot be granted for now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LockDelay {
    /// Names it in the deadline index.
    pub(crate) number: u64,
    /// Its last moment.
    pub(crate) until: LogTime,
    #[serde(skip)]
    pub(crate) dirty_state: DirtyState,
}

tail!(LockDelay {});

/// Why a lease ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LeaseEnd {
    /// Its age: the lowest number is forgotten first.
    pub(crate) sequence: u64,
    pub(crate) reason: LossReason,
}

/// What the cluster remembers of its founding. One that took nobody's place has no such row.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RestoreRecord {
    /// The last moment of the quiet time. None once the cluster has opened.
    pub(crate) grace_period_end: Option<LogTime>,
    pub(crate) replaced_clusters: Vec<ReplacedCluster>,
    #[serde(skip)]
    pub(crate) dirty_state: DirtyState,
}

tail!(RestoreRecord {});
