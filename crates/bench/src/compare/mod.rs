//! `leasehold bench compare`: runs the same workload on Leasehold and on other systems.
//!
//! Starts a cluster of each system and measures the systems in turn, over several rounds. Each ratio compares two
//! throughputs from the same round.

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use leasehold_client::clock::Clock;
use leasehold_command_io::args::{OutputArgs, parse_duration};
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output::print_notice;
use leasehold_local_cluster::NodeAddresses;

use crate::drivers::leasehold_apis::{LeaseholdApi, Protocol};
use crate::drivers::{CompareWorkload, Job, SystemDescription, disk, etcd, leasehold, noop_grpc, redis, zookeeper};
use crate::load::connection::Target;
use crate::load::schedule::StopFlag;
use crate::load::stats::Stats;
use crate::options::{self, CLIENTS_MAX, CONNECTIONS_MAX, parse_seconds, parse_warm_up, positive_parser};

mod ratios;
mod report;

/// Duration of a trial: a short run that measures the throughput with one of the `--connections` values.
const TRIAL_DURATION: Duration = Duration::from_secs(1);
const TRIAL_WARM_UP: Duration = Duration::from_millis(500);
/// Number of trials per connection count. The trials are spread over time because machine speed fluctuates.
const TRIAL_REPEATS: u32 = 2;
const ROUNDS_MAX: usize = 1_000;

/// A system that Leasehold is compared with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, clap::ValueEnum)]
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
    /// The same Leasehold nodes, through the Redis protocol
    #[value(name = "leasehold-redis")]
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
    #[arg(long, value_enum, default_value_t = CompareWorkload::Uncontended)]
    workload: CompareWorkload,
    /// Number of concurrent clients, each with one operation in flight
    #[arg(long, default_value_t = 256, value_name = "N", value_parser = positive_parser(CLIENTS_MAX))]
    concurrency: usize,
    /// Connection counts to try; each system is measured with the count that performs best
    #[arg(long, value_delimiter = ',', default_value = "1,8,64", value_name = "N", value_parser = positive_parser(CONNECTIONS_MAX))]
    connections: Vec<usize>,
    /// Number of locks that the clients share (contended, try-busy)
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = positive_parser(64))]
    locks: usize,
    /// Length of each round, in seconds
    #[arg(long, default_value = "5", value_name = "S", value_parser = parse_seconds)]
    seconds: Duration,
    /// Warm-up time before each round, excluded from the results
    #[arg(long, default_value = "1s", value_parser = parse_warm_up, value_name = "DUR")]
    warm_up: Duration,
    /// Number of rounds; each round measures every system in turn
    #[arg(long, default_value_t = 5, value_name = "N", value_parser = positive_parser(ROUNDS_MAX))]
    rounds: usize,
    /// Which nodes of a replicated system to connect to
    #[arg(long, value_enum, default_value_t = Target::Leader)]
    target: Target,
    /// Use Leasehold's unary calls Lock and Unlock instead of streams
    #[arg(long)]
    unary: bool,
    /// Lease TTL of each lock
    #[arg(long, default_value = "30s", value_parser = parse_duration, value_name = "DUR")]
    ttl: Duration,
    /// Data directory for all systems (default: the OS temporary directory)
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Create or replace this file with an SVG plot of latencies and per-round throughput; - for stdout
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
    #[command(flatten)]
    output: OutputArgs,
}

impl CompareArgs {
    fn job(&self, connections: usize, warm_up: Duration, duration: Duration) -> Job {
        let Self { workload, concurrency: clients, locks, ttl, target, unary, .. } = *self;
        Job { workload, clients, connections, locks, ttl, warm_up, duration, target, unary }
    }
}

/// A running system under test.
enum System {
    Leasehold(leasehold::Leasehold),
    Etcd(etcd::Etcd),
    Redis(redis::Redis),
    Zookeeper(zookeeper::Zookeeper),
    NoopGrpc(noop_grpc::NoopGrpc),
    LeaseholdApi(LeaseholdApi),
    Disk(disk::DiskBaseline),
}

