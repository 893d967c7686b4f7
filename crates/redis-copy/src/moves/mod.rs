//! `leasehold redis prepare` and `move`.
//!
//! Once a namespace is prepared, these hold after every step, so a crash leaves at most one side open:
//!
//! - The cluster is open only while the record names it as the owner, and Redis was closed before that was stored.
//! - Redis is opened only after the record names it as the owner, which closes the cluster.
//! - The record changes its owner only after a verified copy from a closed source.
//!
//! A move to the side that owns the locks copies nothing. It reopens that side, and thereby abandons an interrupted move.

mod checks;

use std::collections::BTreeSet;
use std::time::Duration;

use leasehold_client::clock::Clock;
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::{self, Format};
use leasehold_platform::random;
use rand::RngExt;

use crate::args::{CopyArgs, MoveArgs};
use crate::copier::{Copier, QUIET_MIN, in_use};
use crate::monitor::Monitor;
use crate::plan::Plan;
use crate::record::{PreparedRedis, Record};
use crate::redis_group::{RedisGroup, SafeModules, list_replicas};
use crate::rehearsal::Rehearsal;
use crate::report::{self, Progress};
use crate::selection::matches_any;
use crate::snapshot::Snapshot;
use crate::{Side, rejected, with_advice};

/// For how long a move watches which clients write locks on Redis.
const WATCH_TIME: Duration = Duration::from_secs(1);

/// What a command does with the servers and modules that an earlier `prepare` has stored.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StoredSetup {
    Keep,
    /// `prepare --force` forgets unreachable servers, and accepts the loaded modules.
    Replace,
}

struct Mover<'a> {
    copier: Copier<'a>,
    /// `None` if the operator closes and opens Redis.
    group: Option<RedisGroup>,
    /// The record as this command found it.
    found: Record,
    redis: PreparedRedis,
    /// The time that connecting took.
    setup: Duration,
    /// For how long no client may write a lock on the closed Redis. `None` if a rehearsal found no unknown writer.
    quiet_min: Option<Duration>,
}

pub(super) async fn prepare(args: &MoveArgs) -> Result<(), Failure> {
    let (to, from) = (args.to, args.to.other());
    let mut mover =
        Mover::connect(args, if args.copy.force { StoredSetup::Replace } else { StoredSetup::Keep }).await?;
    mover.check_can_prepare()?;
    mover.check_not_closed_by_other().await?;
    let Rehearsal { mut plan, target, duration } = mover.rehearse().await?;
    mover.check_target_is_unused(&mut plan, &target);
    if plan.problems.is_empty() && !args.copy.dry_run {
        mover.check_can_save().await?;
        mover.add_patterns();
        mover.claim(from, to == Side::Cluster || mover.found.is_closed).await?;
        if to == Side::Redis {
            mover.close_redis().await?;
        }
    }
    mover.print_report(&plan, Progress::Predicted, duration)?;
    if mover.was_closed(from) {
        output::print_notice("leasehold: a move is incomplete, and both sides are closed: run `leasehold redis move`");
    } else if !args.copy.dry_run {
        mover.print_state(from);
    }
    if mover.found.details.is_finished && !args.copy.dry_run {
        output::print_notice(
            "leasehold: take a new backup before you move: an older one would restore an open cluster",
        );
    }
    Ok(())
}

pub(super) async fn move_locks(args: &MoveArgs) -> Result<(), Failure> {
    let (to, from) = (args.to, args.to.other());
    let mut mover = Mover::connect(args, StoredSetup::Keep).await?;
    let owner = mover.check_prepared()?;
    mover.check_not_closed_by_other().await?;
    if args.copy.dry_run && owner == to {
        return mover.print_report(&Plan::default(), Progress::Unnecessary, Duration::ZERO);
    }
    if !args.copy.dry_run {
        mover.claim(owner, mover.found.is_closed).await?;
    }
    if owner == to {
        mover.open(to).await?;
        mover.print_report(&Plan::default(), Progress::Unnecessary, Duration::ZERO)?;
        mover.print_state(to);
        return Ok(());
    }
    if to == Side::Redis {
        mover.check_redis_is_closed().await?;
    }
    // If the source is closed, the application is already waiting, and a rehearsal would only lengthen the pause. The
    // transfer then makes its checks.
    let is_paused = mover.was_closed(from) || (from == Side::Redis && args.copy.cut_manually);
    let mut target = None;
    if !is_paused || args.copy.dry_run || mover.is_closed_by_hand(from).await? {
        let rehearsal = Box::pin(mover.rehearse_move()).await?;
        if args.copy.dry_run || !rehearsal.plan.problems.is_empty() {
            return mover.print_report(&rehearsal.plan, Progress::Predicted, rehearsal.duration);
        }
        target = Some(rehearsal.target);
    }
    mover.check_can_save().await?;
    let Err(failure) = Box::pin(mover.transfer(target)).await else {
        mover.print_state(to);
        return Ok(());
    };
    // A rejection will recur, so the application must not wait for another attempt.
    let is_abandoned = failure.exit == Exit::Rejected && !is_paused && mover.abandon().await.is_ok();
    Err(if is_abandoned {
        with_advice(failure, format!("the move was abandoned: {}", mover.describe_state(from)))
    } else {
        incomplete(failure, args)
    })
}

