//! Resolves generated steps to commands, based on the current state of the model.

use bytes::Bytes;
use leasehold_reference::Model;
use leasehold_state_machine::{
    AbandonedHold, Acquire, CancelAcquire, ChangeLimits, CloseLease, ConditionalRenew, EndHold, FencingToken,
    ForceRelease, HeldLock, Hold, LeaseId, LeaseRequest, Limit, LimitChange, LimitRange, LimitUnit, LockRequest,
    LogTime, Mode, OpenSession, Operation, RaiseCounters, Release, Renew, RenewLease, RequestId, RequestView, SetLevel,
    SetValue, ShortenGracePeriod, Wait,
};
use proptest::sample::Index;

use crate::calls::CallTracker;
use crate::steps::{
    self, ACTORS, CLIENT_COUNT, ExactDeadline, HoldTokenSelector, LOCK_NAMES, LeaseSelector, NAMESPACES, SESSION_COUNT,
    Step, TokenSelector,
};

/// Tracks the clients' request counters and earlier requests.
#[derive(Default)]
pub struct StepResolver {
    request_counters: [u64; CLIENT_COUNT as usize],
    pub acquires: Vec<Acquire>,
    pub holds: Vec<Acquire>,
    pub calls: CallTracker,
}

/// Returns the request ID of a hold. The counters start high, so that they never collide with those of other requests.
fn hold_id(number: usize) -> RequestId {
    RequestId { client: 0, counter: 1_000_000 + number as u64 }
}

pub fn session_id(number: u64) -> LeaseId {
    LeaseId((1 << 64) + u128::from(number))
}

pub fn resolve_mode(mode: steps::ModeSpec) -> Mode {
    match mode {
        steps::ModeSpec::Exclusive => Mode::Exclusive,
        steps::ModeSpec::Shared => Mode::Shared,
        steps::ModeSpec::Permits(permits, limit) => Mode::Permits { permits, limit },
    }
}

pub fn value_bytes(value: u8) -> Bytes {
    Bytes::from(vec![value; value.into()])
}

/// Applies the selected mutation, if any.
fn apply_mutation<T>(target: &mut T, mutation: Option<&Index>, mutations: &[fn(&mut T)]) {
    if let Some(mutation) = mutation {
        mutation.get(mutations)(target);
    }
}

fn to_wait(wait_ms: Option<u64>) -> Wait {
    wait_ms.map_or(Wait::Try, |wait_ms| Wait::For { wait_ms })
}

fn low_water_mark(counter: u64, distance: u64) -> u64 {
    if distance == 0 { 0 } else { counter.saturating_sub(distance - 1) }
}

const INVALID_ACQUIRE_MUTATIONS: &[fn(&mut Acquire)] = &[
    |a| a.request.counter = 0,
    |a| a.attempt = 0,
    |a| a.lowest_unanswered = a.request.counter + 1,
    |a| a.namespace.clear(),
    |a| a.namespace = "n".repeat(200),
    |a| a.locks.clear(),
    |a| a.locks = LOCK_NAMES.map(|name| LockRequest { name: name.into(), mode: Mode::Shared }).to_vec(),
    |a| a.locks[0].name.clear(),
    |a| a.locks[0].name = "long".into(),
    |a| a.locks[0].name = "\n".into(),
    |a| a.locks.push(a.locks[0].clone()),
    |a| a.locks[0].mode = Mode::Permits { permits: 0, limit: 3 },
    |a| a.locks[0].mode = Mode::Permits { permits: 4, limit: 3 },
    |a| a.owner = "somebody else".into(),
    |a| a.owner = "\t".into(),
    |a| a.metadata = "metadata".into(),
    |a| a.lease = LeaseRequest::Dedicated { ttl_ms: 5 },
    |a| a.lease = LeaseRequest::Dedicated { ttl_ms: u64::MAX },
    |a| a.lease = LeaseRequest::Session { session: LeaseId(7) },
    // IDs of early dedicated leases, which stay alive for a while but are not sessions.
    |a| a.lease = LeaseRequest::Session { session: LeaseId(100) },
    |a| a.lease = LeaseRequest::Session { session: LeaseId(103) },
    |a| a.actor = Some("".into()),
    |a| a.actor = Some("long".into()),
    |a| a.lock_delay_ms = 501,
    |a| a.min_hold_ms = u64::MAX,
    |a| a.priority = i32::MIN,
    |a| a.value = Bytes::from_static(b"long"),
    |a| a.wait = Wait::For { wait_ms: 0 },
    |a| a.wait = Wait::For { wait_ms: 2_001 },
];

