//! Closes namespaces to Redis clients (RULES.md, M130 to M133).

use super::state::StateMachine;
use crate::redis_move::{REDIS_MOVES_PER_NAMESPACE_MIN, REDIS_MOVES_RESERVED};
use crate::validate::{self, invalid_field};
use crate::{
    Command, ConditionalRenew, LEVEL_FINISHED_MOVES, Operation, Outcome, OwningSide, REDIS_MOVE_DETAILS_BYTES_MAX,
    REDIS_MOVES_MAX, REDIS_USER_BYTES_MAX, RedisMove, RedisSender, Rejection, SetRedisMove,
};

impl StateMachine {
    /// Returns all records, sorted by namespace and user.
    #[must_use]
    pub fn redis_moves(&self) -> &[RedisMove] {
        &self.tables.header().redis_moves
    }

    /// Returns the record that applies to a Redis user: its own, or else that of the whole namespace.
    #[must_use]
    pub fn redis_move_for(&self, namespace: &str, user_hash: u64) -> Option<&RedisMove> {
        let applies = |record: &&RedisMove| record.user.is_empty() || RedisSender::hash_user(&record.user) == user_hash;
        // The record of the whole namespace sorts first.
        self.redis_moves_in(namespace).iter().rfind(applies)
    }

    fn redis_moves_in(&self, namespace: &str) -> &[RedisMove] {
        let all = self.redis_moves();
        let rest = &all[all.partition_point(|record| *record.namespace < *namespace)..];
        &rest[..rest.partition_point(|record| record.namespace == namespace)]
    }

    /// Rejects a Redis client of a closed namespace, and a copy whose record has changed.
    pub fn check_open_to(&self, sender: RedisSender, namespace: &str) -> Result<(), Rejection> {
        match (self.redis_move_for(namespace, sender.user_hash), sender.copy_version) {
            (Some(record), 0) if record.is_closed => Err(closed(record)),
            (Some(record), 1..) if record.version != sender.copy_version => Err(superseded("copy_version")),
            _ => Ok(()),
        }
    }

    #[cold]
    pub(super) fn check_redis_sender(&self, command: &Command) -> Result<(), Rejection> {
        match (&command.operation, command.redis_sender) {
            (Operation::Acquire(acquire), Some(sender)) => self.check_open_to(sender, &acquire.namespace),
            (Operation::Release(release), Some(sender)) => self.check_open_to(sender, &release.namespace),
            (Operation::UpdateGrant(update), Some(sender)) => self.check_open_to(sender, &update.namespace),
            (Operation::Renew(renew) | Operation::ConditionalRenew(ConditionalRenew { renew, .. }), Some(sender)) => {
                let mut leases = renew.leases.iter().filter_map(|renewal| self.tables.leases().get(&renewal.lease));
                leases.try_for_each(|lease| self.check_open_to(sender, self.tables.namespace_of(lease)))
            }
            // A node that has not yet applied the raise to level 7 cannot mark its commands.
            (Operation::Acquire(acquire), None) if is_metadata_of_redis_port(&acquire.metadata) => {
                let record = self.redis_moves_in(&acquire.namespace).iter().find(|record| record.is_closed);
                record.map_or(Ok(()), |record| Err(closed(record)))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn set_redis_move(&mut self, change: &SetRedisMove) -> Result<Outcome, Rejection> {
        let SetRedisMove { record, previous_version } = change;
        let current = self.redis_move_for(&record.namespace, RedisSender::hash_user(&record.user));
        if current == Some(record) {
            return Ok(Outcome::Done);
        }
        if current.map_or(0, |current| current.version) != *previous_version || record.version == *previous_version {
            return Err(superseded("previous_version"));
        }
        let is_finishable = current.is_some_and(|current| current.user == record.user && current.is_serving());
        if record.owner == OwningSide::Finished && (record.is_closed || !is_finishable) {
            return Err(invalid_field(
                "record",
                "a move can be finished only while the cluster owns the locks and is open",
            ));
        }
        let may_use_reserve = self.redis_moves_in(&record.namespace).len() < REDIS_MOVES_PER_NAMESPACE_MIN;
        self.store_redis_move(record.clone(), may_use_reserve).map(|()| Outcome::Done)
    }

    pub(super) fn restore_redis_moves(&mut self, records: &[RedisMove]) {
        for record in records {
            let mut record = record.clone();
            if record.owner != OwningSide::Finished {
                (record.owner, record.is_closed) = (OwningSide::Unknown, true);
                // A command that was running at the time of the backup may have been superseded since.
                if self.level() >= LEVEL_FINISHED_MOVES && record.version != 0 {
                    record.version = record.version.checked_add(1).unwrap_or(1);
                }
            }
            // As with settings, an invalid item must not prevent the restore.
            let _skipped = self.store_redis_move(record, true);
        }
    }

    fn store_redis_move(&mut self, record: RedisMove, may_use_reserve: bool) -> Result<(), Rejection> {
        validate::check_namespace(&record.namespace)?;
        for (field, text, max) in
            [("user", &record.user, REDIS_USER_BYTES_MAX), ("details", &record.details, REDIS_MOVE_DETAILS_BYTES_MAX)]
        {
            if !text.is_empty() {
                validate::check_text(field, text, max)?;
            }
        }
        if record.version == 0 {
            return Err(invalid_field("version", "must not be 0"));
        }
        let reserve = if may_use_reserve && self.level() >= LEVEL_FINISHED_MOVES { REDIS_MOVES_RESERVED } else { 0 };
        let records = &mut self.tables.header_mut().redis_moves;
        match records.binary_search_by_key(&(&record.namespace, &record.user), |it| (&it.namespace, &it.user)) {
            Ok(index) => records[index] = record,
            Err(index) if records.len() < REDIS_MOVES_MAX + reserve => records.insert(index, record),
            Err(_) => return Err(validate::limit_reached("redis_moves_max", REDIS_MOVES_MAX as u64)),
        }
        Ok(())
    }
}

/// The Redis port describes its client as `redis ADDRESS`.
fn is_metadata_of_redis_port(metadata: &str) -> bool {
    metadata.strip_prefix("redis ").is_some_and(|address| address.starts_with(|c: char| c == '[' || c.is_ascii_digit()))
}

fn closed(record: &RedisMove) -> Rejection {
    Rejection::ClosedToRedis { namespace: record.namespace.clone(), owner: record.owner }
}

fn superseded(field: &str) -> Rejection {
    invalid_field(field, "another command has changed the record of this move: run this one again once that has ended")
}
