//! Proptest strategies for random logs.

use leasehold_state_machine::{LEVEL_MAX, Limits};
use proptest::prelude::*;
use proptest::sample::Index;

use crate::access::{anonymous_steps, authenticated_steps};
use crate::lock_calls::{LONG_DURATION_MS_MAX, abandon_step, call_strategy, hold_token_strategy, lock_call_step};
use crate::pools::{cancel_waits_step, pool_step, priority_strategy, stored_limit_step};
use crate::redis_moves::{move_step, sometimes_from_redis};
use crate::steps::{
    ACTORS, AcquireSpec, CLIENT_COUNT, EntrySpec, ExactDeadline, LOCK_NAMES, LeaseRequestSpec, LeaseSelector, LogSpec,
    ModeSpec, NAMESPACES, PostCheck, RenewalSpec, SESSION_COUNT, Sender, Step, TimeSpec, TimestampSource,
    TokenSelector,
};
use crate::tracking::tracking_step;
use crate::updates::update_step;

const ENTRIES_PER_LOG_MAX: usize = 100;

pub fn log_strategy() -> impl Strategy<Value = LogSpec> {
    let time_divisor = prop_oneof![Just(1u64), Just(4), Just(20)];
    prop_oneof![
        6 => log_strategy_with(any::<bool>(), time_divisor.clone(), Just(false), grace_period_ms(0.08), anonymous_steps(step_strategy())),
        // Slow down time so that queues can build up.
        4 => log_strategy_with(Just(false), Just(20u64), Just(true), Just(None), anonymous_steps(prop_oneof![5 => step_strategy(), 4 => deadlock_step()])),
        2 => log_strategy_with(Just(false), Just(20u64), Just(true), Just(None), anonymous_steps(prop_oneof![5 => step_strategy(), 4 => priority_deadlock_step(), 1 => pool_step()])).prop_map(at_highest_level).boxed(),
        4 => log_strategy_with(any::<bool>(), prop_oneof![Just(4u64), Just(20)], Just(true), Just(None), anonymous_steps(prop_oneof![step_strategy(), pool_step()])).prop_map(at_highest_level).boxed(),
        1 => log_strategy_with(any::<bool>(), time_divisor.clone(), Just(true), Just(None), anonymous_steps(prop_oneof![3 => step_strategy(), 1 => slot_step()])),
        1 => log_strategy_with(any::<bool>(), time_divisor.clone(), Just(true), Just(None), anonymous_steps(prop_oneof![step_strategy(), update_step()])).boxed(),
        1 => log_strategy_with(any::<bool>(), time_divisor.clone(), Just(true), Just(None), anonymous_steps(prop_oneof![3 => step_strategy(), 1 => tracking_step()])).boxed(),
        2 => log_strategy_with(prop::bool::weighted(0.2), prop_oneof![Just(1u64), Just(4)], Just(true), Just(None), anonymous_steps(prop_oneof![1 => step_strategy(), 4 => lock_call_step()])).boxed(),
        3 => log_strategy_with(any::<bool>(), time_divisor, any::<bool>(), grace_period_ms(0.05), authenticated_steps(step_strategy())),
    ]
}

fn at_highest_level(log: LogSpec) -> LogSpec {
    LogSpec { level: LEVEL_MAX, ..log }
}

fn grace_period_ms(weight: f64) -> impl Strategy<Value = Option<u64>> {
    prop::option::weighted(weight, 0..600u64)
}

fn log_strategy_with(
    tight_bounds: impl Strategy<Value = bool>,
    time_divisor: impl Strategy<Value = u64>,
    high_contention: impl Strategy<Value = bool>,
    grace_period_ms: impl Strategy<Value = Option<u64>>,
    step: impl Strategy<Value = (Sender, Step)>,
) -> impl Strategy<Value = LogSpec> {
    // Half of the logs start where a new cluster does. The rest start at any level that an upgraded cluster can have.
    let level = prop_oneof![Just(LEVEL_MAX), 1..LEVEL_MAX];
    (
        tight_bounds,
        time_divisor,
        level,
        high_contention,
        grace_period_ms,
        any::<bool>(),
        prop::collection::vec(entry_strategy(step), 1..ENTRIES_PER_LOG_MAX),
    )
        .prop_map(
            |(tight_bounds, time_divisor, level, high_contention, grace_period_ms, restores_principals, entries)| {
                LogSpec {
                    tight_bounds,
                    time_divisor,
                    level,
                    high_contention,
                    grace_period_ms,
                    restores_principals,
                    entries,
                }
            },
        )
}

