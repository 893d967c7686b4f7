//! Generates batches of commands from fuzzer input. Uses few names, clients and tokens so that commands interact, and
//! occasionally uses boundary values.

use std::collections::VecDeque;

use leasehold_state_machine::{
    AbandonAcquire, Acquire, Batch, BootstrapCluster, CancelAcquire, CancelWaits, ChangeAccess, ChangeLimits,
    ChangeSetting, CloseLease, ClusterId, Command, DeleteLatch, FencingToken, ForceRelease, GrantChange, GrantOutcome,
    HeldLock, LEVEL_MAX, LeaderStamp, LeaseId, LeaseRequest, Limit, LimitChange, LimitRange, Limits, LockRequest,
    LogTime, Mode, OpenSession, Operation, OwningSide, Principal, RaiseCounters, RedisMove, RedisSender, Release,
    Renew, RenewLease, RequestId, Role, SetLatch, SetLevel, SetRedisMove, SetValue, Setting, ShortenGracePeriod,
    StoredLimit, TokenHash, TrackedPattern, UpdateGrant, Wait,
};

use super::holds::gen_hold_operation;
use crate::choices::Choices;

pub const NAMESPACES: [&str; 2] = ["n", "m"];
pub const LOCK_NAMES: [&str; 5] = ["a", "b", "c", "d", "é"];
const SAMPLE_STRINGS: [&str; 5] = ["o", "", "owner", "\n", "a much longer text than tight limits allow"];
const COUNTER_START: u64 = 1_700_000_000 << 20;
const SESSION_COUNT: u8 = 3;
const COMMANDS_MAX: u8 = 6;
/// Number of recent acquires, grants and leases that later commands can refer to.
const HISTORY_LEN_MAX: usize = 16;

/// Recent requests and grants, for later commands to refer to.
#[derive(Debug, Default)]
pub struct CommandHistory {
    acquires: VecDeque<Acquire>,
    grants: VecDeque<(String, String, FencingToken, Mode)>,
    leases: VecDeque<LeaseId>,
    request_counters: [u64; 3],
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
    let limits = gen_limits(choices);
    let level = if choices.one_in(16) { 1 } else { LEVEL_MAX };
    let counter_start = if choices.one_in(8) { choices.next_u64(0..=4) >> 1 } else { COUNTER_START };
    let bootstrap = BootstrapCluster { cluster: ClusterId(7), counter_start, limits, level };
    new_batch(LogTime(0), vec![new_command(None, Operation::Bootstrap(bootstrap))])
}

fn new_batch(time: LogTime, commands: Vec<Command>) -> Batch {
    Batch { time, stamped_by: LeaderStamp { term: 1, node: 1 }, commands }
}

fn new_command(not_after: Option<LogTime>, operation: Operation) -> Command {
    Command { not_after, ..Command::new(operation) }
}

/// Generates the next batch. Its timestamp comes from the leader of `term` or, occasionally, from another node.
pub fn next_batch(choices: &mut Choices<'_>, history: &mut CommandHistory, now: LogTime, term: u64) -> Batch {
    let elapsed_ms = match choices.byte_below(8) {
        0..=4 => u64::from(choices.next_byte()),
        5 => 1_000,
        6 => choices.next_u64(0..=60_000),
        _ => return Batch { stamped_by: LeaderStamp { term, node: 2 }, ..new_batch(now, Vec::new()) },
    };
    let at = if choices.one_in(16) { LogTime(now.0.saturating_sub(elapsed_ms)) } else { now.plus_ms(elapsed_ms) };
    let commands = (0..choices.byte_below(COMMANDS_MAX) + 1).map(|_| next_command(choices, history, now)).collect();
    Batch { stamped_by: LeaderStamp { term, node: 1 }, ..new_batch(at, commands) }
}

