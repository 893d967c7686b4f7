//! Moves 10,000 locks in each direction, and kills the command or a node partway.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use leasehold_client::{Client, ClientOptions};
use leasehold_system_tests::acquire_cluster_permit;
use leasehold_testkit::cluster::{Cluster, ClusterOptions, Proxy, eventually, leasehold_binary};
use leasehold_testkit::third_party::{Program, RedisServer, RespConnection, tools};

use crate::contention::WORKLOAD_TIMEOUT;
use crate::redis_clients::options_with_redis;

const LOCKS: usize = 10_000;
/// The added latency to a node or to Redis, which leaves time to interrupt a command between its round trips.
const ROUND_TRIP: Duration = Duration::from_millis(400);
const TTL_MS_MIN: u64 = 3_000_000;
/// Odd locks are strings, and even ones are hashes with a hold count of 2. `ARGV` is the key prefix and the count.
const CREATE_LOCKS: &str = "for n = 1, ARGV[2] do local key = ARGV[1] .. n
    if n % 2 == 1 then redis.call('set', key, 'owner' .. n) else redis.call('hset', key, 'owner' .. n, 2) end
    redis.call('pexpire', key, 3600000) end";
const COUNT_INTACT_LOCKS: &str = "local intact = 0 for n = 1, ARGV[2] do local key = ARGV[1] .. n
    if redis.call('pttl', key) > tonumber(ARGV[3]) and (n % 2 == 1 and redis.call('get', key) == 'owner' .. n
        or n % 2 == 0 and redis.call('hget', key, 'owner' .. n) == '2') then intact = intact + 1 end
    end return intact";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Victim {
    Command,
    Leader,
}

struct Servers {
    cluster: Cluster,
    client: Client,
    redis: RedisServer,
    /// Every command reaches Redis through this proxy, because a move must name the address that it was prepared for.
    distant_redis: Proxy,
    connection: RespConnection,
}

impl Servers {
    /// Returns the number of locks with the right owner, hold count and TTL on `side`.
    async fn count_intact(&mut self, side: &str, prefix: &str) -> Result<usize> {
        if side == "redis" {
            let args = ["EVAL", COUNT_INTACT_LOCKS, "0", prefix, &LOCKS.to_string(), &TTL_MS_MIN.to_string()];
            return Ok(String::from_utf8(self.connection.call(&args).await?)?
                .trim_matches([':', '\r', '\n'])
                .parse()?);
        }
        let locks = self.client.list(prefix).await?;
        let is_intact = |name: &str, holder: &leasehold_client::Holder| {
            let number = &name[prefix.len()..];
            let value = if number.ends_with(['1', '3', '5', '7', '9']) { "" } else { "hold-count=2" };
            holder.owner == format!("owner{number}") && holder.value == value.as_bytes() && holder.left_ms > TTL_MS_MIN
        };
        Ok(locks.iter().filter(|lock| lock.holders.iter().any(|holder| is_intact(&lock.name, holder))).count())
    }

    fn start(&self, verb: &str, side: &str, prefix: &str, [redis, node]: &[String; 2]) -> Result<Program> {
        let mut command = Command::new(leasehold_binary()?);
        command.args(["redis", verb, "--to", side, &format!("{prefix}*"), "--no-counters", "--cut-manually"]);
        // The cluster still has the locks of the earlier rounds.
        command.args(["--allow-unmatched", "--allow-long-pause"]);
        command.args(["--redis", redis, "--cluster", node, "--endpoints", &self.cluster.endpoints().join(",")]);
        Program::start(side, command)
    }

    async fn addresses(&self) -> Result<(u64, [String; 2])> {
        let leader = self.cluster.wait_for_leader().await?;
        Ok((leader, [self.distant_redis.address(), self.cluster.node(leader).redis_address()]))
    }

    async fn interrupt_copy(&mut self, side: &str, prefix: &str, victim: Victim) -> Result<()> {
        let (leader, mut addresses) = self.addresses().await?;
        let distant_node = Proxy::start_with_latency(addresses[1].clone(), ROUND_TRIP).await?;
        if side == "cluster" {
            addresses[1] = distant_node.address();
        }
        let copy = self.start("move", side, prefix, &addresses)?;
        let has_first_lock = || async {
            let key = format!("{prefix}1");
            if side == "cluster" {
                // The Redis port may be closed.
                return (!self.client.get(&key).await.ok()?.holders.is_empty()).then_some(());
            }
            let mut redis = RespConnection::connect(&self.redis.address()).await.ok()?;
            (redis.call(&["EXISTS", &key]).await.ok()? == b":1\r\n").then_some(())
        };
        eventually(WORKLOAD_TIMEOUT, "the copy starts", has_first_lock).await.with_context(|| copy.diagnostics())?;
        if victim == Victim::Command {
            drop(copy);
        } else {
            self.cluster.node_mut(leader).kill()?;
            // A move to Redis writes locks only there, and reads from any node.
            let result = copy.finish(WORKLOAD_TIMEOUT).await;
            ensure!(side == "redis" || result.is_err(), "the move survived the loss of its node");
        }
        let copied = self.count_intact(side, prefix).await?;
        eprintln!("{side}, {victim:?} killed: {copied} locks at the target");
        ensure!(copied < LOCKS || (side, victim) == ("redis", Victim::Leader), "the copy was not interrupted");
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: tests/run evidence libraries"]
async fn second_run_completes_an_interrupted_copy() -> Result<()> {
    let Some(redis) = tools::find_redis_server()? else { return Ok(()) };
    let _permit = acquire_cluster_permit().await;
    // On a busy machine, the 512 concurrent scripts of a copy delay the heartbeats of a debug build for over a second.
    let tuning = vec!["election-min = \"5s\"".to_owned(), "election-max = \"6s\"".to_owned()];
    let options = ClusterOptions { tuning, ..options_with_redis() };
    let (cluster, redis) = (Cluster::start(options).await?, RedisServer::start(&redis).await?);
    let client = Client::connect(ClientOptions::new(cluster.endpoints())).await?;
    let connection = RespConnection::connect(&redis.address()).await?;
    let distant_redis = Proxy::start_with_latency(redis.address(), ROUND_TRIP).await?;
    let mut servers = Servers { cluster, client, redis, distant_redis, connection };
    for (prefix, victim) in [("a:", None), ("b:", Some(Victim::Command)), ("c:", Some(Victim::Leader))] {
        servers.connection.call(&["EVAL", CREATE_LOCKS, "0", prefix, &LOCKS.to_string()]).await?;
        let (_, addresses) = servers.addresses().await?;
        servers.start("prepare", "cluster", prefix, &addresses)?.finish(WORKLOAD_TIMEOUT).await?;
        for side in ["cluster", "redis"] {
            if let Some(victim) = victim {
                servers.interrupt_copy(side, prefix, victim).await?;
            }
            let (_, addresses) = servers.addresses().await?;
            let printed = servers.start("move", side, prefix, &addresses)?.finish(WORKLOAD_TIMEOUT).await?;
            eprintln!("{}", printed.join("; "));
            for checked in ["cluster", "redis"] {
                let intact = servers.count_intact(checked, prefix).await?;
                ensure!(intact == LOCKS, "after the move to {side}, {checked} has {intact} intact locks");
            }
            servers.connection.call(&["FLUSHALL"]).await?;
            for id in servers.cluster.ids() {
                if servers.cluster.node(id).pid().is_none() {
                    servers.cluster.node_mut(id).start()?;
                    servers.cluster.wait_until_caught_up().await?;
                }
            }
        }
    }
    Ok(())
}