/// Generates acquires that tend to deadlock: one lock, a session, an actor and a long wait.
fn deadlock_step() -> impl Strategy<Value = Step> {
    let mode = prop_oneof![3 => Just(ModeSpec::Exclusive), 1 => Just(ModeSpec::Shared)];
    (client_strategy(), 0..LOCK_NAMES.len(), mode, any::<Index>(), 0..ACTORS.len(), 1_000..2_000u64).prop_map(
        |(client, name, mode, open_session_index, actor, wait_ms)| {
            Step::Acquire(AcquireSpec {
                client,
                namespace: 0,
                locks: vec![(name, mode)],
                lease: LeaseRequestSpec::Session { open_session_index, session: SESSION_COUNT, sets_owner: false },
                wait_ms: Some(wait_ms),
                low_water_mark_lag: 0,
                actor: Some(actor),
                lock_delay_ms: 0,
                min_hold_ms: 0,
                priority: 0,
                value: 0,
                mutation: None,
            })
        },
    )
}

/// Like `deadlock_step`, with a priority and often a second lock, so that overtaking closes cycles.
fn priority_deadlock_step() -> impl Strategy<Value = Step> {
    (deadlock_step(), priority_strategy(), 0..LOCK_NAMES.len()).prop_map(|(mut step, priority, second)| {
        if let Step::Acquire(acquire) = &mut step {
            acquire.priority = priority;
            acquire.locks.extend((second > acquire.locks[0].0).then_some((second, ModeSpec::Exclusive)));
        }
        step
    })
}

/// Generates acquires that compete for the slots of one semaphore, half of them with a minimum hold.
fn slot_step() -> impl Strategy<Value = Step> {
    (acquire_strategy(), prop_oneof![Just(0u64), 1..1_000u64]).prop_map(|(acquire, min_hold_ms)| {
        Step::Acquire(AcquireSpec { locks: vec![(0, ModeSpec::Permits(1, 3))], min_hold_ms, ..acquire })
    })
}

fn entry_strategy(step: impl Strategy<Value = (Sender, Step)>) -> impl Strategy<Value = EntrySpec> {
    let time = prop_oneof![
        12 => (0..200i64).prop_map(TimeSpec::Advance),
        4 => (200..1_500i64).prop_map(TimeSpec::Advance),
        2 => (-500..0i64).prop_map(TimeSpec::Advance),
        1 => (10_000..70_000i64).prop_map(TimeSpec::Advance),
        4 => (-1..=1i64).prop_map(TimeSpec::NearDeadline),
    ];
    let timestamp_source = prop_oneof![30 => Just(TimestampSource::Leader), 1 => Just(TimestampSource::NewLeader), 2 => Just(TimestampSource::DeposedLeader)];
    let deadline_offset_ms = prop_oneof![5 => Just(None), 1 => (-500..62_000i64).prop_map(Some)];
    let post_check = prop_oneof![
        400 => Just(PostCheck::Skip),
        50 => Just(PostCheck::Checkpoint),
        20 => Just(PostCheck::Replay),
        20 => Just(PostCheck::Restore),
        1 => Just(PostCheck::Snapshot),
    ];
    (time, timestamp_source, deadline_offset_ms, prop::collection::vec(step, 0..7), post_check).prop_map(
        |(time, timestamp_source, deadline_offset_ms, steps, post_check)| EntrySpec {
            time,
            timestamp_source,
            deadline_offset_ms,
            steps,
            post_check,
        },
    )
}

fn step_strategy() -> impl Strategy<Value = Step> {
    sometimes_from_redis(unmarked_step_strategy().boxed())
}

