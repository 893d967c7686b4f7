//! Generates batches of commands from fuzzer input. Uses few names, clients and tokens so that commands interact, and
//! occasionally uses boundary values.

use std::collections::VecDeque;

use leasehold_state_machine::{
    AbandonAcquire, Acquire, Batch, BootstrapCluster, CancelAcquire, ChangeAccess, ChangeLimits, CloseLease, ClusterId,
    Command, FencingToken, ForceRelease, GrantOutcome, HeldLock, LEVEL_MAX, LeaderStamp, LeaseId, LeaseRequest, Limit,
    LimitChange, LimitRange, Limits, LockRequest, LogTime, Mode, OpenSession, Operation, Principal, RaiseCounters,
    Release, Renew, RenewLease, RequestId, Role, SetLevel, SetLimits, SetValue, ShortenGracePeriod, TokenHash, Wait,
};

use crate::choices::Choices;

pub const NAMESPACES: [&str; 2] = ["n", "m"];
const LOCK_NAMES: [&str; 5] = ["a", "b", "c", "d", "é"];
const SAMPLE_STRINGS: [&str; 5] = ["o", "", "owner", "\n", "a much longer text than tight limits allow"];
const COUNTER_START: u64 = 1_700_000_000 << 20;
const SESSIONS: u8 = 3;
const COMMANDS_MAX: u8 = 6;
/// Number of recent acquires, grants and leases that later commands can refer to.
const HISTORY_LEN_MAX: usize = 16;

/// Recent requests and grants, for later commands to refer to.
#[derive(Debug, Default)]
pub struct CommandHistory {
    acquires: VecDeque<Acquire>,
    grants: VecDeque<(String, String, FencingToken, Mode)>,
    leases: VecDeque<LeaseId>,
    counters: [u64; 3],
    has_principals: bool,
}

fn push_recent<T>(list: &mut VecDeque<T>, item: T) {
    list.push_front(item);
    list.truncate(HISTORY_LEN_MAX);
}

impl CommandHistory {
    pub fn record_grant(&mut self, namespace: &str, granted: &GrantOutcome) {
        push_recent(&mut self.leases, granted.lease);
        for grant in granted.grants.iter() {
            push_recent(&mut self.grants, (namespace.to_owned(), grant.name.clone(), grant.token, grant.mode));
        }
    }
}

pub fn bootstrap_batch(choices: &mut Choices<'_>) -> Batch {
    let limits = limits(choices);
    let level = if choices.one_in(16) { 1 } else { LEVEL_MAX };
    let counter_start = if choices.one_in(8) { choices.number(0..=4) >> 1 } else { COUNTER_START };
    let bootstrap = BootstrapCluster { cluster: ClusterId(7), counter_start, limits, level };
    batch(LogTime(0), vec![command(None, Operation::Found(bootstrap))])
}

fn batch(at: LogTime, commands: Vec<Command>) -> Batch {
    Batch { at, stamped_by: LeaderStamp { term: 1, node: 1 }, commands }
}

fn command(not_after: Option<LogTime>, operation: Operation) -> Command {
    Command { principal: None, not_after, operation }
}

/// Generates the next batch. It is stamped by the leader of `term` or, occasionally, by another node.
pub fn next_batch(choices: &mut Choices<'_>, history: &mut CommandHistory, now: LogTime, term: u64) -> Batch {
    let elapsed_ms = match choices.byte_below(8) {
        0..=4 => u64::from(choices.byte()),
        5 => 1_000,
        6 => choices.number(0..=60_000),
        _ => return Batch { stamped_by: LeaderStamp { term, node: 2 }, ..batch(now, Vec::new()) },
    };
    let at = if choices.one_in(16) { LogTime(now.0.saturating_sub(elapsed_ms)) } else { now.plus_ms(elapsed_ms) };
    let commands = (0..choices.byte_below(COMMANDS_MAX) + 1).map(|_| next_command(choices, history, now)).collect();
    Batch { stamped_by: LeaderStamp { term, node: 1 }, ..batch(at, commands) }
}