fn next_command(choices: &mut Choices<'_>, history: &mut CommandHistory, now: LogTime) -> Command {
    let draw = choices.next_byte();
    let operation = match draw % 32 {
        // Holds take the highest byte values, so that most of the corpus keeps its meaning.
        _ if draw >= 208 => gen_hold_operation(choices, history),
        _ if draw >= 200 => gen_queue_operation(choices, history),
        0..=8 => gen_acquire(choices, history, 0),
        9..=11 => gen_conversion(choices, history),
        12..=14 => gen_resend(choices, history),
        15 => Operation::CancelAcquire(gen_cancel(choices, history)),
        16 => {
            let CancelAcquire { request, attempt, .. } = gen_cancel(choices, history);
            Operation::AbandonAcquire(AbandonAcquire { request, attempt })
        }
        17..=18 => gen_release(choices, history),
        19..=20 => gen_update_grant(choices, history),
        21..=22 => gen_renew(choices, history),
        23 => Operation::CloseLease(CloseLease { lease: pick_lease(choices, history) }),
        24..=25 => gen_open_session(choices),
        26 => gen_set_value(choices, history),
        27 => gen_force_release(choices, history),
        28 => {
            let namespace = choices.one_in(2).then(|| pick_namespace(choices));
            let changes = (0..choices.byte_below(4)).map(|_| gen_limit_change(choices)).collect();
            Operation::ChangeLimits(ChangeLimits { namespace, changes })
        }
        29 if choices.one_in(4) => gen_redis_move(choices),
        29 if choices.one_in(2) => gen_setting_change(choices),
        29 => Operation::SetLevel(SetLevel { level: u32::from(choices.byte_below(5)) }),
        30 if choices.one_in(2) => {
            Operation::DeleteLatch(DeleteLatch { namespace: pick_namespace(choices), name: pick_lock_name(choices) })
        }
        30 => return bootstrap_batch(choices).commands.remove(0),
        _ if choices.one_in(4) => match choices.byte_below(8) {
            0..=2 => Operation::Tick,
            3 => Operation::RaiseTokens { minimum: choices.next_u64(0..=u64::MAX) },
            4 => Operation::RaiseTokens { minimum: COUNTER_START + choices.next_u64(0..=1 << 20) },
            5 => Operation::ShortenGracePeriod(ShortenGracePeriod { until: LogTime(choices.next_u64(0..=u64::MAX)) }),
            6 => Operation::RaiseCounters(RaiseCounters { minimum: choices.next_u64(0..=u64::MAX) }),
            _ => Operation::RaiseCounters(RaiseCounters {
                minimum: COUNTER_START.saturating_add(choices.next_u64(0..=1 << 20)),
            }),
        },
        _ => {
            history.has_principals = true;
            let change = gen_access_change(choices);
            if choices.one_in(4) {
                Operation::ConditionalChangeAccess { change, version: choices.next_u64(0..=4) }
            } else {
                Operation::ChangeAccess(change)
            }
        }
    };
    let not_after = choices.one_in(8).then(|| LogTime(choices.next_u64(now.0..=now.0.saturating_add(1_000))));
    let user_hash = choices.one_in(8).then(|| RedisSender::hash_user(&pick_string(choices)));
    let redis_sender = user_hash.map(|user_hash| RedisSender { user_hash, copy_version: choices.next_u32(0..=2) });
    Command { principal: principal_for(history, &operation), redis_sender, ..new_command(not_after, operation) }
}

fn token_hash(number: u8) -> TokenHash {
    TokenHash([number; 32])
}

fn gen_access_change(choices: &mut Choices<'_>) -> ChangeAccess {
    let (name, token) = (choices.pick(&SAMPLE_STRINGS).to_owned(), token_hash(choices.byte_below(4)));
    let namespaces = vec![choices.pick(&["*", "n", "m*", ""]).to_owned()];
    match choices.byte_below(12) {
        0..=5 => ChangeAccess::Grant { name, token, role: choices.pick(&Role::ALL), namespaces },
        6 => ChangeAccess::RegisterPassword { name, token, namespaces },
        7 => ChangeAccess::Rotate { name, token },
        8 => ChangeAccess::FinishRotation { name },
        9..=10 => ChangeAccess::Revoke { name },
        _ => ChangeAccess::RequireToken { enabled: choices.one_in(2) },
    }
}

