//! Measures how long a three-node cluster of real processes takes to recover after a node loses its disk.
//!
//! See `cargo run --release -p leasehold-nemesis --bin heal -- --help`. Writes text to stderr and JSON to stdout.

use anyhow::Result;
use clap::Parser;
use clap::builder::RangedU64ValueParser;
use leasehold_nemesis::heal;
use leasehold_testkit::cluster::{Cluster, ClusterOptions};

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
}

#[tokio::main]
async fn main() -> Result<()> {
    let args = HealArgs::parse();
    let mut cluster = Cluster::start(ClusterOptions { tuning: Vec::new(), ..ClusterOptions::default() }).await?;
    let report = heal::measure_heal_time(&mut cluster, args.locks, args.clients).await?;
    eprintln!("{}", report.to_text());
    println!("{}", report.to_json());
    Ok(())
}
