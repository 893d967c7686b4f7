//! Checks that random commands and scripts get byte-identical replies from a real redis-server and from Leasehold
//! nodes, except for TTL values and the known differences in `differential/known_differences.rs`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use leasehold_system_tests::{acquire_cluster_permit, test_seed};
use leasehold_testkit::clock::Moment;
use leasehold_testkit::cluster::{CLUSTER_TIMEOUT, Cluster, ClusterOptions, eventually};
use leasehold_testkit::third_party::{RedisServer, RespConnection, encode_resp_command, tools};

use crate::differential::generate::{Command, CommandGenerator, Step};
use crate::differential::known_differences::KnownDifference;
use crate::differential::scripts::SCRIPTS;

/// Allowed difference between TTL values, in addition to the time that the sequence has taken so far. That time bounds
/// the delay between the two servers' executions of a command.
const TTL_TOLERANCE_MS: i64 = 10_000;
const STEPS_PER_SEED: usize = 350;
const SEED_COUNT: u64 = 12;
const CONNECTION_COUNT: usize = 3;
/// This is below `ttl-min`, so a node rounds it up.
const SHORT_TTL_MS: &str = "50";
/// Number of recent commands included in a failure message.
const RECENT_COMMANDS_MAX: usize = 12;

/// Connections to the two servers being compared.
struct ServerPair {
    redis: Vec<RespConnection>,
    leasehold: Vec<RespConnection>,
    started_at: Moment,
    recent_commands: VecDeque<String>,
    /// Keys that may have no TTL in Redis.
    keys_without_ttl: BTreeSet<String>,
    replies_compared: u64,
    differences: BTreeMap<KnownDifference, u64>,
}

impl ServerPair {
    /// Opens one pair of connections per element of `nodes`. Every second pair uses RESP3.
    async fn connect(redis: &str, nodes: &[String]) -> Result<Self> {
        let mut servers = Self {
            redis: Vec::new(),
            leasehold: Vec::new(),
            started_at: Moment::now(),
            recent_commands: VecDeque::new(),
            keys_without_ttl: BTreeSet::new(),
            replies_compared: 0,
            differences: BTreeMap::new(),
        };
        for (number, node) in nodes.iter().enumerate() {
            for (address, connections) in [(redis, &mut servers.redis), (node, &mut servers.leasehold)] {
                let mut connection = RespConnection::connect(address).await?;
                if number % 2 == 1 {
                    let hello = connection.call(&["HELLO", "3"]).await?;
                    ensure!(hello.starts_with(b"%"), "HELLO 3 should return a map");
                }
                connections.push(connection);
            }
        }
        Ok(servers)
    }

    async fn run_step(&mut self, step: &Step) -> Result<()> {
        match step {
            Step::Send { connection, commands } => {
                let bytes: Vec<u8> = commands.iter().flat_map(|command| encode_resp_command(&command.args)).collect();
                self.redis[*connection].send(&bytes).await?;
                self.leasehold[*connection].send(&bytes).await?;
                let mut diverged_keys = Vec::new();
                for command in commands {
                    let redis = self.redis[*connection].read_reply().await?;
                    let node =
                        self.leasehold[*connection].read_reply().await.with_context(|| format_command(command))?;
                    self.recent_commands.push_back(format!("[{connection}] {}", format_command(command)));
                    if self.recent_commands.len() > RECENT_COMMANDS_MAX {
                        self.recent_commands.pop_front();
                    }
                    // After a difference, the states may have diverged, so the rest of the pipeline is not compared.
                    if diverged_keys.is_empty() && self.compare_replies(command, &redis, &node)? {
                        diverged_keys.extend(commands.iter().flat_map(|command| command.keys.clone()));
                    }
                }
                self.delete_keys(&diverged_keys).await
            }
            Step::Expire { connection, key } => {
                let args = ["SET", key, "w1", "NX", "PX", SHORT_TTL_MS];
                let redis = self.redis[*connection].call(&args).await?;
                let node = self.leasehold[*connection].call(&args).await?;
                ensure!(redis == b"+OK\r\n" && node == redis, "{args:?} returned {}", format_reply(&node));
                for server in [&mut self.redis[*connection], &mut self.leasehold[*connection]] {
                    let server = tokio::sync::Mutex::new(server);
                    let is_expired = || async {
                        let exists = server.lock().await.call(&["EXISTS", key]).await.ok()?;
                        (exists == b":0\r\n").then_some(())
                    };
                    eventually(CLUSTER_TIMEOUT, "a short lock runs out", is_expired).await?;
                }
                self.replies_compared += 1;
                Ok(())
            }
        }
    }