fn unmarked_step_strategy() -> impl Strategy<Value = Step> {
    let mutation = || prop_oneof![30 => Just(None), 1 => any::<Index>().prop_map(Some)];
    let convert = (
        client_strategy(),
        token_strategy(),
        mode_override_strategy(),
        wait_strategy(),
        low_water_mark_lag(),
        actor_strategy(),
        mutation(),
    )
        .prop_map(|(client, token, mode_override, wait_ms, mark_distance, actor, mutation)| Step::Convert {
            client,
            token,
            mode_override,
            wait_ms,
            low_water_mark_lag: mark_distance,
            actor,
            mutation,
        });
    let later_wait = prop_oneof![Just(None), wait_strategy().prop_map(Some)];
    let later_attempt = (
        0..10usize,
        prop_oneof![1 => Just(-1i32), 10 => 0..3i32],
        later_wait,
        low_water_mark_lag(),
        prop::bool::weighted(0.05),
    )
        .prop_map(|(nth_last, attempt_delta, wait_ms, mark_distance, change_body)| Step::Retry {
            nth_last,
            attempt_delta,
            wait_ms,
            low_water_mark_lag: mark_distance,
            change_body,
        });
    let exit_status =
        || prop_oneof![6 => Just(None), 2 => Just(Some(0)), 1 => Just(Some(1)), 1 => any::<i32>().prop_map(Some)];
    let release = (
        prop_oneof![8 => prop::collection::vec(token_strategy(), 1), 2 => prop::collection::vec(token_strategy(), 1..4)],
        any::<bool>(),
        exit_status(),
        mutation(),
    )
        .prop_map(|(tokens, all_or_nothing, exit_status, mutation)| Step::Release { tokens, all_or_nothing, exit_status, mutation });
    let renewal_count_lag = prop_oneof![2 => Just(None), 2 => Just(Some(0u32)), 1 => Just(Some(1u32))];
    let renew =
        (prop::collection::vec(renewal_strategy(), 0..4), prop::bool::weighted(0.3), renewal_count_lag).prop_map(
            |(leases, all_or_nothing, renewal_count_lag)| Step::Renew { leases, all_or_nothing, renewal_count_lag },
        );
    let open = (0..SESSION_COUNT, namespace_strategy(), ttl_strategy(), 0..8u64, mutation()).prop_map(
        |(session, namespace, ttl_ms, owner, mutation)| Step::OpenSession {
            session,
            namespace,
            ttl_ms,
            owner: owner / 7,
            mutation,
        },
    );
    let set_value = (token_strategy(), prop_oneof![6 => Just(0i64), 1 => -1..3i64], 0..3u8, mutation())
        .prop_map(|(token, version_delta, value, mutation)| Step::SetValue { token, version_delta, value, mutation });
    let hold = (
        prop::option::weighted(0.65, 0..5usize),
        acquire_strategy(),
        prop_oneof![3 => Just(0u32), 3 => 1..5u32],
        prop::option::weighted(0.15, hold_token_strategy()),
        0..7u8,
        prop::option::weighted(0.15, call_strategy()),
    )
        .prop_map(|(nth_last, new_acquire, send_number, token, varied_field, call)| Step::Hold {
            nth_last,
            new_acquire,
            send_number,
            token,
            varied_field,
            call,
        });
    prop_oneof![
        30 => acquire_strategy().prop_map(Step::Acquire),
        9 => convert,
        5 => (0..12usize).prop_map(|nth_last| Step::Resend { nth_last }),
        7 => later_attempt,
        6 => (0..8usize, prop_oneof![99 => 1..4u32, 1 => Just(0u32)], any::<bool>())
            .prop_map(|(nth_last, attempt, unless_renewed)| Step::Cancel { nth_last, attempt, unless_renewed }),
        4 => (0..8usize).prop_map(|nth_last| Step::AbortCall { nth_last }),
        1 => (client_strategy(), 0..4u64, 1..4u32)
            .prop_map(|(client, counter_offset, attempt)| Step::CancelUnknown { client, counter_offset, attempt }),
        9 => hold,
        3 => (prop::option::weighted(0.8, 0..6usize), exit_status(), prop::option::weighted(0.15, hold_token_strategy()))
            .prop_map(|(nth_last, exit_status, token)| Step::EndHold { nth_last, exit_status, token }),
        1 => abandon_step().boxed(),
        1 => stored_limit_step().boxed(),
        2 => cancel_waits_step().boxed(),
        11 => release,
        6 => renew,
        2 => lease_strategy().prop_map(|lease| Step::CloseLease { lease }),
        5 => open,
        3 => set_value,
        4 => update_step().boxed(),
        3 => tracking_step().boxed(),
        2 => move_step().boxed(),
        3 => (token_strategy(), mutation()).prop_map(|(token, mutation)| Step::ForceRelease { token, mutation }),
        3 => (prop::option::weighted(0.8, 0..NAMESPACES.len()), limit_changes(), mutation())
            .prop_map(|(namespace, changes, mutation)| Step::ChangeLimits { namespace, changes, mutation }),
        1 => (1..=LEVEL_MAX).prop_map(|level| Step::SetLevel { level }),
        1 => (-10..2_000i64).prop_map(|delta| Step::RaiseCounters { delta }),
        1 => (-10..2_000i64).prop_map(|delta| Step::RaiseTokens { delta }),
        1 => (-40_000..1_000i64).prop_map(|delta_ms| Step::ShortenGracePeriod { delta_ms }),
        1 => Just(Step::Bootstrap),
        2 => Just(Step::EndGracePeriod),
        1 => Just(Step::Tick),
    ]
}

