//! `leasehold redis import` and `export`: copy live locks between a Redis and the cluster (docs/migrate.md).
//!
//! The copy is safe because the source no longer changes: a client relies only on replies that it has received, and the
//! source executed all of those before its connections were cut. Each TTL restarts after it was read, so no lease is
//! shortened. The source's locks are never written, so a failed copy can be repeated or abandoned.

mod args;
mod cluster_side;
mod node_clients;
mod plan;
mod redis_side;
mod server;
mod snapshot;
mod url;
mod write;

use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use leasehold_cli::exit::{Exit, Failure};
use leasehold_cli::output::{self, format_duration_ms, print_result, to_millis};
use leasehold_client::clock::Clock;
use serde::Serialize;

pub use self::args::CopyArgs;
use self::cluster_side::ClusterSide;
use self::plan::{Plan, Planner, Problem};
use self::redis_side::RedisSide;
use self::server::Server;
use self::snapshot::{Selection, Snapshot};

/// The number of probe locks whose writes a dry run times.
const SAMPLE_LOCKS_MAX: usize = 2_048;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    Import,
    Export,
}

impl Direction {
    /// Returns the source and the target.
    fn order<T>(self, redis: T, cluster: T) -> (T, T) {
        match self {
            Self::Import => (redis, cluster),
            Self::Export => (cluster, redis),
        }
    }
}

#[derive(Debug, Serialize)]
struct Report<'a> {
    dry_run: bool,
    locks: usize,
    /// Locks that are removed from the target.
    removed: usize,
    /// Locks that only the target has, and that stay there.
    leftovers: usize,
    counters: usize,
    /// Predicted in a dry run.
    duration_ms: u64,
    problems: &'a [Problem],
}

#[derive(Clone, Copy)]
enum Side {
    Redis,
    Cluster,
}

/// The connections for reading both sides.
struct Reader<'a> {
    redis: RedisSide<'a>,
    cluster: ClusterSide,
    selection: Selection,
}

impl Reader<'_> {
    async fn read(&mut self, side: Side) -> Result<Snapshot, Failure> {
        match side {
            Side::Redis => self.redis.read(&self.selection, &self.cluster.limits).await,
            Side::Cluster => self.cluster.read(&self.selection).await,
        }
    }

    /// Reads a side again, and fails if a client has used it since `earlier`.
    async fn ensure_unused(&mut self, side: Side, earlier: &Snapshot) -> Result<(), Failure> {
        let now = self.read(side).await?;
        let Some(key) = now.first_change_since(earlier) else { return Ok(()) };
        let name = if matches!(side, Side::Redis) { "Redis" } else { "the cluster" };
        Err(in_use(format!("a client changed {:?} on {name}: disconnect it", String::from_utf8_lossy(key))))
    }
}

fn in_use(problem: String) -> Failure {
    Failure::new(Exit::Rejected, format!("{} (--force skips this check)", output::sanitize(&problem)))
}

pub fn run(direction: Direction, args: &CopyArgs) -> LocalBoxFuture<'_, Result<Exit, Failure>> {
    Box::pin(run_command(direction, args))
}

