//! `leasehold bench compare`: the same work on Leasehold and on other systems.
//!
//! It starts a cluster of each system and measures one after another, in several rounds. A ratio compares two
//! throughputs of the same round.

use std::path::{Path, PathBuf};
use std::time::Duration;

use leasehold_cli::args::{OutputArgs, duration};
use leasehold_cli::exit::{Exit, Failure};
use leasehold_cli::nodes::Addresses;
use leasehold_cli::output::note;
use leasehold_client::clock::Clock;

use crate::drivers::doors::{Door, Protocol};
use crate::drivers::{About, Job, Work, disk, etcd, grpc, leasehold, redis, zookeeper};
use crate::load::connection::Target;
use crate::load::record::Record;
use crate::load::schedule::Stop;
use crate::options::{self, CALLERS_MAX, CONNECTIONS_MAX, at_most, seconds, warm_up};

mod ratios;
mod report;

/// Length of the trial of one number of connections.
const TRIAL: Duration = Duration::from_secs(1);
const TRIAL_WARM_UP: Duration = Duration::from_millis(500);
/// Trials of each number of connections. They lie apart in time, because the speed of a machine changes.
const TRIAL_PASSES: u32 = 2;
/// Most rounds of one run.
const ROUNDS_MAX: usize = 1_000;

/// A system that Leasehold is compared with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Peer {
    Etcd,
    Redis,
    Zookeeper,
    /// A server that responds immediately and stores nothing: the upper bound for unary calls
    Grpc,
    /// The same Leasehold nodes, through Dapr's lock API over gRPC
    DaprGrpc,
    /// The same Leasehold nodes, through Dapr's lock API over HTTP
    DaprHttp,
    /// The same Leasehold nodes, through JSON holds over HTTP
    Hold,
    /// The same Leasehold nodes, through the Redis protocol (legacy name, still used in reports: redis-door)
    #[value(name = "leasehold-redis", alias = "redis-door")]
    RedisDoor,
    /// Three writers that append to files and sync them: the disk's upper bound for one client
    Disk,
    /// Three more Leasehold nodes, with TLS on all connections
    LeaseholdTls,
}

#[derive(Debug, Clone, clap::Args)]
pub struct CompareArgs {
    /// Systems to compare with, comma-separated
    #[arg(long, value_enum, value_delimiter = ',', default_value = "etcd,redis")]
    peers: Vec<Peer>,
    /// Workload to run on every system
    #[arg(long, value_enum, default_value_t = Work::Uncontended)]
    workload: Work,
    /// Number of concurrent clients, each with one operation in flight
    #[arg(long, default_value_t = 256, value_name = "N", value_parser = at_most(CALLERS_MAX))]
    callers: usize,
    /// Connection counts to try; each system is measured with the count that performs best
    #[arg(long, value_delimiter = ',', default_value = "1,8,64", value_name = "N", value_parser = at_most(CONNECTIONS_MAX))]
    connections: Vec<usize>,
    /// Number of locks that the clients share (contended, try-busy)
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = at_most(64))]
    locks: usize,
    /// Length of each round, in seconds
    #[arg(long, default_value = "5", value_name = "S", value_parser = seconds)]
    seconds: Duration,
    /// Warm-up time before each round, excluded from the results
    #[arg(long, default_value = "1s", value_parser = warm_up, value_name = "DUR")]
    warm_up: Duration,
    /// Number of rounds; each round measures every system in turn
    #[arg(long, default_value_t = 5, value_name = "N", value_parser = at_most(ROUNDS_MAX))]
    rounds: usize,
    /// Which nodes of a replicated system to connect to
    #[arg(long, value_enum, default_value_t = Target::Leader)]
    target: Target,
    /// Use unary calls to Leasehold instead of streams
    #[arg(long)]
    unary: bool,
    /// Lease TTL of each lock
    #[arg(long, default_value = "30s", value_parser = duration, value_name = "DUR")]
    ttl: Duration,
    /// Data directory for all systems (default: the OS temporary directory)
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Write an SVG plot of latencies and per-round throughput to this file
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
    #[command(flatten)]
    output: OutputArgs,
}

/// A running system.
enum System {
    Leasehold(leasehold::Leasehold),
    Etcd(etcd::Etcd),
    Redis(redis::Redis),
    Zookeeper(zookeeper::Zookeeper),
    Grpc(grpc::Grpc),
    Door(Door),
    Disk(disk::Disk),
}

