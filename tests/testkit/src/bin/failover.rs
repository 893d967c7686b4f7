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
use leasehold_testkit::chaos::etcd::Etcd;
use leasehold_testkit::chaos::locker::{EtcdLocker, LeaseholdLocker, Locker};
use leasehold_testkit::chaos::target::{Leasehold, Timing};
use leasehold_testkit::cluster::leasehold_binary;
use leasehold_testkit::failover::gaps::{self, Fault};
use leasehold_testkit::failover::{Cluster, calm};
use serde_json::{Map, Value};

/// As close to ours as etcd allows: its election time-out is at least five heartbeats.
const ETCD_LIKE_OURS: Timing = Timing { heartbeat_ms: 50, election_ms: (250, 250) };

/// Measures what the end of a leader costs, in gaps of service; text to stderr, JSON to stdout.
#[derive(Debug, Clone, Parser)]
#[command(name = "failover")]
struct Plan {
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
    #[arg(long, value_name = "HEARTBEAT,MIN,MAX", value_parser = timing)]
    timing: Option<Timing>,
    /// The same with etcd: default timing, and with a heartbeat and an election time-out like ours.
    #[arg(long)]
    etcd: bool,
    /// Encrypts all connections of Leasehold by the secret in this file, which `leasehold secret` prints.
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// Only one of them.
    #[arg(long)]
    only: Option<Only>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Only {
    Leasehold,
    Etcd,
}

fn timing(text: &str) -> Result<Timing> {
    let times = text.split(',').map(str::parse).collect::<Result<Vec<u64>, _>>()?;
    let [heartbeat_ms, least, longest] = times[..] else { bail!("three times are needed") };
    Ok(Timing { heartbeat_ms, election_ms: (least, longest) })
}

#[tokio::main]
async fn main() -> Result<()> {
    let plan = Plan::parse();
    let mut report = Map::new();
    if plan.only != Some(Only::Etcd) {
        let mut leasehold = Leasehold::new(leasehold_binary()?);
        if let Some(file) = &plan.secret_file {
            leasehold = leasehold.encrypted(file)?;
        }
        run::<LeaseholdLocker>(Cluster::start(Arc::new(leasehold), plan.timing).await?, &plan, &mut report).await?;
    }
    if plan.only == Some(Only::Etcd) || plan.etcd && plan.only.is_none() {
        match Etcd::new() {
            Err(missing) => eprintln!("SKIPPED: the comparison with etcd: {missing}"),
            Ok(etcd) => {
                let etcd = Arc::new(etcd);
                for timing in [None, Some(ETCD_LIKE_OURS)] {
                    run::<EtcdLocker>(Cluster::start(etcd.clone(), timing).await?, &plan, &mut report).await?;
                }
            }
        }
    }
    println!("{}", Value::Object(report));
    Ok(())
}

async fn run<L: Locker>(mut cluster: Cluster, plan: &Plan, report: &mut Map<String, Value>) -> Result<()> {
    let name = cluster.name();
    eprintln!("{name}");
    let mut found = Map::new();
    if plan.calm > 0 {
        let burners = plan.burners.unwrap_or(std::thread::available_parallelism()?.get());
        let calm = calm::watch::<L>(&cluster, Duration::from_secs(plan.calm), plan.clients, burners).await?;
        eprint!("{}", calm.text());
        found.insert("calm".into(), calm.json());
    }
    let faults = [
        ("kill -9", Fault::Kill, plan.kills),
        ("SIGSTOP", Fault::Freeze, plan.freezes),
        ("restart", Fault::Restart, plan.restarts),
    ];
    for (what, fault, ends) in faults {
        if ends > 0 {
            let gaps = gaps::measure::<L>(&mut cluster, fault, ends, plan.clients).await?;
            eprint!("  {what} of the leader:\n{}", gaps.text());
            found.insert(what.into(), gaps.json());
        }
    }
    report.insert(name, Value::Object(found));
    Ok(())
}