/// Mutations that are invalid for a conversion, although most are valid for an ordinary acquire.
const INVALID_CONVERT_MUTATIONS: &[fn(&mut Acquire)] = &[
    |a| a.locks.clear(),
    |a| a.locks.push(LockRequest { name: "c".into(), mode: Mode::Shared }),
    |a| a.locks[0].mode = Mode::Permits { permits: 1, limit: 3 },
    |a| a.owner = "owner".into(),
    |a| a.metadata = "m".into(),
    |a| a.lock_delay_ms = 1,
    |a| a.min_hold_ms = 1,
    |a| a.priority = 1,
    |a| a.value = Bytes::from_static(b"v"),
    |a| a.actor = Some("long".into()),
    |a| a.wait = Wait::For { wait_ms: 2_001 },
];

const INVALID_RELEASE_MUTATIONS: &[fn(&mut Release)] = &[
    |r| r.namespace.clear(),
    |r| r.locks.clear(),
    |r| r.locks.push(HeldLock { name: String::new(), token: FencingToken(1) }),
    |r| r.locks.extend(r.locks.first().cloned()),
    |r| r.locks = (1..=1_025).map(|token| HeldLock { name: "a".into(), token: FencingToken(token) }).collect(),
];

const INVALID_OPEN_SESSION_MUTATIONS: &[fn(&mut OpenSession)] = &[
    |o| o.session = LeaseId(7),
    |o| o.namespace.clear(),
    |o| o.ttl_ms = 5,
    |o| o.ttl_ms = u64::MAX,
    |o| o.owner.clear(),
    |o| o.owner = "somebody else".into(),
    |o| o.metadata = "metadata".into(),
];

const INVALID_SET_VALUE_MUTATIONS: &[fn(&mut SetValue)] =
    &[|s| s.namespace.clear(), |s| s.name.clear(), |s| s.value = Bytes::from_static(b"long")];

const INVALID_FORCE_RELEASE_MUTATIONS: &[fn(&mut ForceRelease)] =
    &[|f| f.namespace.clear(), |f| f.name.clear(), |f| f.reason.clear(), |f| f.reason = "for a long reason".into()];

const INVALID_CHANGE_LIMITS_MUTATIONS: &[fn(&mut ChangeLimits)] = &[
    |c| c.namespace = Some(String::new()),
    |c| c.changes.clear(),
    |c| c.changes = [c.changes[0]; 15].to_vec(),
    |c| c.changes[0] = LimitChange { limit: Limit::LeasesMax, value: Some(0) },
    |c| c.changes.push(LimitChange { limit: Limit::TtlMsMax, value: Some(u64::MAX) }),
];

impl StepResolver {
    fn earlier_acquire(&self, nth_last: usize) -> Option<Acquire> {
        self.acquires.len().checked_sub(1 + nth_last).map(|index| self.acquires[index].clone())
    }

    fn earlier_or_next_hold_id(&self, nth_last: Option<usize>) -> RequestId {
        hold_id(nth_last.and_then(|nth_last| self.holds.len().checked_sub(1 + nth_last)).unwrap_or(self.holds.len()))
    }

    fn next_request_id(&mut self, client: u64) -> RequestId {
        let counter = &mut self.request_counters[client as usize];
        *counter += 1;
        RequestId { client, counter: *counter }
    }