impl System {
    /// `nodes` are the addresses of Leasehold, which is running already.
    async fn start(peer: Peer, folder: &Path, nodes: &[Addresses]) -> Result<Self, Failure> {
        let door = |protocol| Self::Door(Door { protocol, nodes: nodes.to_vec() });
        Ok(match peer {
            Peer::Etcd => Self::Etcd(etcd::Etcd::start(folder).await?),
            Peer::Redis => Self::Redis(redis::Redis::start(folder).await?),
            Peer::Zookeeper => Self::Zookeeper(zookeeper::Zookeeper::start(folder).await?),
            Peer::Grpc => Self::Grpc(grpc::Grpc::start(folder).await?),
            Peer::Disk => Self::Disk(disk::Disk::of(folder)),
            Peer::LeaseholdTls => Self::Leasehold(leasehold::Leasehold::start_encrypted(folder).await?),
            Peer::DaprGrpc => door(Protocol::DaprGrpc),
            Peer::DaprHttp => door(Protocol::DaprHttp),
            Peer::Hold => door(Protocol::Hold),
            Peer::RedisDoor => door(Protocol::Redis),
        })
    }

    fn about(&self, work: Work, unary: bool) -> About {
        match self {
            Self::Leasehold(leasehold) => leasehold.about(unary),
            Self::Grpc(_) => grpc::Grpc::about(),
            Self::Etcd(etcd) => etcd.about(work),
            Self::Redis(redis) => redis.about(work),
            Self::Zookeeper(zookeeper) => zookeeper.about(),
            Self::Door(door) => door.about(),
            Self::Disk(_) => disk::Disk::about(),
        }
    }

    async fn measure(&mut self, job: &Job, stop: &Stop) -> Result<Record, Failure> {
        match self {
            Self::Leasehold(leasehold) => Box::pin(leasehold.measure(job, stop)).await,
            Self::Etcd(etcd) => Box::pin(etcd.measure(job, stop)).await,
            Self::Redis(redis) => Box::pin(redis.measure(job, stop)).await,
            Self::Zookeeper(zookeeper) => Box::pin(zookeeper.measure(job, stop)).await,
            Self::Grpc(grpc) => Box::pin(grpc.measure(job, stop)).await,
            Self::Door(door) => Box::pin(door.measure(job, stop)).await,
            Self::Disk(disk) => disk.measure(job, stop).await,
        }
    }

    async fn end(&mut self) {
        match self {
            Self::Leasehold(leasehold) => leasehold.end().await,
            Self::Etcd(etcd) => etcd.processes.end().await,
            Self::Redis(redis) => redis.processes.end().await,
            Self::Zookeeper(zookeeper) => zookeeper.processes.end().await,
            Self::Grpc(grpc) => grpc.processes.end().await,
            // These use the nodes of Leasehold, or none.
            Self::Door(_) | Self::Disk(_) => {}
        }
    }
}

/// A system with its results.
struct Contender {
    system: System,
    about: About,
    /// Throughput by number of connections, the mean of the trials.
    trials: Vec<(usize, f64)>,
    connections: usize,
    rounds: Vec<Record>,
}

impl Contender {
    fn of(system: System, args: &CompareArgs) -> Self {
        let about = system.about(args.workload, args.unary);
        note(&format!("leasehold: {} {} is running", about.name, about.version));
        Self { system, about, trials: Vec::new(), connections: 1, rounds: Vec::new() }
    }
}

impl Peer {
    /// Whether it is another door of Leasehold.
    fn is_door(self) -> bool {
        matches!(self, Self::DaprGrpc | Self::DaprHttp | Self::Hold | Self::RedisDoor)
    }

    fn check(self, work: Work, unary: bool) -> Result<(), Failure> {
        match self {
            Self::DaprGrpc | Self::DaprHttp | Self::Hold | Self::RedisDoor | Self::Disk
                if work != Work::Uncontended =>
            {
                Err(Failure::usage(
                    "--peers: dapr-grpc, dapr-http, hold, leasehold-redis and disk require --workload uncontended",
                ))
            }
            Self::DaprGrpc | Self::DaprHttp | Self::Hold | Self::RedisDoor | Self::Disk => Ok(()),
            Self::Grpc if work != Work::Uncontended || !unary => {
                Err(Failure::usage("--peers: grpc has no locks, so it requires --workload uncontended and --unary"))
            }
            Self::Grpc => Ok(()),
            Self::LeaseholdTls => Ok(()),
            Self::Etcd => etcd::program().map(drop),
            Self::Redis => redis::program().map(drop),
            Self::Zookeeper if work == Work::Contended => Err(Failure::usage(
                "--peers: zookeeper has no built-in blocking lock; for --workload contended, use etcd or redis",
            )),
            Self::Zookeeper => zookeeper::program().map(drop),
        }
    }
}

