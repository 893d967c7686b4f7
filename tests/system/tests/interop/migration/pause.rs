//! Measures the pause of a large move, as a client behind the proxy sees it. docs/reference/redis.md has the figures.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Result, ensure};
use leasehold_system_tests::acquire_cluster_permit;
use leasehold_testkit::clock::Moment;
use leasehold_testkit::cluster::Proxy;
use leasehold_testkit::third_party::RespConnection;
use tokio::process::Command;

use super::page::{PASSWORD, Page, USER};
use crate::contention::WORKLOAD_TIMEOUT;

/// Between the command and Redis.
const ROUND_TRIP: Duration = Duration::from_millis(10);
const FILL: &str = "redis EVAL \"for n = 1, 1000000 do redis.call('set', 'cache:' .. n, n) end
    for n = 1, 10000 do redis.call('set', 'lock:' .. n, 'owner' .. n, 'ex', 3600) end\" 0";
const MOVES: usize = 6;

/// Renews a lock until `is_done` is set and a renewal has followed. Returns the longest time between two renewals.
async fn longest_gap(proxy: &str, is_done: &AtomicBool) -> Result<Duration> {
    let (mut last, mut longest) = (Moment::now(), Duration::ZERO);
    while last.elapsed() < WORKLOAD_TIMEOUT {
        let Ok(mut connection) = RespConnection::connect(proxy).await else { continue };
        let mut command = &["AUTH", USER, PASSWORD][..];
        loop {
            let was_done = is_done.load(Ordering::Relaxed);
            if !connection.call(command).await.is_ok_and(|reply| reply == b"+OK\r\n") {
                break;
            }
            if command[0] == "SET" {
                (longest, last) = (longest.max(last.elapsed()), Moment::now());
                if was_done {
                    return Ok(longest);
                }
            }
            command = &["SET", "lock:1", "owner1", "XX", "EX", "3600"];
            tokio::time::sleep(ROUND_TRIP).await;
        }
        tokio::time::sleep(ROUND_TRIP).await;
    }
    anyhow::bail!("the lock cannot be renewed")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: tests/run evidence libraries"]
async fn locks_beside_a_large_cache_move_from_a_distance() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let Some(mut page) = Page::set_up().await? else { return Ok(()) };
    page.shell(&format!("redis CONFIG SET appendonly no; {FILL}"))?;
    let distant = Proxy::start_with_latency(page.redis.address(), ROUND_TRIP).await?;
    page.prelude = page.prelude.replace("--redis redis://10.0.0.9:6379", &format!("--redis {}", distant.address()));
    page.restart_proxy()?;
    let run = async |arguments: &str| {
        let output = Command::from(page.command(&format!("{}\nlocks {arguments}", page.prelude))?).output().await?;
        anyhow::Ok(String::from_utf8(output.stdout)? + &String::from_utf8(output.stderr)?)
    };
    let prepared = run("prepare --to cluster --allow-long-pause").await?;
    ensure!(prepared.starts_with("would copy 10000 locks"), "{prepared}");
    for side in ["cluster", "redis"].into_iter().cycle().take(MOVES) {
        let (predicted, is_done) = (run(&format!("move --to {side} --dry-run")).await?, AtomicBool::new(false));
        let moving = async {
            let moved = run(&format!("move --to {side} --allow-long-pause")).await;
            is_done.store(true, Ordering::Relaxed);
            moved
        };
        let (moved, pause) = tokio::try_join!(moving, longest_gap(&page.proxy_address, &is_done))?;
        ensure!(moved.starts_with("copied 10000 locks"), "{moved}");
        let summary =
            |text: &str| text.lines().find(|line| line.contains(" in ") || line.contains("pause")).map(str::to_owned);
        eprintln!("pause {pause:.2?}; {:?}; {:?}", summary(&predicted), summary(&moved));
    }
    Ok(())
}
