//! Generates tracked patterns and rate limits, and compares the histories of tracked locks.

use leasehold_reference::Model;
use leasehold_state_machine::{ChangeSetting, PatternState, Setting, StateMachine, TrackedPattern};
use proptest::prelude::*;
use proptest::sample::select;

use crate::run::{CheckResult, ensure_equal};
use crate::steps::{NAMESPACES, Step};

/// The last two are invalid.
const PATTERNS: &[&str] = &["*", "*", "*", "a", "a*", "b", "c", "d", "d*", "dd", "", "*a"];
const PRINCIPALS: &[&str] = &["ann", "ben", ""];

pub fn tracking_step() -> impl Strategy<Value = Step> {
    let ms = || prop_oneof![30 => 0..1u64 << 41, 5 => 0..100u64, 1 => Just(u64::MAX)];
    let namespace = prop_oneof![30 => Just(NAMESPACES[0]), 5 => Just(NAMESPACES[1]), 1 => Just("")];
    let rate_limit = (select(PRINCIPALS), 0..4u32)
        .prop_map(|(principal, per_second)| Setting::RateLimit { principal: principal.into(), per_second });
    let of_nodes = select(vec![Setting::MetricsKey([1; 32]), Setting::MetricsKey([2; 32]), Setting::DaprAppIdRequired]);
    let pattern = (namespace, select(PATTERNS), ms(), ms()).prop_map(tracked);
    let setting = prop_oneof![6 => pattern, 1 => rate_limit, 1 => of_nodes].boxed();
    prop_oneof![
        4 => setting.clone().prop_map(ChangeSetting::Set).prop_map(Step::ChangeSetting),
        2 => setting.prop_map(ChangeSetting::Remove).prop_map(Step::ChangeSetting),
        1 => ms().prop_map(Step::SetWallClock),
    ]
}

pub fn tracked((namespace, pattern, since_unix_ms, held_max_ms): (&str, &str, u64, u64)) -> Setting {
    let (namespace, pattern) = (namespace.into(), pattern.into());
    let without_metrics = held_max_ms % 2 == 1;
    Setting::Tracked(TrackedPattern {
        namespace,
        pattern,
        since_unix_ms,
        held_max_ms,
        without_metrics,
        ..TrackedPattern::default()
    })
}

/// Returns states for the patterns of `backup_settings`, including a pattern and names that a restore must skip.
pub fn backup_pattern_states() -> Vec<PatternState> {
    let state = |pattern: &str, is_delegated, locks: &[(&str, bool)]| PatternState {
        namespace: NAMESPACES[0].into(),
        pattern: pattern.into(),
        is_delegated,
        locks: locks.iter().map(|(name, is_confidential)| ((*name).into(), *is_confidential)).collect(),
    };
    vec![
        state("c*", true, &[("c", false)]),
        state("b", true, &[("c", false)]),
        state("*", true, &[("", false), ("d", false), ("dd", true)]),
    ]
}

pub fn compare_tracking(machine: &StateMachine, model: &Model) -> CheckResult {
    for principal in PRINCIPALS {
        ensure_equal("rate limit", &machine.rate_limit(principal), &model.rate_limit(principal))?;
    }
    let actual: Vec<_> =
        machine.tracked_locks().map(|lock| (lock.namespace, lock.name, lock.history.decoded())).collect();
    let expected =
        model.lock_histories().iter().map(|(lock, history)| (lock.0.as_str(), lock.1.as_str(), history.clone()));
    let expected = expected.filter(|(.., history)| !history.is_confidential || history.grant_count > 0);
    ensure_equal("histories", &actual, &expected.collect())?;
    for lock in machine.tracked_locks() {
        ensure_equal("pattern", &Some(lock.pattern), &model.pattern_of(&(lock.namespace.into(), lock.name.into())))?;
    }
    ensure_equal("patterns", &machine.tracked_patterns().collect::<Vec<_>>(), &model.tracked_patterns().collect())
}