    pub fn resolve(&mut self, step: &Step, model: &Model) -> Operation {
        self.calls.record_client_command();
        match step {
            Step::Acquire(acquire) => Operation::Acquire(self.new_acquire(acquire, model)),
            Step::Convert { client, token, mode_override, wait_ms, low_water_mark_lag: distance, actor, mutation } => {
                let held = resolve_token(token, model);
                let request = self.next_request_id(*client);
                let other = match model.grant_view(held.1).map(|grant| grant.mode) {
                    Some(Mode::Shared) => Mode::Exclusive,
                    _ => Mode::Shared,
                };
                let mut acquire = Acquire {
                    request,
                    attempt: 1,
                    lowest_unanswered: low_water_mark(request.counter, *distance),
                    namespace: held.0.0,
                    locks: vec![LockRequest { name: held.0.1, mode: mode_override.map_or(other, resolve_mode) }],
                    owner: String::new(),
                    lease: LeaseRequest::Convert { token: held.1 },
                    wait: to_wait(*wait_ms),
                    // No actor, the grant's actor, or a possibly different one.
                    actor: match actor {
                        None => None,
                        Some(0) => Some(ACTORS[0].into()),
                        Some(_) => model
                            .grant_view(held.1)
                            .map(|grant| grant.actor)
                            .filter(|actor| !actor.is_empty())
                            .map(Into::into),
                    },
                    ..Default::default()
                };
                apply_mutation(&mut acquire, mutation.as_ref(), INVALID_CONVERT_MUTATIONS);
                self.acquires.push(acquire.clone());
                Operation::Acquire(acquire)
            }
            Step::Resend { nth_last } => self.earlier_acquire(*nth_last).map_or(Operation::Tick, Operation::Acquire),
            Step::Retry { nth_last, attempt_delta, wait_ms, low_water_mark_lag: distance, change_body } => {
                let Some(mut acquire) = self.earlier_acquire(*nth_last) else { return Operation::Tick };
                acquire.attempt = acquire.attempt.saturating_add_signed(*attempt_delta).max(1);
                acquire.lowest_unanswered = low_water_mark(acquire.request.counter, *distance);
                if let Some(wait_ms) = wait_ms {
                    acquire.wait = to_wait(*wait_ms);
                }
                if *change_body && acquire.min_hold_ms > 0 {
                    acquire.min_hold_ms -= 1;
                } else if *change_body && acquire.priority != 0 {
                    acquire.priority = acquire.priority.saturating_add(1);
                } else if *change_body {
                    acquire.metadata.push('x');
                } else {
                    self.acquires.push(acquire.clone());
                }
                Operation::Acquire(acquire)
            }
            Step::Cancel { nth_last, attempt, unless_renewed } => {
                let Some(acquire) = self.earlier_acquire(*nth_last) else { return Operation::Tick };
                Operation::CancelAcquire(CancelAcquire {
                    request: acquire.request,
                    attempt: *attempt,
                    unless_renewed: *unless_renewed,
                })
            }
            Step::Hold { nth_last, new_acquire, send_number, token, varied_field, call } => {
                let existing = nth_last.and_then(|nth_last| self.holds.len().checked_sub(1 + nth_last));
                let acquire = match existing {
                    Some(index) => mutate_hold(self.holds[index].clone(), *varied_field),
                    None => self.new_hold(new_acquire, model),
                };
                let token = token.as_ref().and_then(|token| resolve_hold_token(token, acquire.request, model));
                Operation::Hold(Hold { acquire: Acquire { attempt: *send_number, ..acquire }, token, call: *call })
            }
            Step::EndHold { nth_last, exit_status, token } => {
                let request = self.earlier_or_next_hold_id(*nth_last);
                let token = token.as_ref().and_then(|token| resolve_hold_token(token, request, model));
                Operation::EndHold(EndHold { request, exit_status: *exit_status, token })
            }
            Step::AbandonHolds(holds) => {
                let resolve =
                    |&(nth_last, call)| AbandonedHold { request: self.earlier_or_next_hold_id(Some(nth_last)), call };
                Operation::AbandonHolds(holds.iter().map(resolve).collect())
            }
            Step::AbortCall { nth_last } => self.calls.abort_call(*nth_last).unwrap_or(Operation::Tick),
            Step::CancelUnknown { client, counter_offset, attempt } => {
                let counter = self.request_counters[*client as usize] + counter_offset;
                let request = RequestId { client: *client, counter };
                Operation::CancelAcquire(CancelAcquire { request, attempt: *attempt, unless_renewed: false })
            }
            other => resolve_stateless_step(other, model),
        }
    }

