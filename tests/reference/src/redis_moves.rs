//! Namespaces that are closed to Redis clients (M130 to M133).

use leasehold_state_machine::{
    Command, NAMESPACE_BYTES_MAX, Operation, Outcome, OwningSide, RedisMove, RedisSender, Rejection, SetRedisMove,
};

use crate::validate::is_invalid_text;
use crate::{Model, invalid_field, limit_reached};

impl Model {
    /// Returns all records, sorted.
    #[must_use]
    pub fn redis_moves(&self) -> Vec<RedisMove> {
        self.redis_moves.values().cloned().collect()
    }

    /// Returns the record that applies to a Redis user.
    #[must_use]
    pub fn redis_move_for(&self, namespace: &str, user_hash: u64) -> Option<&RedisMove> {
        let mut records = self.redis_moves.values().filter(|record| record.namespace == namespace);
        let own = records.find(|record| RedisSender::hash_user(&record.user) == user_hash);
        own.or_else(|| self.redis_moves.get(&(namespace.to_owned(), String::new())))
    }

    pub(crate) fn reject_redis_client(&self, command: &Command) -> Option<Outcome> {
        let closed = |record: &RedisMove| {
            Outcome::Rejected(Rejection::ClosedToRedis { namespace: record.namespace.clone(), owner: record.owner })
        };
        let Some(sender) = command.redis_sender else {
            let Operation::Acquire(acquire) = &command.operation else { return None };
            acquire.metadata.strip_prefix("redis ")?.chars().next().filter(|first| "[0123456789".contains(*first))?;
            return self.redis_moves.values().find(|it| it.namespace == acquire.namespace && it.is_closed).map(closed);
        };
        let renewals = match &command.operation {
            Operation::Renew(renew) => &renew.leases[..],
            Operation::ConditionalRenew(conditional) => &conditional.renew.leases[..],
            _ => &[],
        };
        let namespace = match &command.operation {
            Operation::Acquire(acquire) => Some(&acquire.namespace),
            Operation::Release(release) => Some(&release.namespace),
            Operation::UpdateGrant(update) => Some(&update.namespace),
            _ => None,
        };
        let of_leases =
            renewals.iter().filter_map(|it| self.tables.leases.get(&it.lease)).map(|lease| &lease.namespace);
        namespace.into_iter().chain(of_leases).find_map(|namespace| {
            let record = self.redis_move_for(namespace, sender.user_hash)?;
            if sender.copy_version == 0 {
                return record.is_closed.then(|| closed(record));
            }
            (sender.copy_version != record.version).then(|| invalid_field("copy_version"))
        })
    }

    pub(crate) fn set_redis_move(&mut self, SetRedisMove { record, previous_version }: &SetRedisMove) -> Outcome {
        match self.redis_move_for(&record.namespace, RedisSender::hash_user(&record.user)) {
            Some(current) if current == record => Outcome::Done,
            _ if record.version == *previous_version => invalid_field("previous_version"),
            current if current.map_or(0, |it| it.version) != *previous_version => invalid_field("previous_version"),
            _ if record.owner == OwningSide::Finished && !self.may_finish(record) => invalid_field("record"),
            _ => {
                let own_count = self.redis_moves.keys().filter(|(namespace, _)| *namespace == record.namespace).count();
                self.store_redis_move(record.clone(), own_count < 4)
            }
        }
    }

    fn may_finish(&self, record: &RedisMove) -> bool {
        let Some(own) = self.redis_moves.get(&(record.namespace.clone(), record.user.clone())) else { return false };
        ![OwningSide::Unknown, OwningSide::Redis].contains(&own.owner) && !own.is_closed && !record.is_closed
    }

    pub(crate) fn restore_redis_move(&mut self, record: &RedisMove) {
        let restored = match record.owner {
            OwningSide::Finished => record.clone(),
            _ => {
                let version =
                    if self.level >= 8 && record.version > 0 { record.version % u32::MAX + 1 } else { record.version };
                RedisMove { owner: OwningSide::Unknown, is_closed: true, version, ..record.clone() }
            }
        };
        self.store_redis_move(restored, true);
    }

    fn store_redis_move(&mut self, record: RedisMove, is_reserved: bool) -> Outcome {
        let room = if is_reserved && self.level >= 8 { 384 } else { 256 };
        let is_invalid = |text: &str, bytes_max| !text.is_empty() && is_invalid_text(text, bytes_max);
        let key = (record.namespace.clone(), record.user.clone());
        match () {
            () if is_invalid_text(&record.namespace, NAMESPACE_BYTES_MAX) => invalid_field("namespace"),
            () if is_invalid(&record.user, 256) => invalid_field("user"),
            () if is_invalid(&record.details, 4_096) => invalid_field("details"),
            () if record.version == 0 => invalid_field("version"),
            () if self.redis_moves.len() >= room && !self.redis_moves.contains_key(&key) => {
                limit_reached("redis_moves_max", 256)
            }
            () => {
                self.redis_moves.insert(key, record);
                Outcome::Done
            }
        }
    }
}

pub(crate) fn level_of(record: &RedisMove) -> u32 {
    if record.owner == OwningSide::Finished { 8 } else { 7 }
}