async fn run_command(direction: Direction, args: &CopyArgs) -> Result<Exit, Failure> {
    let clock = Clock::system();
    let start = clock.now();
    let (selection, redis_server, cluster_server) = (args.selection()?, args.redis_server()?, args.cluster_server()?);
    let mut redis = RedisSide::connect(&redis_server).await?;
    // A dry run precedes the cut, so it checks only that the commands are permitted.
    if !args.force
        && let Some(problem) = redis.find_clients(args.lock_user.as_deref()).await?
        && !args.dry_run
    {
        return Err(in_use(problem));
    }
    let mut node = node_clients::connect(&cluster_server).await?;
    if direction == Direction::Export && !(args.force || args.dry_run || args.allow_other_clients) {
        node_clients::ensure_none(&mut node).await?;
    }
    let cluster = ClusterSide::connect(&args.client).await?;
    let token = cluster.probe_token(&cluster_server).await?;
    let (_, ttl_ms_min) = direction.order(1, cluster.limits.ttl_ms_min);
    let (source_side, target_side) = direction.order(Side::Redis, Side::Cluster);
    let (_, target_server) = direction.order(&redis_server, &cluster_server);

    let mut reader = Reader { redis, cluster, selection };
    let target = reader.read(target_side).await?;
    let source = reader.read(source_side).await?;
    let selection = &reader.selection;
    let plan = Planner { direction, args, selection, source: &source, target: &target, token, ttl_ms_min }.plan();

    let mut predicted = Duration::ZERO;
    if args.dry_run {
        reader.read(source_side).await?;
        if !plan.removals.is_empty() {
            reader.read(target_side).await?;
        }
        predicted = clock.now().since(start) + predict_writes(target_server, &plan, &clock).await?;
    } else if plan.problems.is_empty() {
        let copy = async {
            if !plan.removals.is_empty() && !args.force {
                reader.ensure_unused(target_side, &target).await?;
            }
            write::remove(target_server, &plan.removals).await?;
            write::put(target_server, &plan.puts).await?;
            write::put_latches(target_server, &source.latches, &plan.puts).await?;
            write::raise_counters(target_server, target.counters.keys(), token).await?;
            if args.force { Ok(()) } else { reader.ensure_unused(source_side, &source).await }
        };
        Box::pin(copy).await.map_err(|failure| Failure {
            message: format!("{}\nthe copy is incomplete: run it again before you switch", failure.message),
            outcome_unknown: true,
            ..failure
        })?;
    }
    let report = Report {
        dry_run: args.dry_run,
        locks: plan.puts.len(),
        removed: plan.removals.len(),
        leftovers: plan.leftovers,
        counters: source.counters.len() + target.counters.len(),
        duration_ms: to_millis(if args.dry_run { predicted } else { clock.now().since(start) }),
        problems: &plan.problems,
    };
    print_result(args.output.output, &report, || {
        print_report(direction, &report);
        if args.dry_run && plan.problems.is_empty() {
            print_removals(&plan);
        }
    })?;
    if plan.problems.is_empty() {
        if plan.puts.is_empty() {
            output::print_notice("no held lock matches: if one should, check the patterns and the database");
        }
        return Ok(Exit::Ok);
    }
    Err(Failure::new(Exit::Rejected, "nothing was copied: resolve the listed problems first"))
}

/// Times the writes of a sample of probe locks. This also finds missing permissions.
async fn predict_writes(target: &Server, plan: &Plan, clock: &Clock) -> Result<Duration, Failure> {
    let hold_counts = plan.puts.iter().map(|(_, lock)| lock.hold_count).chain([None]);
    let sample: Vec<_> = hold_counts.take(SAMPLE_LOCKS_MAX).map(write::probe_lock).collect();
    let start = clock.now();
    write::put(target, &sample).await?;
    let elapsed = clock.now().since(start);
    write::remove(target, &sample).await?;
    Ok(elapsed.mul_f64((plan.puts.len() + plan.removals.len()) as f64 / sample.len() as f64))
}

/// On Redis, cached data can look like a lock, so the operator must be able to check these keys.
fn print_removals(plan: &Plan) {
    for (key, _) in &plan.removals {
        output::print_output(&output::sanitize(&format!("would remove {:?}", String::from_utf8_lossy(key))));
    }
}

fn print_report(direction: Direction, report: &Report<'_>) {
    let &Report { dry_run, locks, removed, leftovers, counters, duration_ms, problems } = report;
    if !problems.is_empty() {
        return output::print_table(["KEY", "PROBLEM"], problems.iter().map(Problem::row));
    }
    let (verb, about) = if dry_run { ("would copy", "about ") } else { ("copied", "") };
    let (_, target) = direction.order("Redis", "the cluster");
    let (noun, duration) = (if locks == 1 { "lock" } else { "locks" }, format_duration_ms(duration_ms));
    output::print_output(&format!("{verb} {locks} {noun} to {target} in {about}{duration}"));
    for (label, count) in [
        ("fencing counters", counters),
        ("outdated locks at the target", removed),
        ("locks that only the target has (--replace removes them)", leftovers),
    ] {
        if count > 0 {
            output::print_output(&format!("{label}: {count}"));
        }
    }
}