    fn new_hold(&mut self, step: &steps::AcquireSpec, model: &Model) -> Acquire {
        let acquire = self.new_acquire(step, model);
        self.acquires.pop();
        let lease = match acquire.lease {
            LeaseRequest::Dedicated { ttl_ms } => LeaseRequest::Hold { ttl_ms },
            // Keep a lease request that is invalid for a hold.
            LeaseRequest::Session { .. } if step.mutation.is_some() => acquire.lease,
            _ => LeaseRequest::Hold { ttl_ms: 1_000 },
        };
        let hold = Acquire {
            request: hold_id(self.holds.len()),
            lowest_unanswered: 0,
            owner: if acquire.owner.is_empty() { "o".into() } else { acquire.owner },
            actor: step.actor.map(|actor| ACTORS[actor].into()),
            lease,
            ..acquire
        };
        self.holds.push(hold.clone());
        hold
    }

    fn new_acquire(&mut self, step: &steps::AcquireSpec, model: &Model) -> Acquire {
        let request = self.next_request_id(step.client);
        let mut locks: Vec<LockRequest> = Vec::new();
        for (name, requested) in &step.locks {
            if locks.iter().all(|lock| lock.name != LOCK_NAMES[*name]) {
                locks.push(LockRequest { name: LOCK_NAMES[*name].into(), mode: resolve_mode(*requested) });
            }
        }
        let mut namespace = NAMESPACES[step.namespace].to_owned();
        let (lease, actor, sets_owner) = match &step.lease {
            steps::LeaseRequestSpec::Dedicated { ttl_ms } => (LeaseRequest::Dedicated { ttl_ms: *ttl_ms }, None, true),
            steps::LeaseRequestSpec::Session { open_session_index, session: number, sets_owner } => {
                let sessions: Vec<LeaseId> = model.leases().filter(|lease| lease.is_session()).collect();
                // Numbers outside the session range select any open session.
                if *number < SESSION_COUNT {
                    (LeaseRequest::Session { session: session_id(*number) }, step.actor, *sets_owner)
                } else if sessions.is_empty() {
                    (LeaseRequest::Dedicated { ttl_ms: 1_000 }, None, true)
                } else {
                    let open_session = *open_session_index.get(&sessions);
                    namespace = model
                        .open_session_command(open_session)
                        .map_or(namespace, |existing| existing.namespace.clone());
                    (LeaseRequest::Session { session: open_session }, step.actor, *sets_owner)
                }
            }
        };
        let mut acquire = Acquire {
            request,
            attempt: 1,
            lowest_unanswered: low_water_mark(request.counter, step.low_water_mark_lag),
            namespace,
            locks,
            owner: if sets_owner { format!("owner {}", step.client) } else { String::new() },
            metadata: "m".repeat(step.client as usize),
            lease,
            wait: to_wait(step.wait_ms),
            actor: actor.map(|actor| ACTORS[actor].into()),
            lock_delay_ms: step.lock_delay_ms,
            min_hold_ms: step.min_hold_ms,
            priority: step.priority,
            value: value_bytes(step.value),
        };
        apply_mutation(&mut acquire, step.mutation.as_ref(), INVALID_ACQUIRE_MUTATIONS);
        self.acquires.push(acquire.clone());
        acquire
    }
}

