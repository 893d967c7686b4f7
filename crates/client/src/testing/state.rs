//! The fake's grants, reservations and leases. Lookups are linear, because a unit test has few locks.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_proto::v1::{self, EventType, LossReason, WatchEvent};

use super::events::EventLog;
use super::queue::Request;
use super::response::response;
use crate::clock::Moment;
use crate::mode::LockMode;

pub(super) const NAMESPACE: &str = "default";

/// A grant of more permits has no slots.
const SLOTS_MAX: u32 = 256;

#[derive(Debug)]
pub(super) struct State {
    started_at: Moment,
    /// Milliseconds since `started_at`. All other times in the state use the same scale.
    pub(super) now_ms: u64,
    pub(super) last_token: u64,
    pub(super) grants: Vec<Claim>,
    /// Grants that ended before their minimum hold.
    pub(super) reservations: Vec<Claim>,
    /// The end of each lock's lock delay.
    pub(super) delays: BTreeMap<String, u64>,
    /// The waiting requests for all locks, in order.
    pub(super) queue: Vec<Request>,
    pub(super) leases: BTreeMap<String, Lease>,
    pub(super) log: EventLog,
}

/// One lock of a request, a grant or a reservation.
#[derive(Debug, Clone, Default)]
pub(super) struct Claim {
    pub(super) name: String,
    /// The token is 0 until the lock is granted.
    pub(super) holder: v1::Holder,
    /// `None` for a grant made by `make_busy`.
    pub(super) request_id: Option<v1::RequestId>,
    /// The token that a conversion replaces, or 0.
    pub(super) replaces: u64,
    pub(super) priority: i32,
    pub(super) lock_delay_ms: u64,
    /// When the claim was queued or granted.
    pub(super) since_ms: u64,
}

impl Claim {
    pub(super) fn is(&self, name: &str, token: u64) -> bool {
        self.name == name && self.holder.token == token
    }

    pub(super) fn mode(&self) -> LockMode {
        LockMode::from(&self.holder)
    }

    pub(super) fn min_hold_end_ms(&self) -> u64 {
        self.since_ms + self.holder.min_hold_ms
    }

    pub(super) fn to_grant(&self) -> v1::Grant {
        let v1::Holder { mode, token, permits, limit, slot, ref slots, .. } = self.holder;
        v1::Grant { name: self.name.clone(), mode, token, permits, limit, slot, slots: slots.clone() }
    }

    pub(super) fn to_event(&self) -> WatchEvent {
        let v1::Holder { mode, token, permits, limit, lease, owner, .. } = self.holder.clone();
        response!(WatchEvent { name: self.name.clone(), mode, token, permits, limit, lease, owner })
    }
}

#[derive(Debug)]
pub(super) struct Lease {
    pub(super) ttl_ms: u64,
    pub(super) opened_at_ms: u64,
    pub(super) deadline_ms: u64,
    pub(super) is_renewed: bool,
    /// `None` for the lease of a single acquire.
    pub(super) session: Option<v1::OpenSessionRequest>,
}

impl State {
    pub(super) fn new(started_at: Moment) -> Self {
        let (grants, reservations, delays, queue, leases, log) = Default::default();
        Self { started_at, now_ms: 0, last_token: 0, grants, reservations, delays, queue, leases, log }
    }

    /// Ends every lease, reservation, lock delay and wait whose deadline has passed. Time is rounded down, so a
    /// deadline has passed only in the millisecond after it.
    pub(super) fn advance_to(&mut self, now: Moment) {
        let now_ms = u64::try_from(now.since(self.started_at).as_millis()).unwrap_or(u64::MAX).max(self.now_ms);
        self.now_ms = now_ms;
        while let Some((id, _)) = self.leases.iter().find(|(_, lease)| lease.deadline_ms < now_ms) {
            self.end_lease(&id.clone(), LossReason::Expired);
        }
        self.reservations.retain(|reservation| reservation.min_hold_end_ms() >= now_ms);
        self.delays.retain(|_, end_ms| *end_ms >= now_ms);
        self.end_waits(|request| request.deadline_ms < now_ms, LossReason::Expired);
        self.grant_queued();
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        let leases = self.leases.values().map(|lease| lease.deadline_ms);
        let waits = self.queue.iter().map(|request| request.deadline_ms);
        let reservations = self.reservations.iter().map(Claim::min_hold_end_ms);
        let first_ms = leases.chain(waits).chain(reservations).chain(self.delays.values().copied()).min()?;
        Some(self.started_at.after(Duration::from_millis(first_ms.saturating_add(1))))
    }

