//! Dispatches the fake's operations, and implements those that never wait.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use leasehold_proto::v1::{self, EventType, LossReason, WatchEvent, answer::Answer, operation::Operation};

use super::events::Responder;
use super::response::response;
use super::state::{Claim, NAMESPACE, State};
use super::validate::validate;

impl State {
    pub(super) fn handle(&mut self, operation: Operation, responder: Responder) {
        if let Err(error) = validate(&operation) {
            return responder.send(Answer::Error(*error));
        }
        let answer = match operation {
            Operation::Acquire(request) => return self.acquire(&request, responder),
            Operation::Cancel(request) => Answer::Cancel(self.cancel(request.request_id)),
            Operation::Release(request) => Answer::Release(self.release(request)),
            Operation::ForceRelease(request) => Answer::ForceRelease(self.force_release(&request)),
            Operation::Renew(request) => {
                let leases = request.leases.into_iter().map(|lease| self.renew(lease)).collect();
                Answer::Renew(v1::RenewResponse { leases })
            }
            Operation::OpenSession(request) => Answer::OpenSession(self.open_session(request)),
            Operation::CloseLease(close) => Answer::CloseLease(self.end_lease(&close.lease, LossReason::LeaseClosed)),
            Operation::SetValue(request) => Answer::SetValue(self.set_value(request)),
            Operation::Get(request) => Answer::Get(v1::GetResponse { lock: Some(self.lock_info(&request.name)) }),
            Operation::List(request) => Answer::List(self.list(&request)),
            Operation::CheckToken(request) => Answer::CheckToken(self.check_token(&request)),
            Operation::GetSession(request) => {
                let session = self.session_info(&request.session);
                let reason = if session.is_some() { 0 } else { self.lease_end_reason(&request.session) };
                Answer::GetSession(response!(v1::GetSessionResponse { session, reason, revision: self.log.revision() }))
            }
            Operation::ListSessions(_) => {
                let sessions = self.leases.keys().filter_map(|id| self.session_info(id)).collect();
                Answer::ListSessions(v1::ListSessionsResponse { sessions, next_page_token: String::new() })
            }
            Operation::Watch(request) => Answer::Watch(self.log.start_watch(request, responder.clone())),
            Operation::StopWatch(id) => return self.log.stop_watch(id, &responder),
        };
        responder.send(answer);
    }

    pub(super) fn find_grant(&self, name: &str, token: u64) -> Option<&Claim> {
        self.grants.iter().find(|grant| grant.is(name, token))
    }

    fn release(&mut self, request: v1::ReleaseRequest) -> v1::ReleaseResponse {
        let v1::ReleaseRequest { name, token, locks, all_or_nothing, .. } = request;
        let locks = if locks.is_empty() { vec![v1::HeldLock { name, token }] } else { locks };
        let released = locks.iter().all(|lock| self.find_grant(&lock.name, lock.token).is_some());
        let still_held = all_or_nothing && !released;
        let release = |v1::HeldLock { name, token }| {
            if self.find_grant(&name, token).is_none() {
                return v1::ReleasedLock { reason: self.grant_end_reason(token), ..Default::default() };
            }
            self.end_grants(|grant| !still_held && grant.is(&name, token), LossReason::Released, "");
            v1::ReleasedLock { released: !still_held, still_held, ..Default::default() }
        };
        let locks: Vec<_> = locks.into_iter().map(release).collect();
        v1::ReleaseResponse { released, reason: locks[0].reason, locks }
    }

    fn force_release(&mut self, request: &v1::ForceReleaseRequest) -> v1::ForceReleaseResponse {
        let is_match = |claim: &Claim| claim.is(&request.name, request.token);
        let (released, reason) = (self.occupants(&request.name).any(is_match), self.grant_end_reason(request.token));
        self.reservations.retain(|reservation| !is_match(reservation));
        self.end_grants(is_match, LossReason::Forced, &request.reason);
        v1::ForceReleaseResponse { released, reason }
    }

    fn renew(&mut self, request: v1::RenewLease) -> v1::RenewedLease {
        let id = request.lease;
        let Some(lease) = self.leases.get_mut(&id) else {
            return v1::RenewedLease { reason: self.lease_end_reason(&id), lease: id, ..Default::default() };
        };
        if request.ttl_ms != 0 {
            lease.ttl_ms = request.ttl_ms;
        }
        lease.is_renewed = true;
        lease.deadline_ms = lease.deadline_ms.max(self.now_ms.saturating_add(lease.ttl_ms));
        v1::RenewedLease { alive: true, ttl_ms: self.lease_left_ms(&id), lease: id, ..Default::default() }
    }

    fn open_session(&mut self, request: v1::OpenSessionRequest) -> v1::OpenSessionResponse {
        let (id, owner) = (request.session.clone(), request.owner.clone());
        if !self.leases.contains_key(&id) {
            self.open_lease(id.clone(), request.ttl_ms, Some(request));
            self.publish(EventType::SessionOpened, response!(WatchEvent { lease: id.clone(), owner }));
        }
        v1::OpenSessionResponse { ttl_ms: self.lease_left_ms(&id) }
    }

    fn set_value(&mut self, request: v1::SetValueRequest) -> v1::SetValueResponse {
        let v1::SetValueRequest { name, token, version, value, .. } = request;
        let Some(grant) = self.grants.iter_mut().find(|grant| grant.is(&name, token)) else {
            return v1::SetValueResponse { not_held: true, reason: self.grant_end_reason(token), ..Default::default() };
        };
        if grant.holder.version != version {
            return v1::SetValueResponse { version: grant.holder.version, ..Default::default() };
        }
        let version = version + 1;
        (grant.holder.version, grant.holder.value) = (version, value.clone());
        let event = response!(WatchEvent { version, value, ..grant.to_event() });
        self.publish(EventType::ValueSet, event);
        v1::SetValueResponse { set: true, version, ..Default::default() }
    }