fn next_command(choices: &mut Choices<'_>, history: &mut CommandHistory, now: LogTime) -> Command {
    let operation = match choices.byte_below(32) {
        0..=8 => acquire(choices, history),
        9..=11 => convert(choices, history),
        12..=14 => resend_acquire(choices, history),
        15 => Operation::CancelAcquire(cancel(choices, history)),
        16 => {
            let CancelAcquire { request, attempt, .. } = cancel(choices, history);
            Operation::AbandonAcquire(AbandonAcquire { request, attempt })
        }
        17..=20 => release(choices, history),
        21..=22 => renew(choices, history),
        23 => Operation::CloseLease(CloseLease { lease: pick_lease(choices, history) }),
        24..=25 => open_session(choices),
        26 => set_value(choices, history),
        27 => force_release(choices, history),
        28 => {
            let namespace = choices.one_in(2).then(|| namespace(choices));
            if choices.one_in(2) {
                let changes = (0..choices.byte_below(4)).map(|_| limit_change(choices)).collect();
                Operation::ChangeLimits(ChangeLimits { namespace, changes })
            } else {
                Operation::SetLimits(SetLimits { namespace, limits: limits(choices) })
            }
        }
        29 => Operation::SetLevel(SetLevel { level: u32::from(choices.byte_below(5)) }),
        30 => return bootstrap_batch(choices).commands.remove(0),
        _ if choices.one_in(4) => match choices.byte_below(8) {
            0..=4 => Operation::Tick,
            5 => Operation::ShortenQuiet(ShortenGracePeriod { until: LogTime(choices.number(0..=u64::MAX)) }),
            6 => Operation::RaiseCounters(RaiseCounters { to: choices.number(0..=u64::MAX) }),
            _ => Operation::RaiseCounters(RaiseCounters {
                to: COUNTER_START.saturating_add(choices.number(0..=1 << 20)),
            }),
        },
        _ => {
            history.has_principals = true;
            Operation::ChangeAccess(change_access(choices))
        }
    };
    let not_after = choices.one_in(8).then(|| LogTime(choices.number(now.0..=now.0.saturating_add(1_000))));
    Command { principal: principal(history, &operation), ..command(not_after, operation) }
}

fn token_hash(number: u8) -> TokenHash {
    TokenHash([number; 32])
}

fn change_access(choices: &mut Choices<'_>) -> ChangeAccess {
    let (name, token) = (choices.pick(&SAMPLE_STRINGS).to_owned(), token_hash(choices.byte_below(4)));
    let namespaces = vec![choices.pick(&["*", "n", "m*", ""]).to_owned()];
    match choices.byte_below(12) {
        0..=5 => ChangeAccess::Grant { name, token, role: choices.pick(&Role::ALL), namespaces },
        6 => ChangeAccess::Configured { name, token, namespaces },
        7 => ChangeAccess::Rotate { name, token },
        8 => ChangeAccess::DropOld { name },
        9..=10 => ChangeAccess::Revoke { name },
        _ => ChangeAccess::Require { on: choices.one_in(2) },
    }
}

/// Picks the principal for an operation. Each client keeps the same principal once an access change has been generated.
fn principal(history: &CommandHistory, operation: &Operation) -> Option<String> {
    let client = match operation {
        Operation::ChangeAccess(_) => return Some(Principal::Secret.to_text()),
        Operation::AbandonAcquire(_) => return None,
        Operation::Acquire(acquire) => acquire.request.client,
        Operation::CancelAcquire(cancel) => cancel.request.client,
        _ => history.counters.iter().sum(),
    };
    let is_authenticated = history.has_principals && !client.is_multiple_of(3);
    is_authenticated.then(|| Principal::Token(token_hash((client % 3) as u8)).to_text())
}

fn namespace(choices: &mut Choices<'_>) -> String {
    if choices.one_in(32) { text(choices) } else { NAMESPACES[usize::from(choices.one_in(8))].to_owned() }
}

fn lock_name(choices: &mut Choices<'_>) -> String {
    if choices.one_in(32) { text(choices) } else { choices.pick(&LOCK_NAMES).to_owned() }
}

fn text(choices: &mut Choices<'_>) -> String {
    if choices.one_in(16) {
        let length = usize::from(choices.byte());
        return String::from_utf8_lossy(choices.take(length)).into_owned();
    }
    choices.pick(&SAMPLE_STRINGS).to_owned()
}

fn mode(choices: &mut Choices<'_>) -> Mode {
    match choices.byte_below(8) {
        0..=2 => Mode::Exclusive,
        3..=5 => Mode::Shared,
        _ => Mode::Permits { permits: choices.number_u32(1..=3), limit: choices.number_u32(3..=3) },
    }
}

fn session(choices: &mut Choices<'_>) -> LeaseId {
    if choices.one_in(32) {
        LeaseId(u128::from(choices.number(0..=3)))
    } else {
        LeaseId((1 << 64) + u128::from(choices.byte_below(SESSIONS)))
    }
}

