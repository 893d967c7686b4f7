//! JSON for locks, with their holders, waiters and most recent loss.

use std::num::{NonZeroI32, NonZeroU64};

use leasehold_proto::v1::{Grant, Holder, LockInfo, Loss, Mode, Reservation, SemaphoreInfo, Waiter};
use serde::Serialize;

use crate::{ValueJson, mode_name, non_empty, reason_name};

/// A holder of a lock.
#[derive(Debug, Serialize)]
pub struct HolderJson<'a> {
    token: String,
    owner: &'a str,
    lease: &'a str,
    #[serde(flatten)]
    mode: ModeJson,
    held_ms: u64,
    left_ms: u64,
    metadata: &'a str,
    actor: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    principal: Option<&'a str>,
    version: u64,
    #[serde(flatten)]
    value: ValueJson,
    #[serde(flatten)]
    slots: SlotsJson<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    min_hold_ms: Option<NonZeroU64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    lock_delay_ms: Option<NonZeroU64>,
    /// This and `renewed` are omitted if the node did not report the lease.
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl_ms: Option<NonZeroU64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    renewed: Option<bool>,
}

impl<'a> From<&'a Holder> for HolderJson<'a> {
    fn from(holder: &'a Holder) -> Self {
        Self {
            token: holder.token.to_string(),
            owner: &holder.owner,
            lease: &holder.lease,
            mode: ModeJson::new(holder.mode(), holder.permits, holder.limit),
            held_ms: holder.held_ms,
            left_ms: holder.left_ms,
            metadata: &holder.metadata,
            actor: non_empty(&holder.actor),
            principal: non_empty(&holder.principal),
            version: holder.version,
            value: holder.value.as_slice().into(),
            slots: SlotsJson::new(slots_of(&holder.slot, &holder.slots)),
            min_hold_ms: NonZeroU64::new(holder.min_hold_ms),
            lock_delay_ms: NonZeroU64::new(holder.lock_delay_ms),
            ttl_ms: NonZeroU64::new(holder.ttl_ms),
            renewed: (holder.ttl_ms > 0).then_some(holder.renewed),
        }
    }
}

/// A lock mode, with the permit count and limit for a semaphore.
#[derive(Debug, Serialize)]
pub struct ModeJson {
    mode: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    permits: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    limit: Option<u32>,
}

impl ModeJson {
    /// `permits` and `limit` are ignored unless the mode is [`Mode::Permits`].
    #[must_use]
    pub fn new(mode: Mode, permits: u32, limit: u32) -> Self {
        let (permits, limit) = if mode == Mode::Permits { (Some(permits), Some(limit)) } else { (None, None) };
        Self { mode: mode_name(mode), permits, limit }
    }
}

/// The slots of a grant, and `slot` if there is exactly one.
#[derive(Debug, Default, Serialize)]
pub struct SlotsJson<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    slot: Option<u32>,
    #[serde(skip_serializing_if = "<[u32]>::is_empty")]
    slots: &'a [u32],
}

impl<'a> SlotsJson<'a> {
    #[must_use]
    pub fn new(slots: &'a [u32]) -> Self {
        Self { slot: if let [slot] = slots { Some(*slot) } else { None }, slots }
    }
}

/// Returns the slots in a message that has both fields. A node of 0.7.0 sets only `slot`.
#[must_use]
pub fn slots_of<'a>(slot: &'a Option<u32>, slots: &'a [u32]) -> &'a [u32] {
    if slots.is_empty() { slot.as_slice() } else { slots }
}

/// A stored limit, and its use.
#[derive(Debug, Serialize)]
struct SemaphoreJson<'a> {
    limit: u32,
    excluded: &'a [u32],
    used_permits: u64,
    draining_slots: &'a [u32],
}

impl<'a> From<&'a SemaphoreInfo> for SemaphoreJson<'a> {
    fn from(SemaphoreInfo { limit, excluded, used_permits, draining_slots, .. }: &'a SemaphoreInfo) -> Self {
        Self { limit: *limit, excluded, used_permits: *used_permits, draining_slots }
    }
}

/// A lock that was granted.
#[derive(Debug, Serialize)]
pub struct GrantJson<'a> {
    name: &'a str,
    #[serde(flatten)]
    mode: ModeJson,
    token: String,
    #[serde(flatten)]
    slots: SlotsJson<'a>,
}