/// Picks the principal for an operation. Each client keeps the same principal once an access change has been generated.
fn principal_for(history: &CommandHistory, operation: &Operation) -> Option<String> {
    let client = match operation {
        Operation::ChangeAccess(_) | Operation::ConditionalChangeAccess { .. } => {
            return Some(Principal::ClusterSecret.to_text());
        }
        Operation::AbandonAcquire(_) | Operation::AbandonHolds(_) => return None,
        Operation::Acquire(acquire) => acquire.request.client,
        Operation::CancelAcquire(cancel) => cancel.request.client,
        Operation::Hold(hold) => hold.acquire.request.counter,
        Operation::EndHold(end) => end.request.counter,
        _ => history.request_counters.iter().sum(),
    };
    let is_authenticated = history.has_principals && !client.is_multiple_of(3);
    is_authenticated.then(|| Principal::Token(token_hash((client % 3) as u8)).to_text())
}

fn pick_namespace(choices: &mut Choices<'_>) -> String {
    if choices.one_in(32) { pick_string(choices) } else { NAMESPACES[usize::from(choices.one_in(8))].to_owned() }
}

fn pick_lock_name(choices: &mut Choices<'_>) -> String {
    if choices.one_in(32) { pick_string(choices) } else { choices.pick(&LOCK_NAMES).to_owned() }
}

fn pick_string(choices: &mut Choices<'_>) -> String {
    if choices.one_in(16) {
        let length = usize::from(choices.next_byte());
        return String::from_utf8_lossy(choices.take(length)).into_owned();
    }
    choices.pick(&SAMPLE_STRINGS).to_owned()
}

fn pick_mode(choices: &mut Choices<'_>) -> Mode {
    match choices.byte_below(8) {
        0..=2 => Mode::Exclusive,
        3..=5 => Mode::Shared,
        _ => Mode::Permits { permits: choices.next_u32(1..=3), limit: choices.next_u32(3..=3) },
    }
}

fn pick_session(choices: &mut Choices<'_>) -> LeaseId {
    if choices.one_in(32) {
        LeaseId(u128::from(choices.next_u64(0..=3)))
    } else {
        LeaseId((1 << 64) + u128::from(choices.byte_below(SESSION_COUNT)))
    }
}

fn gen_request_id(choices: &mut Choices<'_>, history: &mut CommandHistory) -> RequestId {
    let client = choices.byte_below(3);
    let counter = &mut history.request_counters[usize::from(client)];
    *counter += 1;
    let counter = if choices.one_in(32) { choices.next_u64(0..=4) } else { *counter };
    RequestId { client: u64::from(client), counter }
}

fn gen_wait(choices: &mut Choices<'_>) -> Wait {
    if choices.one_in(4) { Wait::Try } else { Wait::For { wait_ms: choices.next_u64(1..=2_000) } }
}

/// Generates a change of a stored limit, a cancellation of waits, or an acquire with a priority.
fn gen_queue_operation(choices: &mut Choices<'_>, history: &mut CommandHistory) -> Operation {
    let (namespace, name) = (pick_namespace(choices), pick_lock_name(choices));
    match choices.byte_below(4) {
        0 => {
            let excluded = (0..choices.byte_below(3)).map(|_| choices.next_u32(0..=3)).collect();
            let limit = StoredLimit { slot_count: choices.next_u32(0..=4), excluded };
            let setting = Setting::Semaphore { namespace, name, limit };
            let change = if choices.one_in(4) { ChangeSetting::Remove(setting) } else { ChangeSetting::Set(setting) };
            Operation::ChangeSetting(change)
        }
        1 => {
            let requests = (0..choices.byte_below(3)).map(|_| gen_cancel(choices, history).request).collect();
            Operation::CancelWaits(CancelWaits { namespace, name, requests })
        }
        _ => {
            let priority = choices.pick(&[1, -1, 1_000, i32::MIN]);
            gen_acquire(choices, history, priority)
        }
    }
}