fn request_id(choices: &mut Choices<'_>, history: &mut CommandHistory) -> RequestId {
    let client = choices.byte_below(3);
    let counter = &mut history.counters[usize::from(client)];
    *counter += 1;
    let counter = if choices.one_in(32) { choices.number(0..=4) } else { *counter };
    RequestId { client: u64::from(client), counter }
}

fn wait(choices: &mut Choices<'_>) -> Wait {
    if choices.one_in(4) { Wait::Try } else { Wait::For { wait_ms: choices.number(1..=2_000) } }
}

fn acquire(choices: &mut Choices<'_>, history: &mut CommandHistory) -> Operation {
    let request = request_id(choices, history);
    let lease = if choices.one_in(2) {
        LeaseRequest::Session { session: session(choices) }
    } else {
        LeaseRequest::Own { ttl_ms: choices.number(100..=3_000) }
    };
    let count = if choices.one_in(4) { choices.byte_below(4) } else { 1 };
    let under_session = matches!(lease, LeaseRequest::Session { .. });
    let acquire = Acquire {
        request,
        attempt: if choices.one_in(16) { choices.number_u32(0..=3) } else { 1 },
        lowest_unanswered: if choices.one_in(4) { choices.number(0..=3) } else { 0 },
        namespace: namespace(choices),
        locks: (0..count).map(|_| LockRequest { name: lock_name(choices), mode: mode(choices) }).collect(),
        owner: if choices.one_in(16) { text(choices) } else { "o".to_owned() },
        metadata: if choices.one_in(16) { text(choices) } else { String::new() },
        lease,
        wait: wait(choices),
        actor: (under_session && choices.one_in(2)).then(|| choices.pick(&["x", "y", "z", ""]).to_owned()),
        lock_delay_ms: if choices.one_in(6) { choices.number(1..=400) } else { 0 },
        value: if choices.one_in(8) { choices.take(5).to_vec().into() } else { Vec::new().into() },
    };
    push_recent(&mut history.acquires, acquire.clone());
    Operation::Acquire(acquire)
}

fn convert(choices: &mut Choices<'_>, history: &mut CommandHistory) -> Operation {
    let request = request_id(choices, history);
    let (namespace, name, token, held) = pick_grant(choices, history);
    let to = match held {
        _ if choices.one_in(16) => mode(choices),
        Mode::Shared => Mode::Exclusive,
        Mode::Exclusive | Mode::Permits { .. } => Mode::Shared,
    };
    let acquire = Acquire {
        request,
        attempt: 1,
        lowest_unanswered: 0,
        namespace,
        locks: vec![LockRequest { name, mode: to }],
        owner: if choices.one_in(32) { text(choices) } else { String::new() },
        metadata: String::new(),
        lease: LeaseRequest::Convert { token },
        wait: wait(choices),
        actor: choices.one_in(4).then(|| choices.pick(&["x", "y", "z"]).to_owned()),
        lock_delay_ms: 0,
        value: Vec::new().into(),
    };
    push_recent(&mut history.acquires, acquire.clone());
    Operation::Acquire(acquire)
}

fn resend_acquire(choices: &mut Choices<'_>, history: &mut CommandHistory) -> Operation {
    let Some(mut acquire) = history.acquires.get(usize::from(choices.byte_below(HISTORY_LEN_MAX as u8))).cloned()
    else {
        return Operation::Tick;
    };
    match choices.byte_below(4) {
        0 => {}
        1 => acquire.attempt = acquire.attempt.saturating_add(1),
        2 => acquire.wait = wait(choices),
        _ => acquire.attempt = choices.number_u32(0..=3),
    }
    if choices.one_in(16) {
        acquire.metadata = text(choices);
    }
    push_recent(&mut history.acquires, acquire.clone());
    Operation::Acquire(acquire)
}

fn cancel(choices: &mut Choices<'_>, history: &mut CommandHistory) -> CancelAcquire {
    let previous = history.acquires.get(usize::from(choices.byte_below(HISTORY_LEN_MAX as u8)));
    match previous {
        Some(acquire) if !choices.one_in(16) => {
            let attempt = if choices.one_in(4) { choices.number_u32(0..=3) } else { acquire.attempt };
            CancelAcquire { request: acquire.request, attempt, unless_renewed: choices.one_in(2) }
        }
        _ => CancelAcquire {
            request: request_id(choices, history),
            attempt: choices.number_u32(0..=2),
            unless_renewed: choices.one_in(2),
        },
    }
}