    fn check_token(&self, request: &v1::CheckTokenRequest) -> v1::CheckTokenResponse {
        let holder = self.find_grant(&request.name, request.token).map(|grant| &grant.holder);
        let (mode, left_ms) = holder.map_or((0, 0), |holder| (holder.mode, self.lease_left_ms(&holder.lease)));
        let loss = self.last_loss(|event| event.token == request.token);
        response!(v1::CheckTokenResponse {
            current: holder.is_some(),
            mode,
            left_ms,
            loss,
            revision: self.log.revision()
        })
    }

    fn last_loss(&self, is_match: impl Fn(&WatchEvent) -> bool) -> Option<v1::Loss> {
        let event = self.log.find_last(|event| event.token != 0 && event.reason != 0 && is_match(event))?;
        let WatchEvent { token, reason, note, at_ms, .. } = event.clone();
        Some(response!(v1::Loss { token, reason, note, ago_ms: self.now_ms - at_ms }))
    }

    fn grant_end_reason(&self, token: u64) -> i32 {
        self.last_loss(|event| event.token == token).map_or(0, |loss| loss.reason)
    }

    fn lease_end_reason(&self, id: &str) -> i32 {
        self.log.find_last(|event| event.lease == id).map_or(0, |event| event.reason)
    }

    pub(super) fn lock_info(&self, name: &str) -> v1::LockInfo {
        let is_of_lock = |claim: &&Claim| claim.name == name;
        let to_holder = |Claim { holder, since_ms, lock_delay_ms, .. }: &Claim| {
            response!(v1::Holder {
                held_ms: self.now_ms - since_ms,
                left_ms: self.lease_left_ms(&holder.lease),
                ttl_ms: self.leases.get(&holder.lease).map_or(0, |lease| lease.ttl_ms),
                renewed: self.leases.get(&holder.lease).is_some_and(|lease| lease.is_renewed),
                lock_delay_ms: *lock_delay_ms,
                ..holder.clone()
            })
        };
        let to_reservation = |claim: &Claim| {
            let v1::Holder { token, owner, mode, permits, limit, slot, slots, .. } = claim.holder.clone();
            let left_ms = claim.min_hold_end_ms() - self.now_ms;
            response!(v1::Reservation { token, owner, mode, permits, limit, slot, slots, left_ms })
        };
        let to_waiter = |((claim, deadline_ms), position): ((&Claim, u64), u32)| {
            let v1::Holder { owner, mode, lease, actor, metadata, permits, limit, .. } = claim.holder.clone();
            let (waited_ms, left_ms) = (self.now_ms - claim.since_ms, deadline_ms - self.now_ms);
            let (converts, priority) = (claim.replaces, claim.priority);
            response!(v1::Waiter {
                position,
                priority,
                owner,
                mode,
                waited_ms,
                left_ms,
                lease,
                actor,
                metadata,
                converts,
                permits,
                limit
            })
        };
        let queued =
            self.queue.iter().filter_map(|wait| Some((wait.claims.iter().find(is_of_lock)?, wait.deadline_ms)));
        let waiters: Vec<_> = queued.zip(1..).map(to_waiter).collect();
        let holders: Vec<_> = self.grants.iter().filter(is_of_lock).map(to_holder).collect();
        let loss = self.last_loss(|event| event.name == name);
        response!(v1::LockInfo {
            namespace: NAMESPACE.to_owned(),
            name: name.to_owned(),
            holder_count: holders.len() as u32,
            holders,
            waiter_count: waiters.len() as u32,
            waiters,
            reservations: self.reservations.iter().filter(is_of_lock).map(to_reservation).collect(),
            delay_left_ms: self.delays.get(name).map_or(0, |end_ms| end_ms - self.now_ms),
            last_lost: loss.as_ref().map_or(0, |loss| loss.reason),
            last_lost_token: loss.as_ref().map_or(0, |loss| loss.token),
            loss,
            revision: self.log.revision(),
        })
    }

    fn list(&self, request: &v1::ListRequest) -> v1::ListResponse {
        let &v1::ListRequest { longest_wait_first, all_namespaces, .. } = request;
        let claims =
            self.queue.iter().flat_map(|request| &request.claims).chain(&self.grants).chain(&self.reservations);
        let names: BTreeSet<_> = claims.map(|claim| &claim.name).chain(self.delays.keys()).collect();
        let names = names.into_iter().filter(|name| name.starts_with(&request.prefix));
        let mut locks: Vec<_> = names.map(|name| self.lock_info(name)).collect();
        if longest_wait_first {
            locks.retain(|lock| lock.waiter_count > 0);
            locks.sort_by_key(|lock| Reverse(lock.waiters.iter().map(|waiter| waiter.waited_ms).max()));
        }
        v1::ListResponse { locks, next_page_token: String::new(), longest_wait_first, all_namespaces }
    }

    fn session_info(&self, id: &str) -> Option<v1::SessionInfo> {
        let lease = self.leases.get(id)?;
        let v1::OpenSessionRequest { namespace, session, owner, metadata, .. } = lease.session.clone()?;
        let grants: Vec<_> = self.grants.iter().filter(|grant| grant.holder.lease == id).map(Claim::to_grant).collect();
        Some(response!(v1::SessionInfo {
            session,
            namespace,
            owner,
            metadata,
            ttl_ms: lease.ttl_ms,
            left_ms: self.lease_left_ms(id),
            open_ms: self.now_ms - lease.opened_at_ms,
            grant_count: grants.len() as u32,
            grants,
            wait_count: self.queue.iter().filter(|request| request.first().holder.lease == id).count() as u32
        }))
    }
}