    /// Compares two replies and fails on an unknown difference. Returns whether the servers' states may have diverged.
    fn compare_replies(&mut self, command: &Command, redis: &[u8], node: &[u8]) -> Result<bool> {
        self.replies_compared += 1;
        let tolerance_ms = TTL_TOLERANCE_MS + i64::try_from(self.started_at.elapsed().as_millis())?;
        if redis == node || (command.returns_ttl && ttls_are_close(redis, node, tolerance_ms / command.ttl_unit_ms)) {
            self.track_keys_without_ttl(command, redis);
            return Ok(false);
        }
        let without_ttl = command.keys.iter().any(|key| self.keys_without_ttl.contains(key));
        let difference = KnownDifference::classify(command, redis, node, without_ttl).with_context(|| {
            let last: Vec<&str> = self.recent_commands.iter().map(String::as_str).collect();
            let last = last.join("\n  ");
            format!(
                "Redis replied {}, but the node {}, to the last of\n  {last}",
                format_reply(redis),
                format_reply(node)
            )
        })?;
        *self.differences.entry(difference).or_default() += 1;
        Ok(difference != KnownDifference::TokenValue)
    }

    /// Tracks which keys may have no TTL. Scripts are not inspected, so a key stays in the set even if a script sets
    /// its TTL.
    fn track_keys_without_ttl(&mut self, command: &Command, reply: &[u8]) {
        let succeeded = reply == b":1\r\n" || reply == b"+OK\r\n";
        match command.args[0].to_ascii_lowercase().as_slice() {
            b"setnx" | b"msetnx" if succeeded => self.keys_without_ttl.extend(command.keys.iter().cloned()),
            b"persist" if succeeded => self.keys_without_ttl.extend(command.keys.iter().cloned()),
            b"set" | b"setex" | b"psetex" | b"expire" | b"pexpire" | b"del" | b"unlink"
                if succeeded && command.keys.len() == 1 =>
            {
                self.keys_without_ttl.remove(&command.keys[0]);
            }
            _ => {}
        }
    }

    /// Deletes `keys` on both servers.
    async fn delete_keys(&mut self, keys: &[String]) -> Result<()> {
        for key in keys {
            self.keys_without_ttl.remove(key);
            for server in [&mut self.redis[0], &mut self.leasehold[0]] {
                server.call(&["DEL", key]).await?;
                let exists = server.call(&["EXISTS", key]).await?;
                ensure!(exists == b":0\r\n", "{key} exists after DEL: {}", format_reply(&exists));
            }
        }
        Ok(())
    }
}

fn format_reply(reply: &[u8]) -> String {
    format!("{:?}", String::from_utf8_lossy(reply))
}

fn format_command(command: &Command) -> String {
    command.args.iter().map(|arg| format_reply(arg)).collect::<Vec<_>>().join(" ")
}

/// Returns whether both replies are positive TTLs within `tolerance` of each other.
fn ttls_are_close(redis: &[u8], node: &[u8], tolerance: i64) -> bool {
    let number = |reply: &[u8]| -> Option<i64> {
        std::str::from_utf8(reply).ok()?.strip_prefix(':')?.strip_suffix("\r\n")?.parse().ok()
    };
    matches!((number(redis), number(node)), (Some(redis), Some(node))
        if redis > 0 && node > 0 && (redis - node).abs() <= tolerance)
}