impl System {
    /// Starts `peer`. `nodes` holds the addresses of the Leasehold cluster, which is already running.
    async fn start(peer: Peer, dir: &Path, nodes: &[NodeAddresses]) -> Result<Self, Failure> {
        let api = |protocol| Self::LeaseholdApi(LeaseholdApi { protocol, nodes: nodes.to_vec() });
        Ok(match peer {
            Peer::Etcd => Self::Etcd(etcd::Etcd::start(dir).await?),
            Peer::Redis => Self::Redis(redis::Redis::start(dir).await?),
            Peer::Zookeeper => Self::Zookeeper(zookeeper::Zookeeper::start(dir).await?),
            Peer::Grpc => Self::NoopGrpc(noop_grpc::NoopGrpc::start(dir).await?),
            Peer::Disk => Self::Disk(disk::DiskBaseline::new(dir)),
            Peer::LeaseholdTls => Self::Leasehold(leasehold::Leasehold::start_encrypted(dir).await?),
            Peer::DaprGrpc => api(Protocol::DaprGrpc),
            Peer::DaprHttp => api(Protocol::DaprHttp),
            Peer::Hold => api(Protocol::HttpHold),
            Peer::RedisDoor => api(Protocol::Redis),
        })
    }

    fn describe(&self, workload: CompareWorkload, unary: bool) -> SystemDescription {
        match self {
            Self::Leasehold(leasehold) => leasehold.describe(unary),
            Self::NoopGrpc(_) => noop_grpc::NoopGrpc::describe(),
            Self::Etcd(etcd) => etcd.describe(workload),
            Self::Redis(redis) => redis.describe(workload),
            Self::Zookeeper(zookeeper) => zookeeper.describe(),
            Self::LeaseholdApi(api) => api.describe(),
            Self::Disk(_) => disk::DiskBaseline::describe(),
        }
    }

    async fn measure(&mut self, job: &Job, stop: &StopFlag) -> Result<Stats, Failure> {
        match self {
            Self::Leasehold(leasehold) => Box::pin(leasehold.measure(job, stop)).await,
            Self::Etcd(etcd) => Box::pin(etcd.measure(job, stop)).await,
            Self::Redis(redis) => Box::pin(redis.measure(job, stop)).await,
            Self::Zookeeper(zookeeper) => Box::pin(zookeeper.measure(job, stop)).await,
            Self::NoopGrpc(grpc) => Box::pin(grpc.measure(job, stop)).await,
            Self::LeaseholdApi(api) => Box::pin(api.measure(job, stop)).await,
            Self::Disk(disk) => disk.measure(job, stop).await,
        }
    }

    async fn stop(&mut self) {
        match self {
            Self::Leasehold(leasehold) => leasehold.stop(),
            Self::Etcd(etcd) => etcd.processes.kill_all().await,
            Self::Redis(redis) => redis.processes.kill_all().await,
            Self::Zookeeper(zookeeper) => zookeeper.processes.kill_all().await,
            Self::NoopGrpc(grpc) => grpc.processes.kill_all().await,
            // These have no processes of their own.
            Self::LeaseholdApi(_) | Self::Disk(_) => {}
        }
    }
}

/// A system and its measurements.
struct MeasuredSystem {
    system: System,
    description: SystemDescription,
    /// Mean trial throughput for each connection count.
    trial_throughputs: Vec<(usize, f64)>,
    connections: usize,
    round_stats: Vec<Stats>,
}

impl MeasuredSystem {
    fn new(system: System, args: &CompareArgs) -> Self {
        let description = system.describe(args.workload, args.unary);
        print_notice(&format!("leasehold: {} {} is running", description.name, description.version));
        Self { system, description, trial_throughputs: Vec::new(), connections: 1, round_stats: Vec::new() }
    }
}

impl Peer {
    /// Returns whether this peer is another API of the same Leasehold cluster.
    fn is_leasehold_api(self) -> bool {
        matches!(self, Self::DaprGrpc | Self::DaprHttp | Self::Hold | Self::RedisDoor)
    }

    fn validate(self, workload: CompareWorkload, unary: bool) -> Result<(), Failure> {
        let is_uncontended = workload == CompareWorkload::Uncontended;
        match self {
            _ if (self.is_leasehold_api() || self == Self::Disk) && !is_uncontended => Err(Failure::usage(
                "--peers: dapr-grpc, dapr-http, hold, leasehold-redis and disk require --workload uncontended",
            )),
            Self::Grpc if !is_uncontended || !unary => {
                Err(Failure::usage("--peers: grpc has no locks, so it requires --workload uncontended and --unary"))
            }
            Self::DaprGrpc | Self::DaprHttp | Self::Hold | Self::RedisDoor => Ok(()),
            Self::Disk | Self::Grpc | Self::LeaseholdTls => Ok(()),
            Self::Etcd => etcd::find_binary().map(drop),
            Self::Redis => redis::find_binary().map(drop),
            Self::Zookeeper if workload == CompareWorkload::Contended => Err(Failure::usage(
                "--peers: zookeeper has no built-in blocking lock; for --workload contended, use etcd or redis",
            )),
            Self::Zookeeper => zookeeper::find_binary().map(drop),
        }
    }
}

