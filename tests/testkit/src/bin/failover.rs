//! Measures what the end of a leader costs a three-node cluster of real processes on this machine, beside etcd in the
//! same run.
//!
//! `cargo run --release -p leasehold-testkit --bin failover -- --help`: text to stderr, JSON to stdout.

#![expect(clippy::print_stdout, clippy::print_stderr, reason = "a program that prints what it measured")]

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail};
use clap::builder::RangedU64ValueParser;
use clap::{Parser, ValueEnum};
use leasehold_testkit::chaos::etcd::EtcdTarget;
use leasehold_testkit::chaos::locker::{EtcdLocker, LeaseholdLocker, Locker};
use leasehold_testkit::chaos::target::{ElectionTiming, LeaseholdTarget};
use leasehold_testkit::cluster::leasehold_binary;
use leasehold_testkit::failover::gaps::{self, LeaderFault};
use leasehold_testkit::failover::{TargetCluster, spurious_elections};
use serde_json::{Map, Value};

/// As close to ours as etcd allows: its election time-out is at least five heartbeats.
const ETCD_COMPARABLE_TIMING: ElectionTiming = ElectionTiming { heartbeat_ms: 50, election_ms: (250, 250) };

/// Measures what the end of a leader costs, in gaps of service; text to stderr, JSON to stdout.
#[derive(Debug, Clone, Parser)]
#[command(name = "failover")]
struct FailoverArgs {
    /// How often the leader is ended by kill -9.
    #[arg(long, value_name = "N", default_value_t = 30)]
    kills: u64,
    /// How often the leader is stopped by SIGSTOP.
    #[arg(long, value_name = "N", default_value_t = 0)]
    freezes: u64,
    /// How often the leader is restarted: SIGTERM, and started again as soon as it has ended.
    #[arg(long, value_name = "N", default_value_t = 0)]
    restarts: u64,
    /// Counts elections without a fault for so many seconds.
    #[arg(long, value_name = "SECONDS", default_value_t = 0)]
    calm: u64,
    /// Threads that only burn time meanwhile (default: one a core).
    #[arg(long, value_name = "N")]
    burners: Option<usize>,
    /// Clients of the load.
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = RangedU64ValueParser::<usize>::new().range(1..))]
    clients: usize,
    /// Heartbeat and bounds of the election time-out in ms, instead of the defaults.
    #[arg(long, value_name = "HEARTBEAT,MIN,MAX", value_parser = parse_timing)]
    timing: Option<ElectionTiming>,
    /// The same with etcd: default timing, and with a heartbeat and an election time-out like ours.
    #[arg(long)]
    etcd: bool,
    /// Encrypts all connections of Leasehold by the secret in this file, which `leasehold secret` prints.
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// Only one of them.
    #[arg(long)]
    only: Option<FailoverTarget>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum FailoverTarget {
    Leasehold,
    Etcd,
}

fn parse_timing(text: &str) -> Result<ElectionTiming> {
    let times = text.split(',').map(str::parse).collect::<Result<Vec<u64>, _>>()?;
    let [heartbeat_ms, election_min, election_max] = times[..] else { bail!("three times are needed") };
    Ok(ElectionTiming { heartbeat_ms, election_ms: (election_min, election_max) })
}

#[tokio::main]
async fn main() -> Result<()> {
    let args = FailoverArgs::parse();
    let mut report = Map::new();
    if args.only != Some(FailoverTarget::Etcd) {
        let mut leasehold = LeaseholdTarget::new(leasehold_binary()?);
        if let Some(file) = &args.secret_file {
            leasehold = leasehold.with_encryption(file)?;
        }
        run::<LeaseholdLocker>(TargetCluster::start(Arc::new(leasehold), args.timing).await?, &args, &mut report)
            .await?;
    }
    if args.only == Some(FailoverTarget::Etcd) || args.etcd && args.only.is_none() {
        match EtcdTarget::new() {
            Err(error) => eprintln!("SKIPPED: the comparison with etcd: {error}"),
            Ok(etcd) => {
                let etcd = Arc::new(etcd);
                for timing in [None, Some(ETCD_COMPARABLE_TIMING)] {
                    run::<EtcdLocker>(TargetCluster::start(etcd.clone(), timing).await?, &args, &mut report).await?;
                }
            }
        }
    }
    println!("{}", Value::Object(report));
    Ok(())
}

async fn run<L: Locker>(
    mut cluster: TargetCluster,
    args: &FailoverArgs,
    report: &mut Map<String, Value>,
) -> Result<()> {
    let name = cluster.name();
    eprintln!("{name}");
    let mut results = Map::new();
    if args.calm > 0 {
        let burners = args.burners.unwrap_or(std::thread::available_parallelism()?.get());
        let calm =
            spurious_elections::measure::<L>(&cluster, Duration::from_secs(args.calm), args.clients, burners).await?;
        eprint!("{}", calm.to_text());
        results.insert("calm".into(), calm.to_json());
    }
    let faults = [
        ("kill -9", LeaderFault::Kill, args.kills),
        ("SIGSTOP", LeaderFault::Freeze, args.freezes),
        ("restart", LeaderFault::Restart, args.restarts),
    ];
    for (label, fault, rounds) in faults {
        if rounds > 0 {
            let gaps = gaps::measure::<L>(&mut cluster, fault, rounds, args.clients).await?;
            eprint!("  {label} of the leader:\n{}", gaps.to_text());
            results.insert(label.into(), gaps.to_json());
        }
    }
    report.insert(name, Value::Object(results));
    Ok(())
}
