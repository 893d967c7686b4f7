//! The fake's acquires: queue order and deadlock detection (RULES.md, M2 to M13).

use leasehold_proto::v1::acquire_response::Result as AcquireResult;
use leasehold_proto::v1::{self, EventType, LossReason, WatchEvent, answer::Answer};
use tonic::Code;

use super::events::{Responder, rejection};
use super::response::response;
use super::state::{Claim, State};
use super::validate::invalid;

#[derive(Debug)]
pub(super) struct Request {
    /// Never empty.
    pub(super) claims: Vec<Claim>,
    pub(super) deadline_ms: u64,
    /// The TTL of the lease to create, or 0 if the claims already have a lease.
    ttl_ms: u64,
    responder: Responder,
}

impl Request {
    pub(super) fn first(&self) -> &Claim {
        &self.claims[0]
    }
}

impl State {
    pub(super) fn acquire(&mut self, acquire: &v1::AcquireRequest, responder: Responder) {
        let (id, deadline_ms) = (acquire.request_id, self.now_ms + acquire.wait_ms.unwrap_or(0));
        // The client extends a long wait with a new attempt, which can also cross with the grant.
        if let Some(queued) = self.queue.iter_mut().find(|queued| queued.first().request_id == id) {
            (queued.deadline_ms, queued.responder) = (deadline_ms, responder);
            return;
        }
        if self.grants.iter().any(|grant| grant.request_id == id) {
            return respond(&responder, acquire.priority, self.granted(id));
        }
        let request = match self.claims(acquire) {
            Ok(claims) => Request { claims, deadline_ms, ttl_ms: acquire.ttl_ms, responder },
            Err(error) => return responder.send(Answer::Error(*error)),
        };
        let stays_ahead =
            |queued: &&Request| queued.first().replaces != 0 || queued.first().priority >= acquire.priority;
        let position = if acquire.replaces == 0 { self.queue.iter().take_while(stays_ahead).count() } else { 0 };
        let Some(blocked) = request.claims.iter().find(|claim| self.is_blocked(claim, position)) else {
            return self.grant(request);
        };
        if acquire.wait_ms.is_none() {
            return respond(&request.responder, request.first().priority, self.held(blocked));
        }
        if let Some(cycle) = self.find_deadlock(&request, position) {
            let cycle = cycle.into_iter().map(deadlock_step).collect();
            return respond(
                &request.responder,
                request.first().priority,
                AcquireResult::Deadlock(v1::Deadlock { cycle, more: 0 }),
            );
        }
        for claim in &request.claims {
            self.publish(EventType::Queued, claim.to_event());
        }
        self.queue.insert(position, request);
    }

    pub(super) fn cancel(&mut self, id: Option<v1::RequestId>) -> v1::CancelAcquireResponse {
        let left_queue = self.end_waits(|request| request.first().request_id == id, LossReason::Cancelled);
        let undone = self.end_grants(|grant| grant.request_id == id && grant.replaces == 0, LossReason::Cancelled, "");
        let converted = self.grants.iter().find(|grant| grant.request_id == id);
        let (kept_token, kept_mode) = converted.map_or((0, 0), |grant| (grant.holder.token, grant.holder.mode));
        v1::CancelAcquireResponse { left_queue, undid_grant: !undone.is_empty(), kept_token, kept_mode }
    }

    pub(super) fn grant_queued(&mut self) {
        let mut position = 0;
        while let Some(request) = self.queue.get(position) {
            if request.claims.iter().any(|claim| self.is_blocked(claim, position)) {
                position += 1;
            } else {
                let request = self.queue.remove(position);
                self.grant(request);
            }
        }
    }

    /// Removes the matching requests from the queue, and returns whether there were any. If the session or grant of a
    /// request has ended, its next attempt is rejected with that reason.
    pub(super) fn end_waits(&mut self, is_match: impl Fn(&Request) -> bool, reason: LossReason) -> bool {
        let ended: Vec<_> = self.queue.extract_if(.., |request| is_match(request)).collect();
        for request in &ended {
            for claim in &request.claims {
                self.publish(EventType::WaitEnded, response!(WatchEvent { reason: reason.into(), ..claim.to_event() }));
            }
            respond(&request.responder, request.first().priority, AcquireResult::WaitEnded(v1::WaitEnded::default()));
        }
        !ended.is_empty()
    }

    fn claims(&self, acquire: &v1::AcquireRequest) -> Result<Vec<Claim>, Box<v1::Error>> {
        let (holder, lock_delay_ms) = self.holder_and_lock_delay(acquire)?;
        let to_claim = |lock: &v1::LockRequest| {
            let v1::LockRequest { name, mode, permits, limit } = lock.clone();
            let holder = response!(v1::Holder { token: 0, mode, permits, limit, ..holder.clone() });
            let (request_id, replaces, priority) = (acquire.request_id, acquire.replaces, acquire.priority);
            let claim = Claim { name, holder, request_id, replaces, priority, lock_delay_ms, since_ms: self.now_ms };
            let has_other_limit = |other: &Claim| other.holder.limit != 0 && other.holder.limit != limit;
            if limit != 0 && self.claims_ahead(&claim, self.queue.len()).any(has_other_limit) {
                let problem = "the semaphore is in use with a different limit";
                return Err(rejection(Code::FailedPrecondition, "LIMIT_CONFLICT", "limit", problem));
            }
            Ok(claim)
        };
        acquire.locks.iter().map(to_claim).collect()
    }