fn gen_acquire(choices: &mut Choices<'_>, history: &mut CommandHistory, priority: i32) -> Operation {
    let request = gen_request_id(choices, history);
    let lease = if choices.one_in(2) {
        LeaseRequest::Session { session: pick_session(choices) }
    } else {
        LeaseRequest::Dedicated { ttl_ms: choices.next_u64(100..=3_000) }
    };
    let count = if choices.one_in(4) { choices.byte_below(4) } else { 1 };
    let under_session = matches!(lease, LeaseRequest::Session { .. });
    let acquire = Acquire {
        request,
        attempt: if choices.one_in(16) { choices.next_u32(0..=3) } else { 1 },
        lowest_unanswered: if choices.one_in(4) { choices.next_u64(0..=3) } else { 0 },
        namespace: pick_namespace(choices),
        locks: (0..count).map(|_| LockRequest { name: pick_lock_name(choices), mode: pick_mode(choices) }).collect(),
        owner: if choices.one_in(16) { pick_string(choices) } else { "o".to_owned() },
        metadata: if choices.one_in(16) { pick_string(choices) } else { String::new() },
        lease,
        wait: gen_wait(choices),
        actor: (under_session && choices.one_in(2)).then(|| choices.pick(&["x", "y", "z", ""]).into()),
        lock_delay_ms: if choices.one_in(6) { choices.next_u64(1..=400) } else { 0 },
        value: if choices.one_in(8) { choices.take(5).to_vec().into() } else { Vec::new().into() },
        min_hold_ms: if choices.one_in(6) { choices.next_u64(1..=400) } else { 0 },
        priority,
    };
    push_recent(&mut history.acquires, acquire.clone());
    Operation::Acquire(acquire)
}

fn gen_conversion(choices: &mut Choices<'_>, history: &mut CommandHistory) -> Operation {
    let request = gen_request_id(choices, history);
    let (namespace, name, token, held) = pick_grant(choices, history);
    let to = match held {
        _ if choices.one_in(16) => pick_mode(choices),
        Mode::Shared => Mode::Exclusive,
        Mode::Exclusive | Mode::Permits { .. } => Mode::Shared,
    };
    let acquire = Acquire {
        request,
        attempt: 1,
        lowest_unanswered: 0,
        namespace,
        locks: vec![LockRequest { name, mode: to }],
        owner: if choices.one_in(32) { pick_string(choices) } else { String::new() },
        metadata: String::new(),
        lease: LeaseRequest::Convert { token },
        wait: gen_wait(choices),
        actor: choices.one_in(4).then(|| choices.pick(&["x", "y", "z"]).into()),
        ..Acquire::default()
    };
    push_recent(&mut history.acquires, acquire.clone());
    Operation::Acquire(acquire)
}

fn gen_resend(choices: &mut Choices<'_>, history: &mut CommandHistory) -> Operation {
    let Some(mut acquire) = history.acquires.get(usize::from(choices.byte_below(HISTORY_LEN_MAX as u8))).cloned()
    else {
        return Operation::Tick;
    };
    match choices.byte_below(4) {
        0 => {}
        1 => acquire.attempt = acquire.attempt.saturating_add(1),
        2 => acquire.wait = gen_wait(choices),
        _ => acquire.attempt = choices.next_u32(0..=3),
    }
    if choices.one_in(16) {
        acquire.metadata = pick_string(choices);
    }
    push_recent(&mut history.acquires, acquire.clone());
    Operation::Acquire(acquire)
}

