//! Measures how long a three-node cluster of real processes takes to heal when a node has lost its disk, beside etcd in
//! the same run.
//!
//! `cargo run --release -p leasehold-testkit --bin heal -- --help`: text to stderr, JSON to stdout.

#![expect(clippy::print_stdout, clippy::print_stderr, reason = "a program that prints what it measured")]

use std::sync::Arc;

use anyhow::Result;
use clap::builder::RangedU64ValueParser;
use clap::{Parser, ValueEnum};
use leasehold_testkit::chaos::etcd::Etcd;
use leasehold_testkit::chaos::locker::{EtcdLocker, LeaseholdLocker, Locker};
use leasehold_testkit::chaos::target::{Leasehold, Target};
use leasehold_testkit::cluster::leasehold_binary;
use leasehold_testkit::failover::Cluster;
use leasehold_testkit::heal;
use serde_json::{Map, Value};

/// Measures how long a lost disk takes to heal; text to stderr, JSON to stdout.
#[derive(Debug, Clone, Parser)]
#[command(name = "heal")]
struct Plan {
    /// Locks that are held meanwhile.
    #[arg(long, value_name = "N", default_value_t = 300_000)]
    locks: usize,
    /// Clients that take, renew and release other locks.
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = RangedU64ValueParser::<usize>::new().range(1..))]
    clients: usize,
    /// Only one of them.
    #[arg(long)]
    only: Option<Only>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Only {
    Leasehold,
    Etcd,
}

#[tokio::main]
async fn main() -> Result<()> {
    let plan = Plan::parse();
    let mut report = Map::new();
    if plan.only != Some(Only::Etcd) {
        run::<LeaseholdLocker>(Arc::new(Leasehold::new(leasehold_binary()?)), &plan, &mut report).await?;
    }
    if plan.only != Some(Only::Leasehold) {
        match Etcd::new() {
            Err(missing) => eprintln!("SKIPPED: the comparison with etcd: {missing}"),
            Ok(etcd) => run::<EtcdLocker>(Arc::new(etcd), &plan, &mut report).await?,
        }
    }
    println!("{}", Value::Object(report));
    Ok(())
}

async fn run<L: Locker>(target: Arc<dyn Target>, plan: &Plan, report: &mut Map<String, Value>) -> Result<()> {
    let name = target.title();
    let mut cluster = Cluster::start(target, None).await?;
    let healed = heal::measure::<L>(&mut cluster, plan.locks, plan.clients).await?;
    eprintln!("{name}: {}", healed.text());
    report.insert(name, healed.json());
    Ok(())
}