pub(super) fn incomplete(failure: Failure, args: &MoveArgs) -> Failure {
    let advice = "the move is incomplete, and both sides may be closed: run the same command again (with \
                  --allow-empty once all locks have expired), or return with";
    Failure { outcome_unknown: true, ..with_advice(failure, format!("{advice} --to {}", args.to.other().flag_value())) }
}

/// Returns the user that a move disables to close Redis, or `None` if the operator closes and opens Redis.
fn managed_lock_user<'a>(args: &'a CopyArgs, own_user: &str) -> Result<Option<&'a str>, Failure> {
    match args.lock_user.as_deref() {
        _ if args.cut_manually => Ok(None),
        Some(user) if user != own_user => Ok(Some(user)),
        _ => Err(Failure::usage(
            "--lock-user must name the Redis user of the lock connections, and differ from the user in --redis: a move \
             closes Redis by disabling it",
        )),
    }
}

/// Selects the record that this command will write, and returns it as it was found.
fn select_record(copier: &mut Copier<'_>) -> Record {
    let record = &mut copier.record;
    let mut found = record.clone();
    if copier.args.allow_other_clients {
        let is_other_user = found.details.redis.as_ref().is_some_and(|it| it.lock_user != copier.args.lock_user);
        // That record belongs to another application, which has the whole namespace.
        if is_other_user && found.user.is_empty() && !found.is_closed {
            *record = Record { version: found.version, ..Record::default() };
            found = Record::default();
        }
        record.narrow_to(&copier.node_user);
    }
    found
}

impl<'a> Mover<'a> {
    async fn connect(MoveArgs { to, copy: args }: &'a MoveArgs, stored: StoredSetup) -> Result<Self, Failure> {
        let clock = Clock::system();
        let start = clock.now();
        let server = args.redis_server()?;
        let url = server.url.clone();
        let lock_user = managed_lock_user(args, url.user.as_deref().unwrap_or("default"))?;
        let mut copier = Copier::connect(args, server, *to).await?;
        let found = select_record(&mut copier);
        let redis = PreparedRedis {
            id: found.details.redis.as_ref().map_or_else(|| random::rng().random(), |redis| redis.id),
            servers: BTreeSet::from([url.address]),
            database: url.database,
            lock_user: args.lock_user.clone(),
        };
        let mut mover = Self { copier, group: None, found, redis, setup: Duration::ZERO, quiet_min: Some(WATCH_TIME) };
        if let Some(user) = lock_user {
            mover.connect_group(user, stored).await?;
        }
        mover.setup = clock.now().since(start);
        Ok(mover)
    }