pub fn acquire_strategy() -> impl Strategy<Value = AcquireSpec> {
    let lock_request = || (0..LOCK_NAMES.len(), mode_strategy());
    let locks = prop_oneof![
        5 => prop::collection::vec(lock_request(), 1),
        2 => prop::collection::vec(lock_request(), 2..4),
        1 => mode_strategy().prop_map(|mode| vec![(0, mode), (1, mode), (2, mode)]),
        1 => mode_strategy().prop_map(|mode| vec![(3, mode), (1, mode)]),
    ];
    let lease = prop_oneof![
        3 => ttl_strategy().prop_map(|ttl_ms| LeaseRequestSpec::Dedicated { ttl_ms }),
        5 => (any::<Index>(), 0..SESSION_COUNT * 8, prop::bool::weighted(0.9))
            .prop_map(|(open_session_index, session, sets_owner)| LeaseRequestSpec::Session { open_session_index, session, sets_owner }),
    ];
    let lock_delay_ms = prop_oneof![5 => Just(0u64), 1 => 1..400u64];
    // The fixed value produces reservations that end at the same time.
    let min_hold_ms = prop_oneof![18 => Just(0u64), 1 => Just(100u64), 2 => 1..2_000u64];
    let priority = prop_oneof![9 => Just(0), 1 => priority_strategy()];
    let value = prop_oneof![8 => Just(0u8), 1 => 1..3u8];
    let mutation = prop_oneof![30 => Just(None), 1 => any::<Index>().prop_map(Some)];
    (
        (client_strategy(), namespace_strategy(), locks, lease, wait_strategy()),
        (low_water_mark_lag(), actor_strategy(), lock_delay_ms, min_hold_ms, priority, value, mutation),
    )
        .prop_map(
            |(
                (client, namespace, locks, lease, wait_ms),
                (mark_distance, actor, lock_delay_ms, min_hold_ms, priority, value, mutation),
            )| {
                AcquireSpec {
                    client,
                    namespace,
                    locks,
                    lease,
                    wait_ms,
                    low_water_mark_lag: mark_distance,
                    actor,
                    lock_delay_ms,
                    min_hold_ms,
                    priority,
                    value,
                    mutation,
                }
            },
        )
}

/// Generates a client ID. The last one is rare, because `tight_bounds` allows one client fewer than `CLIENT_COUNT`.
fn client_strategy() -> impl Strategy<Value = u64> {
    prop_oneof![20 => 0..CLIENT_COUNT - 1, 1 => Just(CLIENT_COUNT - 1)]
}