/// Returns options with permissive policies, because Redis has no such restrictions.
fn cluster_options(nodes: u64) -> ClusterOptions {
    let config = ["[redis]", "set-without-ttl = \"allow\"", "del-without-owner-check = \"allow\""];
    ClusterOptions { nodes, redis: true, config_lines: config.map(str::to_owned).to_vec(), ..ClusterOptions::default() }
}

/// The number of commands compared, and the count of each known difference.
#[derive(Debug, Default)]
struct ComparisonStats {
    replies_compared: u64,
    differences: BTreeMap<KnownDifference, u64>,
}

/// Runs one command sequence per seed, with one connection to each of `nodes`.
async fn compare_sequences(
    test: &str,
    redis: &str,
    nodes: &[String],
    seeds: impl Iterator<Item = u64>,
) -> Result<ComparisonStats> {
    let mut comparison = ComparisonStats::default();
    let shas = load_script_shas(redis).await?;
    for seed in seeds {
        let mut servers = ServerPair::connect(redis, nodes).await?;
        let mut generator = CommandGenerator::new(seed, nodes.len(), shas.clone());
        for number in 0..STEPS_PER_SEED {
            let step = generator.next_step();
            servers.run_step(&step).await.with_context(|| {
                format!("step {number}; repeat with: LEASEHOLD_SEED={seed} cargo test --workspace {test}")
            })?;
        }
        // Clean up, because the next sequence uses different keys.
        servers.delete_keys(&generator.all_keys()).await?;
        comparison.replies_compared += servers.replies_compared;
        for (difference, count) in servers.differences {
            *comparison.differences.entry(difference).or_default() += count;
        }
    }
    Ok(comparison)
}

/// Loads each script into Redis and returns the SHA-1 digests.
async fn load_script_shas(redis: &str) -> Result<Vec<String>> {
    let mut connection = RespConnection::connect(redis).await?;
    let mut shas = Vec::new();
    for script in SCRIPTS {
        let sha = connection.call(&["SCRIPT", "LOAD", script.body]).await?;
        let sha = String::from_utf8(sha)?.lines().nth(1).context("SCRIPT LOAD returned no SHA")?.to_owned();
        shas.push(sha);
    }
    Ok(shas)
}

async fn compare_with_nodes(test: &str, nodes: u64, seeds: impl Iterator<Item = u64>) -> Result<()> {
    let Some(server) = tools::find_redis_server()? else { return Ok(()) };
    let _permit = acquire_cluster_permit().await;
    let redis = RedisServer::start(&server).await?;
    let cluster = Cluster::start(cluster_options(nodes)).await?;
    let ids = cluster.ids();
    let node = |number: usize| cluster.node(ids[number % ids.len()]).redis_address();
    let addresses: Vec<String> = (0..CONNECTION_COUNT).map(node).collect();
    let ComparisonStats { replies_compared, differences } =
        compare_sequences(test, &redis.address(), &addresses, seeds).await?;
    eprintln!("{replies_compared} commands compared; meant to differ: {differences:?}");
    let differing: u64 = differences.values().sum();
    ensure!(
        differing * 10 < replies_compared,
        "too many intended differences: {differing} of {replies_compared} replies"
    );
    Ok(())
}

/// Validates the premise of the comparison: two Redis servers return the same replies, regardless of machine load.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: tests/run evidence libraries"]
async fn two_redis_servers_return_identical_replies() -> Result<()> {
    let Some(server) = tools::find_redis_server()? else { return Ok(()) };
    let random_seed = test_seed("two_redis_servers_return_identical_replies");
    let one = RedisServer::start(&server).await?;
    let two = RedisServer::start(&server).await?;
    let addresses = vec![two.address(); CONNECTION_COUNT];
    let seeds = (1..=SEED_COUNT).chain([random_seed]);
    let comparison =
        compare_sequences("two_redis_servers_return_identical_replies", &one.address(), &addresses, seeds).await?;
    ensure!(comparison.replies_compared > 2_000 && comparison.differences.is_empty(), "{comparison:?}");
    Ok(())
}