/// Resolves the steps that need only the model and not the list of acquires sent so far: commands on tokens, on leases
/// and on the whole cluster.
fn resolve_stateless_step(step: &Step, model: &Model) -> Operation {
    match step {
        Step::Release { tokens, all_or_nothing, exit_status, mutation } => {
            let mut requested: Vec<((String, String), FencingToken)> = Vec::new();
            for item in tokens.iter().map(|token| resolve_token(token, model)) {
                if requested.iter().all(|other| other.1 != item.1 && other.0.0 == item.0.0) {
                    requested.push(item);
                }
            }
            let namespace = requested.first().map_or(NAMESPACES[0].into(), |item| item.0.0.clone());
            let locks = requested.into_iter().map(|((_, name), token)| HeldLock { name, token }).collect();
            let mut release = Release { namespace, locks, all_or_nothing: *all_or_nothing, exit_status: *exit_status };
            apply_mutation(&mut release, mutation.as_ref(), INVALID_RELEASE_MUTATIONS);
            Operation::Release(release)
        }
        Step::Renew { leases, all_or_nothing, renewal_count_lag } => {
            let leases: Vec<RenewLease> = leases.iter().map(|item| resolve_renewal(item, model)).collect();
            let renewals =
                |lag: &u32| leases.iter().map(|item| model.renewal_count(item.lease).wrapping_sub(*lag)).collect();
            let renewal_count_lag = renewal_count_lag.as_ref().map(renewals);
            let renew = Renew { leases, all_or_nothing: *all_or_nothing };
            match renewal_count_lag {
                Some(renewal_count_lag) => {
                    Operation::ConditionalRenew(ConditionalRenew { renew, renewal_counts: renewal_count_lag })
                }
                None => Operation::Renew(renew),
            }
        }
        Step::CloseLease { lease } => Operation::CloseLease(CloseLease { lease: resolve_lease(lease, model) }),
        Step::OpenSession { session: number, namespace, ttl_ms, owner, mutation } => {
            let mut open = OpenSession {
                session: session_id(*number),
                namespace: NAMESPACES[*namespace].into(),
                ttl_ms: *ttl_ms,
                owner: format!("opener {owner}"),
                metadata: String::new(),
            };
            // Make most repeated opens exact duplicates.
            if let Some(existing) = model.open_session_command(open.session).filter(|_| *owner == 0) {
                open = existing.clone();
            }
            apply_mutation(&mut open, mutation.as_ref(), INVALID_OPEN_SESSION_MUTATIONS);
            Operation::OpenSession(open)
        }
        Step::SetValue { token, version_delta, value: number, mutation } => {
            let ((namespace, name), token) = resolve_token(token, model);
            let existing =
                model.grant_view(token).map_or(0, |grant| grant.version).saturating_add_signed(*version_delta);
            let mut set = SetValue { namespace, name, token, version: existing, value: value_bytes(*number) };
            apply_mutation(&mut set, mutation.as_ref(), INVALID_SET_VALUE_MUTATIONS);
            Operation::SetValue(set)
        }
        Step::ForceRelease { token, mutation } => {
            let ((namespace, name), token) = resolve_token(token, model);
            let mut force = ForceRelease { namespace, name, token, reason: "why".into() };
            apply_mutation(&mut force, mutation.as_ref(), INVALID_FORCE_RELEASE_MUTATIONS);
            Operation::ForceRelease(force)
        }
        Step::ChangeLimits { namespace, changes, mutation } => {
            let item = |(limit, value): &(Index, Option<Index>)| {
                // Keep count limits small, or they would never be reached again.
                let limit = *limit.get(&Limit::ALL);
                let LimitRange { min, max, .. } = limit.range();
                let upper = if limit.unit() == LimitUnit::Count { max.min(6) } else { max };
                // Half of the values are the lowest, which the existing grants and waits are likely to exceed.
                let count = (upper - min) as usize + 1;
                LimitChange {
                    limit,
                    value: value.map(|index| min + index.index(2 * count).saturating_sub(count) as u64),
                }
            };
            let namespace = namespace.map(|namespace| NAMESPACES[namespace].to_owned());
            let mut change = ChangeLimits { namespace, changes: changes.iter().map(item).collect() };
            apply_mutation(&mut change, mutation.as_ref(), INVALID_CHANGE_LIMITS_MUTATIONS);
            Operation::ChangeLimits(change)
        }
        Step::SetLevel { level } => Operation::SetLevel(SetLevel { level: *level }),
        Step::RaiseTokens { delta } => {
            Operation::RaiseTokens { minimum: model.next_token().0.saturating_add_signed(*delta) }
        }
        Step::RaiseCounters { delta } => {
            Operation::RaiseCounters(RaiseCounters { minimum: model.next_token().0.saturating_add_signed(*delta) })
        }
        Step::Bootstrap => {
            Operation::Bootstrap(crate::run::bootstrap_command(2, crate::strategies::bootstrap_limits()))
        }
        Step::EndGracePeriod => Operation::EndGracePeriod,
        Step::ShortenGracePeriod { delta_ms } => {
            let until =
                LogTime((model.now().0 + model.grace_period_left_ms().unwrap_or(0)).saturating_add_signed(*delta_ms));
            Operation::ShortenGracePeriod(ShortenGracePeriod { until })
        }
        Step::ChangeAccess(change) => Operation::ChangeAccess(change.clone()),
        Step::ConditionalChangeAccess { change, delta } => Operation::ConditionalChangeAccess {
            change: change.clone(),
            version: model.access_version().saturating_add_signed(*delta),
        },
        Step::UpdateGrant(update) => update.resolve(model),
        Step::CancelWaits(cancel) => cancel.resolve(model),
        Step::SetRedisMove(change) => change.resolve(model),
        Step::DeleteLatch(delete) => Operation::DeleteLatch(delete.clone()),
        Step::ChangeSetting(change) => Operation::ChangeSetting(change.clone()),
        Step::SetWallClock(unix_ms) => Operation::SetWallClock { unix_ms: *unix_ms },
        _ => Operation::Tick,
    }
}