    pub(super) fn publish(&mut self, kind: EventType, event: WatchEvent) {
        let namespace = NAMESPACE.to_owned();
        self.log.publish(response!(WatchEvent { r#type: kind.into(), at_ms: self.now_ms, namespace, ..event }));
    }

    /// Returns the grants and reservations of a lock.
    pub(super) fn occupants(&self, name: &str) -> impl Iterator<Item = &Claim> {
        self.grants.iter().chain(&self.reservations).filter(move |claim| claim.name == name)
    }

    pub(super) fn add_grant(&mut self, mut grant: Claim) {
        self.last_token += 1;
        (grant.holder.token, grant.since_ms) = (self.last_token, self.now_ms);
        if grant.holder.permits <= SLOTS_MAX {
            let is_free = |slot: &u32| self.occupants(&grant.name).all(|other| !other.holder.slots.contains(slot));
            grant.holder.slots = (0..grant.holder.limit).filter(is_free).take(grant.holder.permits as usize).collect();
            grant.holder.slot = grant.holder.slots.first().copied().filter(|_| grant.holder.permits == 1);
        }
        if grant.replaces != 0 {
            self.grants.retain(|old| old.holder.token != grant.replaces);
            self.publish(EventType::Converted, response!(WatchEvent { replaced: grant.replaces, ..grant.to_event() }));
        }
        self.publish(EventType::Granted, grant.to_event());
        self.grants.push(grant);
    }

    pub(super) fn grant_to_other_owner(&mut self, name: &str) {
        let holder = response!(v1::Holder { owner: "other".to_owned(), mode: v1::Mode::Exclusive.into() });
        self.add_grant(Claim { name: name.to_owned(), holder, ..Claim::default() });
    }

    pub(super) fn make_free(&mut self, name: &str) {
        self.end_grants(|grant| grant.name == name && grant.request_id.is_none(), LossReason::Released, "");
        self.reservations.retain(|reservation| reservation.name != name);
        self.delays.remove(name);
    }

    /// Ends the matching grants, and returns their tokens.
    pub(super) fn end_grants(&mut self, is_match: impl Fn(&Claim) -> bool, reason: LossReason, note: &str) -> Vec<u64> {
        let kind = match reason {
            LossReason::Released => EventType::Released,
            LossReason::Expired => EventType::Expired,
            LossReason::Forced => EventType::ForceReleased,
            _ => EventType::Lost,
        };
        let ended: Vec<_> = self.grants.extract_if(.., |grant| is_match(grant)).collect();
        for grant in &ended {
            let is_early = grant.holder.min_hold_ms > 0 && grant.min_hold_end_ms() >= self.now_ms;
            let is_reserved = is_early && !matches!(reason, LossReason::Forced | LossReason::Cancelled);
            let reserved_ms = if is_reserved { grant.min_hold_end_ms() - self.now_ms + 1 } else { 0 };
            let event =
                response!(WatchEvent { reason: reason.into(), note: note.to_owned(), reserved_ms, ..grant.to_event() });
            self.publish(kind, event);
            self.end_waits(|request| request.first().replaces == grant.holder.token, reason);
            if grant.lock_delay_ms > 0 && matches!(reason, LossReason::Expired | LossReason::Forced) {
                let end_ms = self.delays.entry(grant.name.clone()).or_default();
                *end_ms = self.now_ms.saturating_add(grant.lock_delay_ms).max(*end_ms);
            }
            if is_reserved {
                self.reservations.push(grant.clone());
            }
        }
        let has_grant = |id: &str| self.grants.iter().any(|grant| grant.holder.lease == id);
        self.leases.retain(|id, lease| lease.session.is_some() || has_grant(id));
        ended.iter().map(|grant| grant.holder.token).collect()
    }

    pub(super) fn open_lease(&mut self, id: String, ttl_ms: u64, session: Option<v1::OpenSessionRequest>) {
        let deadline_ms = self.now_ms.saturating_add(ttl_ms);
        self.leases.insert(id, Lease { ttl_ms, opened_at_ms: self.now_ms, deadline_ms, is_renewed: false, session });
    }

    pub(super) fn lease_left_ms(&self, id: &str) -> u64 {
        self.leases.get(id).map_or(0, |lease| lease.deadline_ms - self.now_ms)
    }

    pub(super) fn end_lease(&mut self, id: &str, reason: LossReason) -> v1::CloseLeaseResponse {
        let Some(lease) = self.leases.remove(id) else { return v1::CloseLeaseResponse::default() };
        self.end_waits(|request| request.first().holder.lease == id, reason);
        let grants_ended = self.end_grants(|grant| grant.holder.lease == id, reason, "").len() as u32;
        if let Some(v1::OpenSessionRequest { session: lease, owner, .. }) = lease.session {
            let event = response!(WatchEvent { lease, owner, reason: reason.into() });
            self.publish(EventType::SessionLost, event);
        }
        v1::CloseLeaseResponse { closed: true, grants_ended }
    }
}