impl<'a> GrantJson<'a> {
    /// Creates the JSON for a lock that is held under `token`.
    #[must_use]
    pub fn new(name: &'a str, mode: ModeJson, token: u64) -> Self {
        Self { name, mode, token: token.to_string(), slots: SlotsJson::default() }
    }

    #[must_use]
    pub fn with_slots(self, slots: &'a [u32]) -> Self {
        Self { slots: SlotsJson::new(slots), ..self }
    }
}

impl<'a> From<&'a Grant> for GrantJson<'a> {
    fn from(grant: &'a Grant) -> Self {
        let mode = if grant.mode() == Mode::Unspecified { Mode::Exclusive } else { grant.mode() };
        Self::new(&grant.name, ModeJson::new(mode, grant.permits, grant.limit), grant.token).with_slots(&grant.slots)
    }
}

#[derive(Debug, Serialize)]
struct WaiterJson<'a> {
    position: u32,
    owner: &'a str,
    #[serde(flatten)]
    mode: ModeJson,
    waited_ms: u64,
    left_ms: u64,
    lease: Option<&'a str>,
    actor: Option<&'a str>,
    metadata: &'a str,
    #[serde(rename = "converts")]
    converted_token: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    priority: Option<NonZeroI32>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    oversized: bool,
}

impl<'a> From<&'a Waiter> for WaiterJson<'a> {
    fn from(waiter: &'a Waiter) -> Self {
        Self {
            position: waiter.position,
            owner: &waiter.owner,
            mode: ModeJson::new(waiter.mode(), waiter.permits, waiter.limit),
            waited_ms: waiter.waited_ms,
            left_ms: waiter.left_ms,
            lease: non_empty(&waiter.lease),
            actor: non_empty(&waiter.actor),
            metadata: &waiter.metadata,
            converted_token: (waiter.converts != 0).then(|| waiter.converts.to_string()),
            priority: NonZeroI32::new(waiter.priority),
            oversized: waiter.oversized,
        }
    }
}

#[derive(Debug, Serialize)]
struct ReservationJson<'a> {
    token: String,
    owner: &'a str,
    #[serde(flatten)]
    mode: ModeJson,
    #[serde(flatten)]
    slots: SlotsJson<'a>,
    left_ms: u64,
}

impl<'a> From<&'a Reservation> for ReservationJson<'a> {
    fn from(reservation: &'a Reservation) -> Self {
        Self {
            token: reservation.token.to_string(),
            owner: &reservation.owner,
            mode: ModeJson::new(reservation.mode(), reservation.permits, reservation.limit),
            slots: SlotsJson::new(slots_of(&reservation.slot, &reservation.slots)),
            left_ms: reservation.left_ms,
        }
    }
}

/// How a lock was lost.
#[derive(Debug, Serialize)]
pub struct LossJson<'a> {
    token: String,
    reason: Option<String>,
    note: &'a str,
    ago_ms: u64,
}

impl<'a> From<&'a Loss> for LossJson<'a> {
    fn from(loss: &'a Loss) -> Self {
        let reason = reason_name(loss.reason());
        Self { token: loss.token.to_string(), reason, note: &loss.note, ago_ms: loss.ago_ms }
    }
}

/// A lock, with its holders and waiters.
#[derive(Debug, Serialize)]
pub struct LockJson<'a> {
    namespace: &'a str,
    name: &'a str,
    holders: Vec<HolderJson<'a>>,
    holder_count: u32,
    waiters: Vec<WaiterJson<'a>>,
    waiter_count: u32,
    delay_left_ms: u64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    reservations: Vec<ReservationJson<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    semaphore: Option<SemaphoreJson<'a>>,
    #[serde(rename = "last_lost")]
    last_loss: Option<LossJson<'a>>,
    revision: u64,
}

impl<'a> From<&'a LockInfo> for LockJson<'a> {
    fn from(lock: &'a LockInfo) -> Self {
        Self {
            namespace: &lock.namespace,
            name: &lock.name,
            holders: lock.holders.iter().map(Into::into).collect(),
            holder_count: lock.holder_count,
            waiters: lock.waiters.iter().map(Into::into).collect(),
            waiter_count: lock.waiter_count,
            delay_left_ms: lock.delay_left_ms,
            reservations: lock.reservations.iter().map(Into::into).collect(),
            semaphore: lock.semaphore.as_ref().map(Into::into),
            last_loss: lock.loss.as_ref().map(Into::into),
            revision: lock.revision,
        }
    }
}