fn gen_cancel(choices: &mut Choices<'_>, history: &mut CommandHistory) -> CancelAcquire {
    let previous = history.acquires.get(usize::from(choices.byte_below(HISTORY_LEN_MAX as u8)));
    match previous {
        Some(acquire) if !choices.one_in(16) => {
            let attempt = if choices.one_in(4) { choices.next_u32(0..=3) } else { acquire.attempt };
            CancelAcquire { request: acquire.request, attempt, unless_renewed: choices.one_in(2) }
        }
        _ => CancelAcquire {
            request: gen_request_id(choices, history),
            attempt: choices.next_u32(0..=2),
            unless_renewed: choices.one_in(2),
        },
    }
}

pub fn pick_grant(choices: &mut Choices<'_>, history: &CommandHistory) -> (String, String, FencingToken, Mode) {
    match history.grants.get(usize::from(choices.byte_below(HISTORY_LEN_MAX as u8))) {
        Some(grant) if !choices.one_in(32) => grant.clone(),
        _ => {
            let token = FencingToken(COUNTER_START.saturating_add(choices.next_u64(0..=8)));
            (pick_namespace(choices), pick_lock_name(choices), token, Mode::Shared)
        }
    }
}

fn pick_lease(choices: &mut Choices<'_>, history: &CommandHistory) -> LeaseId {
    match history.leases.get(usize::from(choices.byte_below(HISTORY_LEN_MAX as u8))) {
        Some(lease) if choices.one_in(2) => *lease,
        _ => pick_session(choices),
    }
}

fn gen_release(choices: &mut Choices<'_>, history: &CommandHistory) -> Operation {
    let (namespace, name, token, _) = pick_grant(choices, history);
    let mut locks = vec![HeldLock { name, token }];
    if choices.one_in(8) {
        locks.extend(
            (0..choices.byte_below(4))
                .map(|_| pick_grant(choices, history))
                .map(|(_, name, token, _)| HeldLock { name, token }),
        );
    }
    // Derived from the token, so that the corpus keeps its meaning.
    let exit_status = locks.first().and_then(|lock| [Some(1), Some(0), None, None, None][(lock.token.0 % 5) as usize]);
    Operation::Release(Release { namespace, locks, all_or_nothing: choices.one_in(4), exit_status })
}

fn gen_renew(choices: &mut Choices<'_>, history: &CommandHistory) -> Operation {
    let renew_lease = |choices: &mut Choices<'_>| {
        let exact_for_token = choices.one_in(4).then(|| pick_grant(choices, history).2);
        let ttl_ms = (exact_for_token.is_some() || choices.one_in(2)).then(|| choices.next_u64(1..=3_000));
        RenewLease {
            lease: pick_lease(choices, history),
            ttl_ms: ttl_ms.filter(|_| !choices.one_in(16)),
            exact_for_token,
        }
    };
    let count = if choices.one_in(4) { choices.byte_below(4) } else { 1 };
    Operation::Renew(Renew {
        leases: (0..count).map(|_| renew_lease(choices)).collect(),
        all_or_nothing: choices.one_in(4),
    })
}

fn gen_open_session(choices: &mut Choices<'_>) -> Operation {
    Operation::OpenSession(OpenSession {
        session: pick_session(choices),
        namespace: pick_namespace(choices),
        ttl_ms: choices.next_u64(100..=3_000),
        owner: if choices.one_in(16) { pick_string(choices) } else { "o".to_owned() },
        metadata: String::new(),
    })
}

fn gen_set_value(choices: &mut Choices<'_>, history: &CommandHistory) -> Operation {
    let (namespace, name, token, _) = pick_grant(choices, history);
    let version = if choices.one_in(4) { choices.next_u64(0..=2) } else { 0 };
    Operation::SetValue(SetValue { namespace, name, token, version, value: choices.take(3).to_vec().into() })
}