fn mode_strategy() -> impl Strategy<Value = ModeSpec> {
    prop_oneof![
        4 => Just(ModeSpec::Exclusive),
        5 => Just(ModeSpec::Shared),
        3 => (1..=3u32, Just(3u32)).prop_map(|(permits, limit)| ModeSpec::Permits(permits, limit)),
        1 => (1..=2u32, Just(2u32)).prop_map(|(permits, limit)| ModeSpec::Permits(permits, limit)),
    ]
}

fn mode_override_strategy() -> impl Strategy<Value = Option<ModeSpec>> {
    prop_oneof![20 => Just(None), 1 => mode_strategy().prop_map(Some)]
}

/// Generates a wait timeout in milliseconds, or `None` for a try-lock.
fn wait_strategy() -> impl Strategy<Value = Option<u64>> {
    prop_oneof![6 => Just(None), 24 => (1..2_000u64).prop_map(Some)]
}

pub fn ttl_strategy() -> impl Strategy<Value = u64> {
    prop_oneof![50 => 100..3_000u64, 2 => Just(80_000u64)]
}

fn namespace_strategy() -> impl Strategy<Value = usize> {
    prop_oneof![12 => Just(0usize), 1 => Just(1usize)]
}

fn actor_strategy() -> impl Strategy<Value = Option<usize>> {
    prop::option::weighted(0.7, 0..ACTORS.len())
}

/// Generates a lag `n` that puts the low-water mark `n - 1` below the request's counter. 0 means that no mark is sent.
fn low_water_mark_lag() -> impl Strategy<Value = u64> {
    prop_oneof![40 => Just(0u64), 40 => 1..6u64]
}

pub fn token_strategy() -> impl Strategy<Value = TokenSelector> {
    prop_oneof![
        30 => any::<Index>().prop_map(TokenSelector::Held),
        4 => (0..8u64).prop_map(TokenSelector::Recent),
        4 => any::<Index>().prop_map(TokenSelector::Reserved),
        1 => any::<Index>().prop_map(TokenSelector::WrongLock),
    ]
}

fn lease_strategy() -> impl Strategy<Value = LeaseSelector> {
    prop_oneof![
        4 => any::<Index>().prop_map(LeaseSelector::Live),
        1 => (0..6u64).prop_map(LeaseSelector::Recent),
        2 => (0..SESSION_COUNT).prop_map(LeaseSelector::Session),
    ]
}

fn renewal_strategy() -> impl Strategy<Value = RenewalSpec> {
    let ttl_ms = prop_oneof![3 => Just(None), 3 => ttl_strategy().prop_map(Some), 1 => (1..150u64).prop_map(Some)];
    let exact_deadline = prop_oneof![
        4 => Just(ExactDeadline::Disabled),
        2 => any::<Index>().prop_map(ExactDeadline::LeaseToken),
        1 => token_strategy().prop_map(ExactDeadline::AnyToken),
    ];
    (lease_strategy(), ttl_ms, exact_deadline).prop_map(|(lease, ttl_ms, exact_deadline)| RenewalSpec {
        lease,
        ttl_ms,
        exact_deadline,
    })
}

pub fn bootstrap_limits() -> Limits {
    Limits {
        leases_max: 7,
        waiters_per_lock_max: 3,
        locks_per_lease_max: 4,
        locks_per_acquire_max: 3,
        name_bytes_max: 2,
        owner_bytes_max: 10,
        metadata_bytes_max: 5,
        wait_ms_max: 2_000,
        actor_bytes_max: 3,
        lock_delay_ms_max: 400,
        value_bytes_max: 3,
        reason_bytes_max: 8,
        ..Limits::default()
    }
}

pub fn high_contention_limits() -> Limits {
    Limits {
        leases_max: 30,
        waiters_per_lock_max: 10,
        locks_per_lease_max: 12,
        wait_ms_max: LONG_DURATION_MS_MAX,
        ..bootstrap_limits()
    }
}

fn limit_changes() -> impl Strategy<Value = Vec<(Index, Option<Index>)>> {
    prop::collection::vec((any::<Index>(), prop::option::weighted(0.7, any::<Index>())), 1..4)
}
