//! Generates grant updates, latch deletions and setting changes, and compares the reads that they affect.

use leasehold_reference::Model;
use leasehold_state_machine::{
    ChangeSetting, DeleteLatch, GrantChange, LATCH_NAME_BYTES_MAX, Operation, SetLatch, Setting, StateMachine,
    UpdateGrant,
};
use proptest::prelude::*;
use proptest::sample::select;

use crate::resolve::{resolve_token, value_bytes};
use crate::run::{CheckResult, ensure_equal};
use crate::steps::{LOCK_NAMES, NAMESPACES, Step, TokenSelector};
use crate::strategies::{token_strategy, ttl_strategy};
use crate::tracking::tracked;

/// The first and the last are out of range.
const DATABASES: &[u32] = &[0, 1, 2, 255, 256];

#[derive(Debug, Clone)]
pub struct UpdateSpec {
    token: TokenSelector,
    version_delta: i64,
    change: GrantChange,
    latch: Option<SetLatch>,
}

impl UpdateSpec {
    pub fn resolve(&self, model: &Model) -> Operation {
        let Self { token, version_delta, change, latch } = self.clone();
        let ((namespace, name), token) = resolve_token(&token, model);
        let version = model.grant_view(token).map_or(0, |grant| grant.version).saturating_add_signed(version_delta);
        Operation::UpdateGrant(Box::new(UpdateGrant { namespace, name, token, version, change, latch }))
    }
}

pub fn update_step() -> impl Strategy<Value = Step> {
    let namespace = || prop_oneof![20 => Just(NAMESPACES[0]), 10 => Just(NAMESPACES[1]), 1 => Just("")];
    let delete =
        (namespace(), latch_name()).prop_map(|(namespace, name)| DeleteLatch { namespace: namespace.into(), name });
    let setting = || (select(DATABASES), namespace()).prop_map(redis_database);
    prop_oneof![
        8 => update_strategy().prop_map(Step::UpdateGrant),
        2 => delete.prop_map(Step::DeleteLatch),
        1 => setting().prop_map(ChangeSetting::Set).prop_map(Step::ChangeSetting),
        1 => setting().prop_map(ChangeSetting::Remove).prop_map(Step::ChangeSetting),
    ]
}

/// Uses few ids and values, so that a stale update often has the id or the value of the latest one.
fn update_strategy() -> impl Strategy<Value = UpdateSpec> {
    let ttl_ms = prop_oneof![5 => Just(None), 10 => ttl_strategy().prop_map(Some), 1 => (0..150u64).prop_map(Some)];
    let keep = (0..3u64, prop_oneof![30 => 0..2u8, 1 => 3..5u8], ttl_ms)
        .prop_map(|(update_id, value, ttl_ms)| GrantChange::Keep { update_id, value: value_bytes(value), ttl_ms });
    let latch_ttl_ms = prop_oneof![4 => 0..20u64, 12 => 0..2_000u64, 1 => Just(u64::MAX)];
    let latch =
        (latch_name(), -1..2i64, latch_ttl_ms).prop_map(|(name, result, ttl_ms)| SetLatch { name, result, ttl_ms });
    (
        token_strategy(),
        prop_oneof![6 => Just(0i64), 3 => Just(-1i64), 1 => -2..2i64],
        prop_oneof![5 => keep, 1 => Just(GrantChange::Release)],
        prop::option::weighted(0.6, latch),
    )
        .prop_map(|(token, version_delta, change, latch)| UpdateSpec { token, version_delta, change, latch })
}

/// Latches use the names of locks, to show that they do not affect each other.
fn latch_name() -> impl Strategy<Value = String> {
    prop_oneof![
        40 => select(&LOCK_NAMES[..]).prop_map(String::from),
        1 => select(&[0, LATCH_NAME_BYTES_MAX, LATCH_NAME_BYTES_MAX + 1][..]).prop_map(|length| "n".repeat(length)),
    ]
}

fn redis_database((database, namespace): (u32, &str)) -> Setting {
    Setting::RedisDatabase { database, namespace: namespace.into() }
}

/// Returns unsorted settings, including two that a restore must skip.
pub fn backup_settings() -> Vec<Setting> {
    let [first, second] = NAMESPACES;
    let databases = [(2, second), (0, first), (2, first), (1, first)].map(redis_database);
    [(first, "b", 7_000, 0), (first, "*", 5_000, 9), (first, "a", 9_000, 0)]
        .map(tracked)
        .into_iter()
        .chain(databases)
        .collect()
}

pub fn compare_latches_and_settings(machine: &StateMachine, model: &Model) -> CheckResult {
    for namespace in NAMESPACES {
        for name in LOCK_NAMES {
            ensure_equal("latch", &machine.get_latch(namespace, name), &model.latch_view(namespace, name))?;
        }
    }
    for &database in DATABASES {
        ensure_equal("Redis database", &machine.redis_namespace(database), &model.redis_namespace(database))?;
    }
    ensure_equal("settings", &machine.all_settings().collect(), &model.settings())
}
