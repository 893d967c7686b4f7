//! Checks that the record and Redis are in a state from which a command may start.

use std::collections::BTreeMap;

use leasehold_command_io::exit::Failure;

use super::Mover;
use crate::copier::Copier;
use crate::lock_user::RedisClient;
use crate::monitor::Writers;
use crate::plan::{Plan, Problem};
use crate::record::{FINISHED_ADVICE, PreparedRedis, RESTORED_ADVICE};
use crate::snapshot::Snapshot;
use crate::{Side, rejected};

impl Mover<'_> {
    /// Returns the Redis of the record, if it is another than that of the arguments.
    fn other_prepared_redis(&self) -> Option<&PreparedRedis> {
        self.found.details.redis.as_ref().filter(|prepared| !prepared.is_same_as(&self.redis))
    }

    pub(super) fn check_can_prepare(&self) -> Result<(), Failure> {
        let Self { copier: Copier { to, args, .. }, found, .. } = self;
        let (from, is_prepared) = (to.other(), found.details.redis.is_some());
        Err(rejected(match self.other_prepared_redis() {
            // The cluster was restored from a backup that predates a move back.
            _ if *to == Side::Cluster && found.details.is_finished && args.force && self.is_redis_open() == Some(true) => {
                return Ok(());
            }
            _ if *to == Side::Cluster && found.details.is_finished && !args.allow_other_clients => {
                FINISHED_ADVICE.to_owned()
            }
            _ if found.owner == Some(*to) && (is_prepared || *to == Side::Redis) => {
                format!("{to} already owns the locks: to move them to {from}, use --to {}", from.flag_value())
            }
            Some(redis) if *to == Side::Cluster && !args.force => {
                format!("the locks are on {redis}: check --redis and --lock-user, or add --force if it was replaced")
            }
            _ if *to == Side::Redis && found.is_restored() => RESTORED_ADVICE.to_owned(),
            _ if *to == Side::Cluster && found.owner != Some(Side::Redis) && self.is_redis_open() == Some(false) => {
                "the lock user is disabled, so the locks are not on this Redis: check --to and --redis, or, after a restore, see docs/runbook.md".to_owned()
            }
            _ => return Ok(()),
        }))
    }

    /// Returns the owner of the locks.
    pub(super) fn check_prepared(&self) -> Result<Side, Failure> {
        if self.found.details.is_finished {
            return Err(rejected(FINISHED_ADVICE));
        }
        if self.found.details.redis.is_none() {
            let namespace = &self.copier.args.client.namespace;
            return Err(rejected(format!(
                "namespace {namespace:?} is not prepared: check --namespace, or run this command with `prepare` in place of `move` first"
            )));
        }
        if let Some(redis) = self.other_prepared_redis() {
            return Err(rejected(format!("the move was prepared for {redis}: check --redis and --lock-user")));
        }
        // After a restore, only Redis shows whether it was opened since the backup.
        let by_redis = self.is_redis_open().map(|is_open| if is_open { Side::Redis } else { Side::Cluster });
        self.found.owner.or(by_redis).ok_or_else(|| rejected(RESTORED_ADVICE))
    }

    /// Adds a problem for each sign that closing the target would cut off live locks.
    pub(super) fn check_target_is_unused(&self, plan: &mut Plan, target: &Snapshot) {
        let Copier { to, args, redis_clients, .. } = &self.copier;
        let is_known_target = self.found.owner == Some(to.other())
            && self.found.details.redis.as_ref().is_some_and(|it| it.is_same_as(&self.redis));
        let may_be_live = self.found.owner == Some(*to)
            || (*to == Side::Redis && self.is_redis_open() == Some(true) && !is_known_target);
        if may_be_live {
            let reason = format!("is held on {to}, which may own the locks: check --to, or wait until it has expired");
            plan.problems.extend(target.locks.keys().map(|key| Problem::new(key, &reason)));
            let client = redis_clients
                .iter()
                .find(|it| Some(it.field("user")) == args.lock_user.as_deref() && it.has_used_a_lock());
            let reason =
                |address| format!("has a lock client at {address}: check --to and --redis, or stop that client");
            plan.problems.extend(
                client.filter(|_| *to == Side::Redis).map(|it| Problem::new(b"--redis", reason(it.field("addr")))),
            );
        } else {
            let reason = format!("is held on {to}: check --to, or add --replace if an earlier move left it");
            plan.problems.extend(plan.leftovers.iter().map(|key| Problem::new(key, &reason)));
        }
        if *to == Side::Cluster && !self.found.is_closed && !args.allow_unmatched {
            let reason = "is held by a Redis client of the cluster, which would be closed out: add \
                          --allow-other-clients if it has another user, or else --allow-unmatched";
            plan.problems.extend(target.unmatched.iter().map(|key| Problem::new(key, reason)));
        }
    }

    pub(super) async fn check_redis_is_closed(&mut self) -> Result<(), Failure> {
        let Some(group) = &mut self.group else { return Ok(()) };
        let Some(address) = group.find_open(&mut self.copier.redis).await? else { return Ok(()) };
        Err(rejected(format!("the lock user can use {address}: close it with `leasehold redis prepare --to redis`")))
    }

    /// Fails if the move of another cluster or namespace has closed this Redis, because that side may be open.
    pub(super) async fn check_not_closed_by_other(&mut self) -> Result<(), Failure> {
        let (Some(group), Some(false), false) = (&self.group, self.is_redis_open(), self.copier.args.force) else {
            return Ok(());
        };
        if group.closed_by(&mut self.copier.redis).await?.is_none_or(|id| id == self.redis.id) {
            return Ok(());
        }
        Err(rejected(
            "another cluster or namespace has closed this Redis, and may own the locks: check --endpoints and \
             --namespace, or add --force if that cluster is gone, or was restored as this one",
        ))
    }

    /// Adds a problem for each other user that writes a lock. Returns false if a writer's user is unknown, because its
    /// connection has ended.
    pub(super) async fn check_writers(&mut self, plan: &mut Plan, writers: &Writers) -> bool {
        let Copier { args, redis, redis_clients, .. } = &mut self.copier;
        let later_clients = RedisClient::list(redis).await.unwrap_or_default();
        let (mut others, mut are_known) = (BTreeMap::new(), true);
        for (address, key) in writers {
            let client = later_clients.iter().chain(&*redis_clients).find(|it| it.field("addr") == address);
            match (client.map(|it| it.field("user")), &args.lock_user) {
                (Some(user), Some(lock_user)) if user == lock_user => {}
                (Some(user), Some(_)) => drop(others.insert(user, (address, key))),
                _ => are_known = false,
            }
        }
        plan.problems.extend(others.into_iter().filter(|_| !args.allow_other_login).map(|(user, (address, key))| {
            let reason = format!(
                "is used by the client at {address}, which logs in as {user:?}: finish the rollout of the lock user \
                 first (--allow-other-login skips this check)"
            );
            Problem::new(key, reason)
        }));
        are_known
    }

    /// Closing the lock user stops nothing if the application still logs in as another user. Unlike
    /// [`Self::check_writers`], this also finds an idle application, and works without `MONITOR`.
    pub(super) fn check_lock_user_is_in_use(&self, plan: &mut Plan) {
        let Copier { to: Side::Cluster, args, redis_clients, .. } = &self.copier else { return };
        let is_lock_user = |client: &&RedisClient| Some(client.field("user")) == args.lock_user.as_deref();
        if args.allow_other_login || redis_clients.iter().filter(is_lock_user).any(|it| !it.is_health_check()) {
            return;
        }
        let database = self.redis.database.to_string();
        let other = redis_clients.iter().find(|it| it.has_used_a_lock() && it.field("db") == database);
        plan.problems.extend(other.map(|client| {
            let reason = format!(
                "has no connection, but the client at {} writes as {:?}: finish the rollout of the lock user first \
                 (--allow-other-login skips this check)",
                client.field("addr"),
                client.field("user")
            );
            Problem::new(b"--lock-user", reason)
        }));
    }
}