/// Returns the selected lock and token.
pub fn resolve_token(token: &TokenSelector, model: &Model) -> ((String, String), FencingToken) {
    let held: Vec<_> =
        model.held_locks().map(|(token, namespace, name)| (token, namespace.to_owned(), name.to_owned())).collect();
    let (index, use_wrong_lock) = match token {
        TokenSelector::Held(index) => (index, false),
        TokenSelector::WrongLock(index) => (index, true),
        TokenSelector::Reserved(index) => {
            let locks = model.locks(NAMESPACES[0]);
            let reserved: Vec<_> =
                locks.iter().flat_map(|lock| lock.reservations.iter().map(move |found| (lock, found.token))).collect();
            if !reserved.is_empty() {
                let (lock, token) = *index.get(&reserved);
                return ((lock.namespace.clone(), lock.name.clone()), token);
            }
            (index, false)
        }
        TokenSelector::Recent(nth_last) => {
            let token = FencingToken(model.next_token().0.saturating_sub(*nth_last));
            let lock = model.lock_of_lost_token(token).unwrap_or((NAMESPACES[0].into(), LOCK_NAMES[0].into()));
            return (lock, token);
        }
    };
    if held.is_empty() {
        return resolve_token(&TokenSelector::Recent(1), model);
    }
    let (token, namespace, name) = index.get(&held).clone();
    let other = if name == "a" { "b" } else { "a" };
    ((namespace, if use_wrong_lock { other.into() } else { name }), token)
}

fn resolve_hold_token(token: &HoldTokenSelector, hold: RequestId, model: &Model) -> Option<FencingToken> {
    match (token, model.request_view(hold)) {
        (HoldTokenSelector::Any(token), _) => Some(resolve_token(token, model).1),
        (HoldTokenSelector::Own, RequestView::Granted { grant, .. }) => grant.grants.last().map(|lock| lock.token),
        (HoldTokenSelector::Own, RequestView::Ended { outcome, .. }) => outcome.token,
        (HoldTokenSelector::Own, _) => None,
    }
}

fn resolve_lease(lease: &LeaseSelector, model: &Model) -> LeaseId {
    let live: Vec<LeaseId> = model.leases().collect();
    match lease {
        LeaseSelector::Live(index) if !live.is_empty() => *index.get(&live),
        LeaseSelector::Live(_) => model.next_lease(),
        LeaseSelector::Recent(nth_last) => LeaseId(model.next_lease().0.saturating_sub(u128::from(*nth_last))),
        LeaseSelector::Session(number) => session_id(*number),
    }
}

fn resolve_renewal(item: &steps::RenewalSpec, model: &Model) -> RenewLease {
    let lease = resolve_lease(&item.lease, model);
    let exact_for_token = match &item.exact_deadline {
        ExactDeadline::Disabled => None,
        ExactDeadline::LeaseToken(index) => {
            let tokens: Vec<FencingToken> = model.tokens_of_lease(lease).collect();
            if tokens.is_empty() { None } else { Some(*index.get(&tokens)) }
        }
        ExactDeadline::AnyToken(token) => Some(resolve_token(token, model).1),
    };
    RenewLease { lease, ttl_ms: item.ttl_ms, exact_for_token }
}

/// Changes one of the fields that may differ between the requests of a hold.
fn mutate_hold(mut hold: Acquire, change: u8) -> Acquire {
    match (change, &mut hold.lease) {
        (0, LeaseRequest::Hold { ttl_ms }) => *ttl_ms = ttl_ms.saturating_mul(3),
        (1, _) => hold.wait = Wait::Try,
        (2, _) => hold.wait = Wait::For { wait_ms: 150 },
        (3, _) => hold.locks.reverse(),
        _ => {}
    }
    hold
}