pub(super) async fn run(mut args: CompareArgs) -> Result<Exit, Failure> {
    let mut seen = HashSet::new();
    args.peers.retain(|peer| seen.insert(*peer));
    args.connections.sort_unstable();
    args.connections.dedup();
    options::validate_clients_per_connection(args.concurrency, args.connections[0])?;
    args.connections.retain(|connections| *connections <= args.concurrency);
    if args.connections.is_empty() {
        return Err(Failure::usage(format!("--connections: every value exceeds --concurrency ({})", args.concurrency)));
    }
    args.peers.iter().try_for_each(|peer| peer.validate(args.workload, args.unary))?;
    leasehold_command_io::user_file::check("--svg", args.svg.as_deref())?;
    let parent = args.dir.clone().unwrap_or_else(std::env::temp_dir);
    let dir = tempfile::Builder::new()
        .prefix("leasehold-compare-")
        .tempdir_in(&parent)
        .map_err(|error| Failure::usage(format!("--dir: {}: {error}", parent.display())))?;
    let stop = StopFlag::default();
    let mut systems = Vec::new();
    let result = super::run_until_signaled(&stop, async {
        let with_all_apis = args.peers.iter().any(|peer| peer.is_leasehold_api());
        let leasehold = leasehold::Leasehold::start(dir.path(), with_all_apis).await?;
        let nodes = leasehold.addresses();
        systems.push(MeasuredSystem::new(System::Leasehold(leasehold), &args));
        for peer in &args.peers {
            if stop.is_set() {
                return Ok(Exit::Ok);
            }
            systems.push(MeasuredSystem::new(System::start(*peer, dir.path(), &nodes).await?, &args));
        }
        measure_systems(&args, &mut systems, &stop).await?;
        if !stop.is_set() {
            report::print_report(&args, &systems)?;
        }
        Ok(Exit::Ok)
    })
    .await;
    for measured in &mut systems {
        measured.system.stop().await;
    }
    result
}

/// Finds the best connection count for each system, then runs the rounds.
async fn measure_systems(args: &CompareArgs, systems: &mut [MeasuredSystem], stop: &StopFlag) -> Result<(), Failure> {
    for pass in 0..TRIAL_REPEATS {
        for measured in &mut *systems {
            for (position, connections) in args.connections.iter().enumerate() {
                if stop.is_set() {
                    return Ok(());
                }
                let job = args.job(*connections, TRIAL_WARM_UP, TRIAL_DURATION.min(args.seconds));
                // A timeout or an election must not end the comparison. A lasting failure recurs in the first round.
                let trial = measured.system.measure(&job, stop).await;
                let rate = match trial {
                    Err(Failure { exit: Exit::Unavailable, message, .. }) => {
                        print_notice(&format!("leasehold: {}: a trial failed: {message}", measured.description.name));
                        0.0
                    }
                    trial => trial?.throughput(),
                };
                if pass == 0 {
                    measured.trial_throughputs.push((*connections, 0.0));
                }
                measured.trial_throughputs[position].1 += rate / f64::from(TRIAL_REPEATS);
            }
        }
    }
    for measured in &mut *systems {
        let best = measured.trial_throughputs.iter().max_by(|one, other| one.1.total_cmp(&other.1));
        measured.connections = best.map_or(1, |(connections, _)| *connections);
        let name = measured.description.name;
        print_notice(&format!("leasehold: {name}: fastest with {} connections", measured.connections));
    }
    let clock = Clock::system();
    let start = clock.now();
    for round in 0..args.rounds {
        for position in 0..systems.len() {
            if stop.is_set() {
                return Ok(());
            }
            let index = (round + position) % systems.len();
            let measured = &mut systems[index];
            let job = args.job(measured.connections, args.warm_up, args.seconds);
            let stats = measured.system.measure(&job, stop).await?;
            measured.round_stats.push(stats);
        }
        let rates = systems.iter().map(|measured| {
            let rate = measured.round_stats.last().map_or(0.0, Stats::throughput);
            format!("{} {rate:.0}", measured.description.name)
        });
        let rates = rates.collect::<Vec<_>>().join(", ");
        let elapsed_s = clock.now().since(start).as_secs_f64();
        print_notice(&format!("leasehold: round {} of {}, {elapsed_s:.0} s: {rates} /s", round + 1, args.rounds));
    }
    Ok(())
}