    /// Connects to the primary's replicas and to the stored servers, and adds them to `self.redis`.
    async fn connect_group(&mut self, lock_user: &str, stored: StoredSetup) -> Result<(), Failure> {
        // The primary may have a new address, so that only its replicas identify it.
        let replicas = list_replicas(&mut self.copier.redis).await?;
        self.redis.servers.extend(replicas.iter().cloned());
        let prepared = self.found.details.redis.as_ref().filter(|it| it.is_same_as(&self.redis));
        let stored_servers = prepared.map(|it| it.servers.clone()).unwrap_or_default();
        let others = replicas.into_iter().chain(stored_servers.iter().cloned()).collect();
        // A server that is down does no harm while Redis stays the owner.
        let skips_unreachable = self.copier.args.force || self.stays_on(Side::Redis);
        let modules =
            SafeModules { names: self.found.details.modules.clone(), accepts_more: stored == StoredSetup::Replace };
        let mut group =
            RedisGroup::connect(&mut self.copier.redis, lock_user, others, skips_unreachable, modules).await?;
        // While the cluster stays the owner, the command only closes Redis, which is right for any server.
        if !self.stays_on(Side::Cluster) {
            group.ensure_one_primary().await?;
        }
        self.redis.servers.extend(group.replica_addresses());
        if stored == StoredSetup::Keep {
            self.redis.servers.extend(stored_servers);
        }
        self.group = Some(group);
        Ok(())
    }

    /// Returns whether `side` both owns the locks and is the target.
    fn stays_on(&self, side: Side) -> bool {
        self.copier.to == side && self.found.owner == Some(side)
    }

    /// Returns whether this command found a side closed.
    fn was_closed(&self, side: Side) -> bool {
        if side == Side::Cluster { self.found.is_closed } else { self.is_redis_open() == Some(false) }
    }

    /// Returns whether the source is a Redis whose lock user no move has disabled, so that no rehearsal has checked it.
    async fn is_closed_by_hand(&mut self, source: Side) -> Result<bool, Failure> {
        let (Side::Redis, Some(group)) = (source, &self.group) else { return Ok(false) };
        Ok(group.closed_by(&mut self.copier.redis).await? != Some(self.redis.id))
    }

    /// Returns `None` if the operator closes and opens Redis.
    fn is_redis_open(&self) -> Option<bool> {
        self.group.as_ref().and(self.copier.lock_user.as_ref()).map(|user| user.is_enabled)
    }

    async fn check_can_save(&mut self) -> Result<(), Failure> {
        let Some(group) = &mut self.group else { return Ok(()) };
        group.check_can_save(&mut self.copier.redis).await
    }

    /// The target is closed, so a lock there is outdated if an earlier command covered its key.
    fn outdated_keys(&self) -> impl Fn(&[u8]) -> bool + use<> {
        let (replaces_all, patterns) = (self.copier.args.replace, self.found.details.patterns.clone());
        move |key| replaces_all || matches_any(&patterns, key)
    }

    async fn rehearse(&mut self) -> Result<Rehearsal, Failure> {
        self.copier.probe().await?;
        let mut rehearsal = self.copier.rehearse(self.setup, &self.outdated_keys()).await?;
        rehearsal.plan.require_lock(self.copier.args, self.copier.to.other());
        Ok(rehearsal)
    }

    /// Also watches Redis for lock clients that closing the lock user would not stop.
    async fn rehearse_move(&mut self) -> Result<Rehearsal, Failure> {
        let monitor = self.start_monitor(WATCH_TIME).await?;
        let (mut rehearsal, writers) = Monitor::during(monitor, Box::pin(self.rehearse())).await?;
        let are_known = self.check_writers(&mut rehearsal.plan, &writers).await;
        // Once Redis is closed, any writer is another user.
        self.quiet_min = (!are_known).then_some(QUIET_MIN);
        rehearsal.duration += self.quiet_min.unwrap_or_default();
        self.check_lock_user_is_in_use(&mut rehearsal.plan);
        Ok(rehearsal)
    }

    async fn start_monitor(&self, duration_min: Duration) -> Result<Option<Monitor>, Failure> {
        match self.copier.to {
            Side::Cluster => Monitor::start(&self.copier.redis.server, &self.copier.selection, duration_min).await,
            Side::Redis => Ok(None),
        }
    }

    fn add_patterns(&mut self) {
        self.copier.record.add_patterns(&self.copier.selection.patterns);
    }

    /// Stores the record under a new version, after which no earlier command can change either side.
    async fn claim(&mut self, owner: Side, is_closed: bool) -> Result<(), Failure> {
        let details = &mut self.copier.record.details;
        details.redis = Some(self.redis.clone());
        details.modules = self.group.iter().flat_map(|group| group.modules.names.clone()).collect();
        self.copier.store(owner, is_closed).await?;
        let Some(group) = &mut self.group else { return Ok(()) };
        group.evict_earlier_commands(&mut self.copier.redis).await
    }