fn gen_update_grant(choices: &mut Choices<'_>, history: &CommandHistory) -> Operation {
    let (namespace, name, token, _) = pick_grant(choices, history);
    let version = if choices.one_in(4) { choices.next_u64(0..=2) } else { 0 };
    let change = if choices.one_in(2) {
        GrantChange::Release
    } else {
        GrantChange::Keep {
            update_id: choices.next_u64(0..=2),
            value: choices.take(3).to_vec().into(),
            ttl_ms: choices.one_in(2).then(|| choices.next_u64(1..=3_000)),
        }
    };
    let latch = choices.one_in(2).then(|| SetLatch {
        name: pick_lock_name(choices),
        result: choices.pick(&[0, 1, i64::MIN]),
        ttl_ms: choices.next_u64(0..=3_000),
    });
    Operation::UpdateGrant(Box::new(UpdateGrant { namespace, name, token, version, change, latch }))
}

fn gen_redis_move(choices: &mut Choices<'_>) -> Operation {
    let (namespace, user, details) = (pick_namespace(choices), pick_string(choices), pick_string(choices));
    let (version, is_closed) = (choices.next_u32(0..=2), choices.one_in(2));
    let record = RedisMove { namespace, user, version, owner: OwningSide::Redis, is_closed, details };
    Operation::SetRedisMove(Box::new(SetRedisMove { record, previous_version: choices.next_u32(0..=2) }))
}

fn gen_setting_change(choices: &mut Choices<'_>) -> Operation {
    let setting = match choices.byte_below(8) {
        0 => Setting::RedisDatabase { database: choices.next_u32(0..=2), namespace: pick_namespace(choices) },
        1 => Setting::RateLimit { principal: pick_string(choices), per_second: choices.next_u32(0..=2) },
        2 => return Operation::SetWallClock { unix_ms: choices.next_u64(0..=100_000) },
        _ => Setting::Tracked(TrackedPattern {
            namespace: pick_namespace(choices),
            pattern: if choices.one_in(2) { "*".into() } else { pick_lock_name(choices) + choices.pick(&["", "*"]) },
            since_unix_ms: choices.next_u64(0..=100_000),
            ..TrackedPattern::default()
        }),
    };
    let change = if choices.one_in(3) { ChangeSetting::Remove(setting) } else { ChangeSetting::Set(setting) };
    Operation::ChangeSetting(change)
}

fn gen_force_release(choices: &mut Choices<'_>, history: &CommandHistory) -> Operation {
    let (namespace, name, token, _) = pick_grant(choices, history);
    Operation::ForceRelease(ForceRelease { namespace, name, token, reason: pick_string(choices) })
}

fn gen_limit_change(choices: &mut Choices<'_>) -> LimitChange {
    let limit = choices.pick(&Limit::ALL);
    let LimitRange { min, max, .. } = limit.range();
    let value = (!choices.one_in(4)).then(|| choices.next_u64(min.saturating_sub(1)..=max + 1));
    LimitChange { limit, value }
}

fn gen_limits(choices: &mut Choices<'_>) -> Limits {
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
            name_bytes_max: choices.next_u32(0..=2),
            owner_bytes_max: choices.next_u32(0..=9),
            metadata_bytes_max: choices.next_u32(0..=9),
            ttl_ms_min: choices.next_u64(1..=100),
            ttl_ms_max: choices.next_u64(100..=3_000),
            wait_ms_max: choices.next_u64(1..=2_000),
            leases_max: choices.next_u64(1..=4),
            locks_per_lease_max: choices.next_u32(1..=4),
            locks_per_acquire_max: choices.next_u32(1..=4),
            waiters_per_lock_max: choices.next_u32(1..=4),
            actor_bytes_max: choices.next_u32(0..=2),
            lock_delay_ms_max: choices.next_u64(0..=400),
            value_bytes_max: choices.next_u32(0..=4),
            reason_bytes_max: choices.next_u32(0..=9),
        },
    }
}