/// Every commit runs the same sequences. The slow tests add a random one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_node_replies_match_redis() -> Result<()> {
    compare_with_nodes("single_node_replies_match_redis", 1, 1..=SEED_COUNT).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: tests/run evidence libraries"]
async fn three_node_cluster_replies_match_redis() -> Result<()> {
    let random_seed = test_seed("three_node_cluster_replies_match_redis");
    compare_with_nodes("three_node_cluster_replies_match_redis", 3, (101..=103).chain([random_seed])).await
}

/// Each input is sent on its own connection, which the client then half-closes.
const RAW_INPUTS: &[&str] = &[
    "PING\r\n",
    "  ping   hello  \r\n",
    "\r\n\r\nPING\r\n",
    "PING\n",
    "*1\r\n$4\r\nPING\r\n*2\r\n$4\r\nECHO\r\n$2\r\n\r\n\r\nPING\r\n",
    "ECHO \"a \\x41 \\n b\"\r\n",
    "ECHO 'a b'\r\n",
    "ECHO \"unbalanced\r\n",
    "*0\r\nPING\r\n",
    "*-1\r\nPING\r\n",
    "*x\r\n",
    "*1\r\n+PING\r\n",
    "QUIT\r\nPING\r\n",
    "PING\r\n*1\r\n$4\r\nPI",
    "GET\r\nPING\r\n",
    "",
];

/// Frames with invalid lengths. A node returns the same error as Redis, with the limit appended.
const INVALID_LENGTHS: &[&str] = &["*3000000000\r\n", "*1\r\n$2000000000\r\n", "*1\r\n$x\r\n", "*1\r\n$-5\r\n"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn valid_and_malformed_frames_are_handled_like_redis() -> Result<()> {
    let Some(server) = tools::find_redis_server()? else { return Ok(()) };
    let _permit = acquire_cluster_permit().await;
    let redis = RedisServer::start(&server).await?;
    let cluster = Cluster::start(cluster_options(1)).await?;
    for bytes in RAW_INPUTS {
        let expected = send_and_read_to_end(&redis.address(), bytes).await.context("of Redis")?;
        let response = send_and_read_to_end(&cluster.node(1).redis_address(), bytes)
            .await
            .with_context(|| format!("{bytes:?}"))?;
        ensure!(
            response == expected,
            "{bytes:?}: Redis returned {}, the node {}",
            format_reply(&expected),
            format_reply(&response)
        );
    }
    for bytes in INVALID_LENGTHS {
        let expected = send_and_read_to_end(&redis.address(), bytes).await.context("of Redis")?;
        let response = send_and_read_to_end(&cluster.node(1).redis_address(), bytes)
            .await
            .with_context(|| format!("{bytes:?}"))?;
        let extends_redis_error = response.starts_with(expected.trim_ascii_end()) && expected.starts_with(b"-ERR");
        ensure!(
            extends_redis_error,
            "{bytes:?}: Redis returned {}, the node {}",
            format_reply(&expected),
            format_reply(&response)
        );
    }
    Ok(())
}

/// Sends `bytes` and returns everything that the server writes until it closes the connection.
async fn send_and_read_to_end(address: &str, bytes: &str) -> Result<Vec<u8>> {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let mut stream = tokio::net::TcpStream::connect(address).await?;
    stream.write_all(bytes.as_bytes()).await?;
    // Fails if the server has already closed the connection.
    let _ = stream.shutdown().await;
    let mut response = Vec::new();
    let read = tokio::time::timeout(Duration::from_secs(20), stream.read_to_end(&mut response)).await;
    read.context("the connection stayed open")?.context("the connection was reset")?;
    Ok(response)
}