pub(super) async fn run(args: CompareArgs) -> Result<Exit, Failure> {
    let mut args = args;
    let mut known = Vec::new();
    args.peers.retain(|peer| {
        !known.contains(peer) && {
            known.push(*peer);
            true
        }
    });
    args.connections.sort_unstable();
    args.connections.dedup();
    options::check_spread(args.callers, args.connections[0])?;
    args.connections.retain(|connections| *connections <= args.callers);
    if args.connections.is_empty() {
        return Err(Failure::usage(format!("--connections: every value exceeds --callers ({})", args.callers)));
    }
    args.peers.iter().try_for_each(|peer| peer.check(args.workload, args.unary))?;
    let parent = args.dir.clone().unwrap_or_else(std::env::temp_dir);
    let folder = tempfile::Builder::new()
        .prefix("leasehold-compare-")
        .tempdir_in(&parent)
        .map_err(|error| Failure::usage(format!("--dir: {}: {error}", parent.display())))?;
    let stop = Stop::default();
    let mut contenders = Vec::new();
    let ended = super::until_signalled(&stop, async {
        let has_doors = args.peers.iter().any(|peer| peer.is_door());
        let leasehold = leasehold::Leasehold::start(folder.path(), has_doors).await?;
        let nodes = leasehold.addresses();
        contenders.push(Contender::of(System::Leasehold(leasehold), &args));
        for peer in &args.peers {
            if stop.is_asked() {
                return Ok(Exit::Ok);
            }
            contenders.push(Contender::of(System::start(*peer, folder.path(), &nodes).await?, &args));
        }
        compare(&args, &mut contenders, &stop).await?;
        if !stop.is_asked() {
            report::print(&args, &contenders)?;
        }
        Ok(Exit::Ok)
    })
    .await;
    for contender in &mut contenders {
        contender.system.end().await;
    }
    ended
}

/// Finds the best number of connections of each system, then runs the rounds.
async fn compare(args: &CompareArgs, contenders: &mut [Contender], stop: &Stop) -> Result<(), Failure> {
    let job = |connections: usize, warm_up: Duration, length: Duration| Job {
        work: args.workload,
        callers: args.callers,
        connections,
        locks: args.locks,
        ttl: args.ttl,
        warm_up,
        length,
        target: args.target,
        unary: args.unary,
    };
    for pass in 0..TRIAL_PASSES {
        for contender in &mut *contenders {
            for (place, connections) in args.connections.iter().enumerate() {
                if stop.is_asked() {
                    return Ok(());
                }
                let job = job(*connections, TRIAL_WARM_UP, TRIAL.min(args.seconds));
                let rate = contender.system.measure(&job, stop).await?.throughput();
                if pass == 0 {
                    contender.trials.push((*connections, 0.0));
                }
                contender.trials[place].1 += rate / f64::from(TRIAL_PASSES);
            }
        }
    }
    for contender in &mut *contenders {
        let best = contender.trials.iter().max_by(|one, other| one.1.total_cmp(&other.1));
        contender.connections = best.map_or(1, |(connections, _)| *connections);
        note(&format!("leasehold: {}: fastest with {} connections", contender.about.name, contender.connections));
    }
    let clock = Clock::system();
    let start = clock.now();
    for round in 0..args.rounds {
        for place in 0..contenders.len() {
            if stop.is_asked() {
                return Ok(());
            }
            let turn = (round + place) % contenders.len();
            let contender = &mut contenders[turn];
            let job = job(contender.connections, args.warm_up, args.seconds);
            let record = contender.system.measure(&job, stop).await?;
            contender.rounds.push(record);
        }
        let rates = contenders.iter().map(|contender| {
            let rate = contender.rounds.last().map_or(0.0, Record::throughput);
            format!("{} {rate:.0}", contender.about.name)
        });
        let rates = rates.collect::<Vec<_>>().join(", ");
        let since = clock.now().since(start).as_secs_f64();
        note(&format!("leasehold: round {} of {}, {since:.0} s: {rates} /s", round + 1, args.rounds));
    }
    Ok(())
}
