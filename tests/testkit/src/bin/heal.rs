//! Measures how long a three-node cluster of real processes takes to recover after a node loses its disk, and compares
//! it with etcd in the same run.
//!
//! See `cargo run --release -p leasehold-testkit --bin heal -- --help`. Writes text to stderr and JSON to stdout.

#![expect(clippy::print_stdout, clippy::print_stderr, reason = "a program that prints what it measured")]

use std::sync::Arc;

use anyhow::Result;
use clap::builder::RangedU64ValueParser;
use clap::{Parser, ValueEnum};
use leasehold_testkit::chaos::etcd::EtcdTarget;
use leasehold_testkit::chaos::locker::{EtcdLocker, LeaseholdLocker, Locker};
use leasehold_testkit::chaos::target::{LeaseholdTarget, Target};
use leasehold_testkit::cluster::leasehold_binary;
use leasehold_testkit::failover::TargetCluster;
use leasehold_testkit::heal;
use serde_json::{Map, Value};

/// Measures the time to recover from a lost disk. Writes text to stderr and JSON to stdout.
#[derive(Debug, Clone, Parser)]
#[command(name = "heal")]
struct HealArgs {
    /// Number of locks held throughout the measurement.
    #[arg(long, value_name = "N", default_value_t = 300_000)]
    locks: usize,
    /// Number of clients that acquire, renew and release other locks.
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = RangedU64ValueParser::<usize>::new().range(1..))]
    clients: usize,
    /// Measure only this system.
    #[arg(long)]
    only: Option<HealTarget>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum HealTarget {
    Leasehold,
    Etcd,
}

#[tokio::main]
async fn main() -> Result<()> {
    let args = HealArgs::parse();
    let mut report = Map::new();
    if args.only != Some(HealTarget::Etcd) {
        run::<LeaseholdLocker>(Arc::new(LeaseholdTarget::new(leasehold_binary()?)), &args, &mut report).await?;
    }
    if args.only != Some(HealTarget::Leasehold) {
        match EtcdTarget::new() {
            Err(error) => eprintln!("SKIPPED: the comparison with etcd: {error}"),
            Ok(etcd) => run::<EtcdLocker>(Arc::new(etcd), &args, &mut report).await?,
        }
    }
    println!("{}", Value::Object(report));
    Ok(())
}

async fn run<L: Locker>(target: Arc<dyn Target>, args: &HealArgs, report: &mut Map<String, Value>) -> Result<()> {
    let name = target.display_name();
    let mut cluster = TargetCluster::start(target, None).await?;
    let result = heal::measure_heal_time::<L>(&mut cluster, args.locks, args.clients).await?;
    eprintln!("{name}: {}", result.to_text());
    report.insert(name, result.to_json());
    Ok(())
}