    /// Returns what the claims of a request have in common. A conversion inherits it from its grant.
    fn holder_and_lock_delay(&self, acquire: &v1::AcquireRequest) -> Result<(v1::Holder, u64), Box<v1::Error>> {
        if acquire.replaces != 0 {
            return match self.find_grant(&acquire.locks[0].name, acquire.replaces) {
                None => Err(rejection(Code::FailedPrecondition, "NOT_HELD", "replaces", "the grant has ended")),
                Some(old) if old.holder.min_hold_ms > 0 => {
                    Err(invalid("replaces", "a grant with a minimum hold cannot be converted"))
                }
                Some(old) => Ok((old.holder.clone(), old.lock_delay_ms)),
            };
        }
        let v1::AcquireRequest { mut owner, session: lease, metadata, actor, value, min_hold_ms, .. } = acquire.clone();
        if !lease.is_empty() {
            let session = self.leases.get(&lease).and_then(|lease| lease.session.as_ref());
            let session = session.ok_or_else(|| rejection(Code::NotFound, "NO_SESSION", "session", "is not open"))?;
            if owner.is_empty() {
                owner.clone_from(&session.owner);
            }
        }
        let holder = response!(v1::Holder { owner, lease, metadata, actor, value, min_hold_ms });
        Ok((holder, acquire.lock_delay_ms))
    }

    /// Returns the other grants and the reservations of the claim's lock, and its requests before `position`.
    fn claims_ahead<'a>(&'a self, claim: &'a Claim, position: usize) -> impl Iterator<Item = &'a Claim> {
        let occupants = self.occupants(&claim.name).filter(|other| other.holder.token != claim.replaces);
        let queued = self.queue[..position].iter().flat_map(|request| &request.claims);
        occupants.chain(queued.filter(|other| other.name == claim.name))
    }

    fn is_blocked(&self, claim: &Claim, position: usize) -> bool {
        self.delays.contains_key(&claim.name)
            || !claim.mode().is_compatible_with(self.claims_ahead(claim, position).map(Claim::mode))
    }

    fn grant(&mut self, mut request: Request) {
        if request.ttl_ms != 0 {
            let lease = format!("{:016x}", self.last_token + 1);
            request.claims.iter_mut().for_each(|claim| claim.holder.lease.clone_from(&lease));
            self.open_lease(lease, request.ttl_ms, None);
        }
        let (id, priority) = (request.first().request_id, request.first().priority);
        request.claims.into_iter().for_each(|claim| self.add_grant(claim));
        respond(&request.responder, priority, self.granted(id));
    }

    fn granted(&self, id: Option<v1::RequestId>) -> AcquireResult {
        let grants: Vec<_> = self.grants.iter().filter(|grant| grant.request_id == id).collect();
        let v1::Holder { lease, min_hold_ms, .. } = grants[0].holder.clone();
        let (ttl_ms, grants) = (self.lease_left_ms(&lease), grants.into_iter().map(Claim::to_grant).collect());
        AcquireResult::Granted(v1::Granted { lease, grants, ttl_ms, min_hold_ms, ..Default::default() })
    }

    fn held(&self, claim: &Claim) -> AcquireResult {
        let v1::LockInfo { name, holders, waiter_count: waiters, delay_left_ms, .. } = self.lock_info(&claim.name);
        let by_self = !claim.holder.lease.is_empty() && holders.iter().any(|other| other.lease == claim.holder.lease);
        AcquireResult::Busy(v1::Busy { name, holders, waiters, by_self, delay_left_ms, ..Default::default() })
    }

    /// Returns the waits that would form a cycle if `request` were queued at `position`.
    fn find_deadlock<'a>(&'a self, request: &'a Request, position: usize) -> Option<Vec<&'a Claim>> {
        let first = request.first();
        let is_upgrade = |claim: &&Claim| claim.replaces != 0 && claim.name == first.name;
        if let Some(other) = self.queue.iter().map(Request::first).find(is_upgrade).filter(|_| is_upgrade(&first)) {
            return Some(vec![first, other]);
        }
        let mut is_visited = vec![false; self.queue.len()];
        let (new_claims, new_position) = (&request.claims, position);
        let mut pending = vec![(request, position, Vec::new())];
        while let Some((request, position, path)) = pending.pop() {
            let is_overtaken = !path.is_empty() && position >= new_position && !first.holder.actor.is_empty();
            for claim in &request.claims {
                let path = [&path[..], &[claim]].concat();
                let blocks = |new: &Claim| new.name == claim.name && !claim.mode().is_compatible_with([new.mode()]);
                if self.waits_for_actor(claim, position, first) || (is_overtaken && new_claims.iter().any(blocks)) {
                    return Some(path);
                }
                for (index, next) in self.queue.iter().enumerate() {
                    if !is_visited[index] && self.waits_for_actor(claim, position, next.first()) {
                        is_visited[index] = true;
                        pending.push((next, index, path.clone()));
                    }
                }
            }
        }
        None
    }

    /// Returns whether the grants and earlier requests of the actor of `other` alone block `claim`.
    fn waits_for_actor(&self, claim: &Claim, position: usize, other: &Claim) -> bool {
        let v1::Holder { lease, actor, .. } = &other.holder;
        let blockers = self.claims_ahead(claim, position).filter(|Claim { holder, .. }| {
            let is_reservation = self.reservations.iter().any(|reserved| reserved.holder.token == holder.token);
            holder.lease == *lease && holder.actor == *actor && !is_reservation
        });
        !actor.is_empty() && !claim.mode().is_compatible_with(blockers.map(Claim::mode))
    }
}

fn respond(responder: &Responder, priority: i32, result: AcquireResult) {
    responder.send(Answer::Acquire(v1::AcquireResponse { result: Some(result), priority }));
}

fn deadlock_step(claim: &Claim) -> v1::DeadlockStep {
    let v1::Holder { lease: session, actor, owner, .. } = claim.holder.clone();
    response!(v1::DeadlockStep { session, actor, owner, name: claim.name.clone() })
}
