//! Generates the records of moves, and the commands of Redis clients.

use leasehold_reference::Model;
use leasehold_state_machine::{Operation, OwningSide, RedisMove, RedisSender, SetRedisMove};
use proptest::prelude::*;
use proptest::sample::select;

use crate::steps::{NAMESPACES, Step};

const USERS: &[&str] = &["", "ann", "bob"];

#[derive(Debug, Clone)]
pub struct MoveSpec {
    record: RedisMove,
    /// If `None`, the current version.
    previous_version: Option<u32>,
}

impl MoveSpec {
    pub fn resolve(&self, model: &Model) -> Operation {
        let current = model.redis_move_for(&self.record.namespace, RedisSender::hash_user(&self.record.user));
        let previous_version = self.previous_version.or(current.map(|record| record.version)).unwrap_or(0);
        Operation::SetRedisMove(Box::new(SetRedisMove { record: self.record.clone(), previous_version }))
    }
}

fn record(namespace: &str, user: &str, version: u32, is_closed: bool) -> RedisMove {
    let owner = if is_closed { OwningSide::Redis } else { OwningSide::Cluster };
    RedisMove { namespace: namespace.into(), user: user.into(), version, owner, is_closed, details: "{}".into() }
}

/// Uses few versions, so that a copy often has the current one.
pub fn move_step() -> impl Strategy<Value = Step> {
    let record = (select(&NAMESPACES[..]), select(USERS), 0..4u32, any::<bool>(), prop::bool::weighted(0.3)).prop_map(
        |(namespace, user, version, is_closed, is_finished)| {
            let record = record(namespace, user, version, is_closed);
            if is_finished { RedisMove { owner: OwningSide::Finished, ..record } } else { record }
        },
    );
    (record, prop::option::weighted(0.2, 0..4u32))
        .prop_map(|(record, previous_version)| Step::SetRedisMove(MoveSpec { record, previous_version }))
}

/// Marks some of these steps as those of a Redis client.
pub fn sometimes_from_redis(step: impl Strategy<Value = Step>) -> impl Strategy<Value = Step> {
    let sender = (select(USERS), prop_oneof![3 => Just(0), 1 => 1..4u32])
        .prop_map(|(user, copy_version)| RedisSender { user_hash: RedisSender::hash_user(user), copy_version });
    (step, prop::option::weighted(0.1, sender)).prop_map(|(step, sender)| match (&step, sender) {
        (Step::Acquire(_) | Step::Release { .. } | Step::Renew { .. } | Step::UpdateGrant(_), Some(sender)) => {
            Step::FromRedis(sender, Box::new(step))
        }
        _ => step,
    })
}

/// Returns an open record, one that a restore must skip, and a finished one if the level has those.
pub fn backup_records(level: u32) -> Vec<RedisMove> {
    let finished = RedisMove { owner: OwningSide::Finished, ..record(NAMESPACES[0], "bob", 2, false) };
    let others = [record(NAMESPACES[0], "ann", 1, false), record(NAMESPACES[1], "", 0, true)];
    others.into_iter().chain((level >= 8).then_some(finished)).collect()
}