    async fn close_redis(&mut self) -> Result<(), Failure> {
        let Some(group) = &mut self.group else { return Ok(()) };
        group.close(&mut self.copier.redis, self.redis.id).await
    }

    /// Opens the side that owns the locks, and makes sure that the other is closed.
    async fn open(&mut self, owner: Side) -> Result<(), Failure> {
        if owner == Side::Cluster {
            self.close_redis().await?;
            return self.copier.store(owner, false).await;
        }
        let Some(group) = &mut self.group else { return Ok(()) };
        group.open(&mut self.copier.redis).await
    }

    /// Reopens the source. Storing the record first fails if the owner has changed, even without this command's knowledge.
    async fn abandon(&mut self) -> Result<(), Failure> {
        let from = self.copier.to.other();
        if self.copier.record.owner != Some(from) {
            return Err(rejected("the target may have opened"));
        }
        self.copier.store(from, true).await?;
        self.open(from).await
    }

    /// `target` is the result of the rehearsal, if there was one.
    async fn transfer(&mut self, target: Option<Snapshot>) -> Result<(), Failure> {
        let (to, from, args) = (self.copier.to, self.copier.to.other(), self.copier.args);
        let start = self.copier.clock.now();
        match from {
            Side::Redis => self.close_redis().await?,
            Side::Cluster => self.copier.store(from, true).await?,
        }
        let monitor = match self.quiet_min {
            Some(quiet_min) if !args.force => self.start_monitor(quiet_min).await?,
            _ => None,
        };
        let (plan, writers) = Monitor::during(monitor, Box::pin(self.copy(target))).await?;
        if let Some((address, key)) = writers.first_key_value() {
            let key = String::from_utf8_lossy(key);
            return Err(in_use(format!(
                "the client at {address} uses {key:?} on the closed Redis: give it the lock user"
            )));
        }
        if plan.problems.is_empty() {
            self.copier.store(to, to == Side::Redis).await?;
            if to == Side::Redis {
                self.open(to).await?;
            }
        }
        self.print_report(&plan, Progress::Copied, self.copier.clock.now().since(start))
    }

    /// Writes nothing if the returned plan has problems.
    async fn copy(&mut self, target: Option<Snapshot>) -> Result<Plan, Failure> {
        let (to, from, is_rehearsed) = (self.copier.to, self.copier.to.other(), target.is_some());
        self.copier.probe().await?;
        let target = match target {
            Some(target) => target,
            None => self.copier.read(to).await?,
        };
        let source = self.copier.read(from).await?;
        self.copier.raise_tokens(&source).await?;
        let mut plan = self.copier.plan(&source, &target, &self.outdated_keys());
        // A rehearsal has found locks, which may have ended since.
        if !is_rehearsed {
            plan.require_lock(self.copier.args, from);
        }
        if plan.problems.is_empty() {
            if self.copier.selection.patterns.iter().any(|pattern| !self.found.details.patterns.contains(pattern)) {
                self.add_patterns();
                self.copier.store(from, true).await?;
            }
            self.copier.write(&plan, &source, &target).await?;
            if from == Side::Redis {
                self.copier.record.set_counters(&self.copier.selection.counters, &source);
            }
            self.copier.ensure_unused(from, &source).await?;
        }
        Ok(plan)
    }

    fn print_report(&self, plan: &Plan, progress: Progress, duration: Duration) -> Result<(), Failure> {
        let skipped = self.group.as_ref().map_or(&[][..], |group| &group.skipped);
        report::print(self.copier.args, self.copier.to, plan, skipped, progress, duration)
    }

    fn describe_state(&self, owner: Side) -> String {
        match (&self.group, owner) {
            (None, Side::Redis) => {
                "Redis owns the locks, and the cluster is closed: let the lock clients use Redis".to_owned()
            }
            (None, Side::Cluster) => "the cluster owns the locks: keep the lock clients away from Redis".to_owned(),
            (Some(group), Side::Cluster) if !group.skipped.is_empty() => {
                format!("the cluster owns the locks, but the Redis at {} was not closed", group.skipped.join(", "))
            }
            (Some(_), _) => format!("{owner} owns the locks, and {} is closed", owner.other()),
        }
    }

    fn print_state(&self, owner: Side) {
        if self.copier.args.output.output == Format::Table {
            output::print_output(&self.describe_state(owner));
        }
    }
}
