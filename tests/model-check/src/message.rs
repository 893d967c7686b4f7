//! Messages sent by clients and nodes. The network is the set of all messages ever sent, each of which may be delivered
//! at any later time, any number of times, in any order, or never.

use std::collections::BTreeSet;

use leasehold_state_machine::{
    AbandonAcquire, Acquire, CancelAcquire, CancelWaits, ChangeSetting, CloseLease, Command, FencingToken,
    ForceRelease, HeldLock, LeaseId, LeaseRequest, LockRequest, LogTime, OpenSession, Operation, REQUEST_RETENTION_MS,
    Release, Renew, RenewLease, RequestId, Setting, StoredLimit, Wait,
};

use super::client::CallId;
use super::machine_state::{NAMESPACE, log_time};
use super::scenario::{LOCK_A, LOCK_NAMES, LeasePlan, LockIndex, OperatorAction, Scenario};
use super::seeded::SeededBug;
use super::view::MachineView;

/// The client index and counter of a request ID.
pub(super) type RequestKey = (u8, u8);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Message {
    /// The step at which the message was sent, which limits how late it can be applied. 0 in scenarios where that does
    /// not matter.
    pub(super) sent_at: u8,
    pub(super) kind: MessageKind,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum MessageKind {
    /// Opens the session whose ID is derived from the client index.
    OpenSession { client: u8 },
    /// Closes the client's session or a dedicated lease.
    CloseLease { client: u8, lease: u128 },
    /// One call of the acquire at `acquire_index` in the task's plan.
    Acquire {
        client: u8,
        task: u8,
        acquire_index: u8,
        counter: u8,
        call: CallId,
        lowest_unanswered: u8,
        converted_token: Option<u64>,
    },
    /// A cancel sent by the client.
    Cancel { client: u8, task: u8, counter: u8, attempt: u8 },
    /// A cancel sent by a node for an aborted call whose outcome it has seen.
    Abandon { client: u8, counter: u8, call: CallId },
    /// Releases each lock by its token.
    Release { client: u8, locks: Vec<(LockIndex, u64)> },
    /// The client measures the renewed lease from step `sent_at`.
    Renew { client: u8, lease: u128, sent_at: u8 },
    /// Force-releases the grant that the client looked up.
    ForceRelease { client: u8, lock: LockIndex, token: u64 },
    /// Counts as sent from the start.
    Operator(OperatorAction),
}

pub(super) fn session_id(client: u8) -> LeaseId {
    LeaseId((u128::from(client) + 1) << 64)
}

pub(super) fn request_id((client, counter): RequestKey) -> RequestId {
    RequestId { client: u64::from(client) + 1, counter: u64::from(counter) }
}

pub(super) fn request_key(id: RequestId) -> RequestKey {
    ((id.client - 1) as u8, id.counter as u8)
}

pub(super) fn last_sent_call(sent: &BTreeSet<Message>, request: RequestKey) -> CallId {
    let calls = sent.iter().filter_map(|message| match message.kind {
        MessageKind::Acquire { client, counter, call, .. } if (client, counter) == request => Some(call),
        _ => None,
    });
    calls.max().unwrap_or(CallId { attempt: 0, duplicate_index: 0 })
}

impl Message {
    /// Builds the command that a node would propose. `view` provides the current holders, which one seeded bug needs.
    pub(super) fn to_command(&self, scenario: &Scenario, view: &MachineView) -> Command {
        let operation = match &self.kind {
            MessageKind::OpenSession { client } => open_session_operation(scenario, *client),
            MessageKind::CloseLease { lease, .. } => Operation::CloseLease(CloseLease { lease: LeaseId(*lease) }),
            MessageKind::Acquire { .. } => self.to_acquire(scenario),
            MessageKind::Cancel { client, counter, attempt, .. } => Operation::CancelAcquire(CancelAcquire {
                request: request_id((*client, *counter)),
                attempt: u32::from(*attempt),
                unless_renewed: false,
            }),
            MessageKind::Abandon { client, counter, call } => {
                let all_attempts = scenario.seeded_bug == Some(SeededBug::CancelsEveryAttempt);
                let request = request_id((*client, *counter));
                // `AbandonAcquire` cannot express the seeded bug, because it ignores every other attempt.
                if all_attempts {
                    Operation::CancelAcquire(CancelAcquire { request, attempt: u32::MAX, unless_renewed: true })
                } else {
                    Operation::AbandonAcquire(AbandonAcquire { request, attempt: u32::from(call.attempt) })
                }
            }
            MessageKind::Release { locks, .. } => {
                let by_name = scenario.seeded_bug == Some(SeededBug::ReleasesByName);
                let holder = |lock: LockIndex| view.locks[usize::from(lock)].holders.first().map(|holder| holder.token);
                let token = |lock: LockIndex, token: u64| if by_name { holder(lock).unwrap_or(token) } else { token };
                let locks =
                    locks.iter().map(|&(lock, client_token)| held_lock(lock, token(lock, client_token))).collect();
                Operation::Release(Release {
                    namespace: NAMESPACE.into(),
                    locks,
                    all_or_nothing: false,
                    exit_status: None,
                })
            }
            MessageKind::Renew { lease, .. } => {
                let leases = vec![RenewLease { lease: LeaseId(*lease), ttl_ms: None, exact_for_token: None }];
                Operation::Renew(Renew { leases, all_or_nothing: false })
            }
            MessageKind::ForceRelease { lock, token, .. } => Operation::ForceRelease(ForceRelease {
                namespace: NAMESPACE.into(),
                name: LOCK_NAMES[usize::from(*lock)].into(),
                token: FencingToken(*token),
                reason: "the world says so".into(),
            }),
            MessageKind::Operator(action) => operator_operation(*action),
        };
        Command { not_after: self.call_deadline(scenario), ..Command::new(operation) }
    }

    /// Returns the command's `not_after`, which is one retention period of request records after the send. Returns
    /// `None` for cancels, and if no record can expire within the scenario.
    fn call_deadline(&self, scenario: &Scenario) -> Option<LogTime> {
        let is_cancel = matches!(self.kind, MessageKind::Cancel { .. } | MessageKind::Abandon { .. });
        let has_no_deadline = is_cancel || scenario.seeded_bug == Some(SeededBug::OmitsCallDeadline);
        (scenario.can_request_ids_expire() && !has_no_deadline)
            .then(|| log_time(scenario, self.sent_at).plus_ms(REQUEST_RETENTION_MS))
    }

    fn to_acquire(&self, scenario: &Scenario) -> Operation {
        let MessageKind::Acquire { client, task, acquire_index, counter, call, lowest_unanswered, converted_token } =
            self.kind
        else {
            unreachable!("only called for an acquire")
        };
        let plan = scenario.acquire_plan(client, task, acquire_index);
        let request = |&(lock, mode): &(LockIndex, _)| LockRequest { name: LOCK_NAMES[usize::from(lock)].into(), mode };
        let lease = match plan.lease {
            LeasePlan::Dedicated(ttl) => LeaseRequest::Dedicated { ttl_ms: scenario.steps_to_ms(ttl) },
            LeasePlan::Session => LeaseRequest::Session { session: session_id(client) },
            LeasePlan::Convert => LeaseRequest::Convert { token: FencingToken(converted_token.unwrap_or_default()) },
        };
        let has_dedicated_lease = matches!(lease, LeaseRequest::Dedicated { .. });
        let tasks = &scenario.clients[usize::from(client)].tasks;
        let actor = match scenario.seeded_bug {
            Some(SeededBug::DropsActor) if client == 1 => None,
            Some(SeededBug::MergesSessionActors) => tasks[0].actor,
            _ => tasks[usize::from(task)].actor,
        };
        let lock_delay = if scenario.seeded_bug == Some(SeededBug::DropsLockDelay) { 0 } else { plan.lock_delay_steps };
        let min_hold = if scenario.seeded_bug == Some(SeededBug::DropsMinHold) { 0 } else { plan.min_hold_steps };
        let wait_ms = scenario.steps_to_ms(plan.wait_steps);
        Operation::Acquire(Acquire {
            request: request_id((client, counter)),
            attempt: u32::from(call.attempt),
            lowest_unanswered: u64::from(lowest_unanswered),
            namespace: NAMESPACE.into(),
            locks: plan.locks.iter().map(request).collect(),
            owner: if has_dedicated_lease { format!("client-{client}") } else { String::new() },
            lease,
            wait: if plan.wait_steps == 0 { Wait::Try } else { Wait::For { wait_ms } },
            actor: actor.map(Into::into),
            lock_delay_ms: scenario.steps_to_ms(lock_delay),
            min_hold_ms: scenario.steps_to_ms(min_hold),
            priority: plan.priority,
            ..Default::default()
        })
    }
}

pub(super) fn open_session_operation(scenario: &Scenario, client: u8) -> Operation {
    let ttl = scenario.clients[usize::from(client)].session.map_or(1, |session| session.ttl_steps);
    Operation::OpenSession(OpenSession {
        session: session_id(client),
        namespace: NAMESPACE.into(),
        ttl_ms: scenario.steps_to_ms(ttl),
        owner: format!("client-{client}"),
        metadata: String::new(),
    })
}

fn operator_operation(action: OperatorAction) -> Operation {
    let (namespace, name) = (NAMESPACE.into(), LOCK_NAMES[usize::from(LOCK_A)].into());
    match action {
        OperatorAction::SetLimit { slot_count, excluded } => {
            let limit = StoredLimit { slot_count, excluded: excluded.into_iter().collect() };
            Operation::ChangeSetting(ChangeSetting::Set(Setting::Semaphore { namespace, name, limit }))
        }
        OperatorAction::UnsetLimit => {
            let limit = StoredLimit::default();
            Operation::ChangeSetting(ChangeSetting::Remove(Setting::Semaphore { namespace, name, limit }))
        }
        OperatorAction::CancelWait { client } => {
            Operation::CancelWaits(CancelWaits { namespace, name, requests: vec![request_id((client, 1))] })
        }
    }
}

fn held_lock(lock: LockIndex, token: u64) -> HeldLock {
    HeldLock { name: LOCK_NAMES[usize::from(lock)].into(), token: FencingToken(token) }
}