fn pick_grant(choices: &mut Choices<'_>, history: &CommandHistory) -> (String, String, FencingToken, Mode) {
    match history.grants.get(usize::from(choices.byte_below(HISTORY_LEN_MAX as u8))) {
        Some(grant) if !choices.one_in(32) => grant.clone(),
        _ => {
            let token = FencingToken(COUNTER_START.saturating_add(choices.number(0..=8)));
            (namespace(choices), lock_name(choices), token, Mode::Shared)
        }
    }
}

fn pick_lease(choices: &mut Choices<'_>, history: &CommandHistory) -> LeaseId {
    match history.leases.get(usize::from(choices.byte_below(HISTORY_LEN_MAX as u8))) {
        Some(lease) if choices.one_in(2) => *lease,
        _ => session(choices),
    }
}

fn release(choices: &mut Choices<'_>, history: &CommandHistory) -> Operation {
    let (namespace, name, token, _) = pick_grant(choices, history);
    let mut locks = vec![HeldLock { name, token }];
    if choices.one_in(8) {
        locks.extend(
            (0..choices.byte_below(4))
                .map(|_| pick_grant(choices, history))
                .map(|(_, name, token, _)| HeldLock { name, token }),
        );
    }
    Operation::Release(Release { namespace, locks, all_or_nothing: choices.one_in(4) })
}

fn renew(choices: &mut Choices<'_>, history: &CommandHistory) -> Operation {
    let renew_lease = |choices: &mut Choices<'_>| {
        let exact = choices.one_in(4).then(|| pick_grant(choices, history).2);
        let ttl_ms = (exact.is_some() || choices.one_in(2)).then(|| choices.number(1..=3_000));
        RenewLease { lease: pick_lease(choices, history), ttl_ms: ttl_ms.filter(|_| !choices.one_in(16)), exact }
    };
    let count = if choices.one_in(4) { choices.byte_below(4) } else { 1 };
    Operation::Renew(Renew {
        leases: (0..count).map(|_| renew_lease(choices)).collect(),
        all_or_nothing: choices.one_in(4),
    })
}

fn open_session(choices: &mut Choices<'_>) -> Operation {
    Operation::OpenSession(OpenSession {
        session: session(choices),
        namespace: namespace(choices),
        ttl_ms: choices.number(100..=3_000),
        owner: if choices.one_in(16) { text(choices) } else { "o".to_owned() },
        metadata: String::new(),
    })
}

fn set_value(choices: &mut Choices<'_>, history: &CommandHistory) -> Operation {
    let (namespace, name, token, _) = pick_grant(choices, history);
    let version = if choices.one_in(4) { choices.number(0..=2) } else { 0 };
    Operation::SetValue(SetValue { namespace, name, token, version, value: choices.take(3).to_vec().into() })
}

fn force_release(choices: &mut Choices<'_>, history: &CommandHistory) -> Operation {
    let (namespace, name, token, _) = pick_grant(choices, history);
    Operation::ForceRelease(ForceRelease { namespace, name, token, reason: text(choices) })
}

fn limit_change(choices: &mut Choices<'_>) -> LimitChange {
    let limit = choices.pick(&Limit::ALL);
    let LimitRange { lowest, highest, .. } = limit.range();
    let value = (!choices.one_in(4)).then(|| choices.number(lowest.saturating_sub(1)..=highest + 1));
    LimitChange { limit, value }
}

fn limits(choices: &mut Choices<'_>) -> Limits {
    match choices.byte_below(4) {
        0 | 1 => Limits::default(),
        2 => Limits {
            leases_max: 3,
            waiters_per_lock_max: 2,
            locks_per_lease_max: 2,
            locks_per_acquire_max: 2,
            name_bytes_max: 1,
            owner_bytes_max: 5,
            ..Limits::default()
        },
        _ => Limits {
            name_bytes_max: choices.number_u32(0..=2),
            owner_bytes_max: choices.number_u32(0..=9),
            metadata_bytes_max: choices.number_u32(0..=9),
            ttl_ms_min: choices.number(1..=100),
            ttl_ms_max: choices.number(100..=3_000),
            wait_ms_max: choices.number(1..=2_000),
            leases_max: choices.number(1..=4),
            locks_per_lease_max: choices.number_u32(1..=4),
            locks_per_acquire_max: choices.number_u32(1..=4),
            waiters_per_lock_max: choices.number_u32(1..=4),
            actor_bytes_max: choices.number_u32(0..=2),
            lock_delay_ms_max: choices.number(0..=400),
            value_bytes_max: choices.number_u32(0..=4),
            reason_bytes_max: choices.number_u32(0..=9),
        },
    }
}
