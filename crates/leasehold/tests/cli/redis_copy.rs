//! Tests of what `leasehold redis move` copies, with a real Redis and `--cut-manually`. `redis_move` tests how it closes
//! and opens the two sides.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::json;

use crate::certificates::CertificateAuthority;
use crate::support::{
    BackgroundProcess, Cluster, RunOutput, assert_fails, eventually, free_address, report_skipped, run,
};

const REDISSON_UNLOCK: &str = "local done = redis.call('get', KEYS[2]) if done then return tonumber(done) end
    redis.call('hincrby', KEYS[1], ARGV[1], -1) redis.call('pexpire', KEYS[1], 600000)
    redis.call('set', KEYS[2], 0, 'px', 60000) return 0";

pub(crate) fn port(address: &str) -> &str {
    address.rsplit_once(':').unwrap().1
}

pub(crate) fn redis_cli(address: &str, words: &[&str]) -> String {
    run(Command::new("redis-cli").args(["-p", port(address)]).args(words)).stdout.trim().to_owned()
}

pub(crate) struct KilledOnDrop(pub(crate) BackgroundProcess);

impl Drop for KilledOnDrop {
    fn drop(&mut self) {
        // The process may have already exited.
        let _ = self.0.child.kill();
        let _ = self.0.child.wait();
    }
}

/// The first of `flags` can be a config file.
pub(crate) fn start_redis(address: &str, flags: &[&str], dir: &Path) -> KilledOnDrop {
    let mut server = Command::new("redis-server");
    server.args(flags).args(["--port", port(address), "--bind", "127.0.0.1", "--save", ""]);
    let mut redis = KilledOnDrop(BackgroundProcess::start(server.current_dir(dir)));
    redis.0.read_line_containing("Ready to accept connections");
    redis
}

/// A Redis and a node.
pub(crate) struct Pair {
    pub(crate) cluster: Cluster,
    pub(crate) redis_address: String,
    pub(crate) node_address: String,
    _redis: (KilledOnDrop, tempfile::TempDir),
}

impl Pair {
    fn start(redis_flags: &[&str]) -> Option<Self> {
        Self::start_with(redis_flags, &[])
    }

    pub(crate) fn start_with(redis_flags: &[&str], node_flags: &[&str]) -> Option<Self> {
        if Command::new("redis-server").arg("--version").output().is_err() {
            report_skipped("redis-server is not installed; no locks are copied");
            return None;
        }
        let node_address = free_address();
        let cluster = Cluster::start_with_flags(&[&["--redis-listen", &node_address], node_flags].concat());
        let (redis_address, redis_dir) = (free_address(), tempfile::tempdir().unwrap());
        let redis = start_redis(&redis_address, redis_flags, redis_dir.path());
        Some(Self { cluster, redis_address, node_address, _redis: (redis, redis_dir) })
    }

    pub(crate) fn redis(&self, command: &str) -> String {
        redis_cli(&self.redis_address, &command.split(' ').collect::<Vec<_>>())
    }

    pub(crate) fn node(&self, command: &str) -> String {
        redis_cli(&self.node_address, &command.split(' ').collect::<Vec<_>>())
    }

    /// Runs `leasehold redis` in the cluster's directory.
    pub(crate) fn run(&self, arguments: &str) -> RunOutput {
        run(self.cluster.command(["redis"]).args(arguments.split(' ')).current_dir(self.cluster.dir.path()))
    }

    fn copy(&self, arguments: &str) -> RunOutput {
        let Self { redis_address, node_address, .. } = self;
        self.run(&format!("{arguments} lock:* --cut-manually --redis {redis_address} --cluster {node_address}"))
    }

    pub(crate) fn write_file(&self, name: &str, text: &str) {
        fs::write(self.cluster.dir.path().join(name), text).unwrap();
    }
}

#[track_caller]
pub(crate) fn assert_problems(output: RunOutput, expected: &[(&str, &str)]) {
    let report = output.json();
    let problems = report["problems"].as_array().unwrap();
    assert!(output.code == 65 && problems.len() == expected.len(), "{output:?}");
    for (problem, (key, reason)) in problems.iter().zip(expected) {
        assert!(problem["key"] == *key && problem["reason"].as_str().unwrap().contains(reason), "{problem}");
    }
}

#[test]
fn locks_keep_owner_count_and_ttl_in_both_directions() {
    let Some(pair) = Pair::start(&[]) else { return };
    for command in ["SET lock:a \u{1}é PX 600000", "HSET lock:b thread 2", "PEXPIRE lock:b 600000", "SET cache x"] {
        pair.redis(command);
    }
    let assert_has_locks = |side: fn(&Pair, &str) -> String| {
        assert_eq!([side(&pair, "GET lock:a"), side(&pair, "HGET lock:b thread")], ["\u{1}é", "2"]);
        for command in ["PTTL lock:a", "PTTL lock:b"] {
            assert!((500_000..=600_000).contains(&side(&pair, command).parse::<u64>().unwrap()));
        }
    };
    assert!(pair.copy("prepare --to cluster --no-counters").expect_success().stdout.starts_with("would copy 2 locks"));
    assert_eq!(pair.cluster.run(["ls", "-o", "json"]).stdout.matches("\"name\"").count(), 0);
    let report = pair.copy("move --to cluster --no-counters -o json").expect_success().json();
    assert_eq!((&report["locks"], &report["removed"]), (&json!(2), &json!(0)));
    assert_has_locks(Pair::node);
    assert_eq!(pair.node("EXISTS cache"), "0");

    pair.redis("DEL lock:a lock:b");
    pair.copy("move --to redis --no-counters").expect_success();
    assert_has_locks(Pair::redis);
    assert_eq!(pair.redis("DBSIZE"), "3");
}

#[test]
fn unmovable_keys_are_listed_and_nothing_is_copied() {
    let Some(pair) = Pair::start(&[]) else { return };
    let long_value = format!("SET lock:value {} EX 600", "x".repeat(257));
    let long_ttl = "SET lock:week a EX 604800";
    for command in ["SET lock:forever a", "SET lock:ok a EX 600", "HSET lock:rw mode read a 1", &long_value, long_ttl] {
        pair.redis(command);
    }
    let expected =
        [("lock:forever", "no TTL"), ("lock:rw", "is a hash"), ("lock:value", "owner-max"), ("lock:week", "ttl-max")];
    assert_problems(pair.copy("prepare --to cluster --no-counters -o json"), &expected);
    assert_problems(pair.copy("prepare --to cluster --no-counters -o json --force"), &expected);
    assert_eq!(pair.node("EXISTS lock:ok"), "0");

    pair.redis("FLUSHALL");
    let acquire = |name, flag| pair.cluster.run(["acquire", name, "--ttl", "1h", flag, "-o", "json"]).json();
    acquire("lock:native", "--try");
    acquire("lock:shared", "--shared");
    let token = acquire("lock:delay", "--lock-delay=60s")["token"].clone();
    pair.cluster.run(["force-release", "lock:delay", token.as_str().unwrap(), "--reason", "test"]).expect_success();
    let token = acquire("lock:reserved", "--min-hold=60s")["token"].clone();
    pair.cluster.run(["release", "lock:reserved", token.as_str().unwrap()]).expect_success();
    let other = "another API";
    let expected = [
        ("lock:delay", "lock delay"),
        ("lock:native", other),
        ("lock:reserved", "reservation"),
        ("lock:shared", other),
    ];
    assert_problems(pair.copy("prepare --to redis --no-counters -o json"), &expected);
}

#[test]
fn only_replace_removes_the_locks_of_other_owners() {
    let Some(pair) = Pair::start(&[]) else { return };
    pair.redis("SET lock:a new EX 600");
    pair.node("SET lock:a old EX 600");
    pair.node("SET lock:stale old EX 600");
    let prepare = "prepare --to cluster --no-counters";
    assert_problems(pair.copy(&format!("{prepare} -o json")), &[("lock:a", "--replace"), ("lock:stale", "--replace")]);
    pair.node("SET other old EX 600");
    let dry_run = pair.copy(&format!("{prepare} --allow-unmatched --replace --dry-run")).expect_success();
    assert!(dry_run.stdout.contains("would remove \"lock:stale\""), "{dry_run:?}");
    assert_eq!(pair.node("GET lock:a"), "old");
    pair.copy(&format!("{prepare} --allow-unmatched --replace")).expect_success();
    pair.copy("move --to cluster --no-counters").expect_success();
    assert_eq!(pair.node("MGET lock:a lock:stale other"), "new\n\nold");
}

#[test]
fn counters_of_free_and_new_locks_are_raised_and_checked() {
    let Some(pair) = Pair::start(&[]) else { return };
    let redisson = "redisson_lock_token:{lock:free}";
    pair.redis(&format!("SET {redisson} 7"));
    assert_fails(pair.copy("prepare --to redis"), 64, "--counters FILE");
    assert_problems(pair.copy("prepare --to redis --no-counters -o json"), &[(redisson, "is a fencing counter")]);
    pair.write_file("patterns", "fence:*\n");
    assert_fails(pair.copy("prepare --to redis --counters patterns"), 64, "list each key");

    pair.write_file("counters", "\u{feff} \"lock:new:fence\"\r\n\r\n");
    pair.node("SET lock:a me EX 600");
    let token = || pair.node("LEASEHOLD.TOKEN lock:a me").parse::<u64>().unwrap();
    let old_token = token();
    pair.copy("prepare --to redis --counters counters").expect_success();
    pair.copy("move --to redis --counters counters").expect_success();
    let counters = [redisson, "lock:new:fence"].map(|key| pair.redis(&format!("INCR {key}")).parse::<u64>().unwrap());
    assert!(counters.iter().all(|counter| *counter > old_token), "{counters:?}");
    pair.copy("move --to cluster --counters counters").expect_success();
    assert!(counters.iter().all(|counter| *counter < token()), "the owner kept its outdated grant");

    pair.copy("move --to redis --counters counters").expect_success();
    // The cluster raises its tokens only as far as the clock, which needs months for this.
    pair.redis("INCRBY lock:new:fence 10000000000000");
    let moved = pair.copy("move --to cluster --counters counters -o json");
    assert_problems(moved, &[("lock:new:fence", "above the cluster's tokens")]);
}

#[test]
fn resent_redisson_unlock_counts_once_after_a_move_and_prevents_the_move_back() {
    let Some(pair) = Pair::start(&[]) else { return };
    let unlock = ["EVAL", REDISSON_UNLOCK, "2", "lock:a", "redisson_unlock_latch:{lock:a}:5f3a", "thread"];
    pair.redis("HSET lock:a thread 2");
    assert_eq!(redis_cli(&pair.redis_address, &unlock), "0");
    pair.copy("prepare --to cluster --no-counters").expect_success();
    pair.copy("move --to cluster --no-counters").expect_success();
    assert_eq!(redis_cli(&pair.node_address, &unlock), "0");
    assert_eq!(pair.node("HGET lock:a thread"), "1");

    pair.node("HINCRBY lock:a thread 1");
    assert_problems(pair.copy("move --to redis --no-counters -o json"), &[("lock:a", "re-entered")]);
    pair.copy("move --to redis --no-counters --force").expect_success();
    assert_eq!(pair.redis("HGET lock:a thread"), "2");
}

#[test]
fn wrong_servers_are_rejected() {
    let Some(pair) = Pair::start(&[]) else { return };
    let (redis, node) = (&pair.redis_address, &pair.node_address);
    let prepare = |redis, node| {
        pair.run(&format!("prepare --to cluster lock:* --no-counters --cut-manually --redis {redis} --cluster {node}"))
    };
    assert_fails(prepare(node, node), 64, "this is a Leasehold node");
    assert_fails(prepare(redis, redis), 64, "this is not a Leasehold node");
    assert_fails(pair.copy("prepare --to redis --no-counters --namespace other"), 64, "set --namespace");
    pair.redis(&format!("REPLICAOF 127.0.0.1 {}", port(redis)));
    assert_fails(prepare(redis, node), 64, "primary");
}

#[test]
fn client_that_bypasses_the_cut_fails_the_copy() {
    let Some(pair) = Pair::start(&[]) else { return };
    pair.write_file("counters", "fence\n");
    pair.redis("SET lock:a me EX 600");
    pair.copy("prepare --to cluster --counters counters").expect_success();
    let mut client = Command::new("redis-benchmark");
    client.args(["-p", port(&pair.redis_address), "-c", "1", "-n", "1000000000", "-q", "INCR", "fence"]);
    let _client = KilledOnDrop(BackgroundProcess::start(&mut client));
    eventually("the client writes", || pair.redis("EXISTS fence") == "1");
    assert_fails(pair.copy("move --to cluster --counters counters"), 65, "\"fence\" on");
}

#[test]
fn both_sides_accept_tls_and_passwords() {
    let authority = CertificateAuthority::new();
    let [_, certificate, _, key, _, ca] = &authority.issue("server", |_| {});
    let tls_address = free_address();
    let redis_flags = ["--tls-cert-file", certificate, "--tls-key-file", key, "--tls-ca-cert-file", ca];
    let Some(mut pair) = Pair::start(&[&redis_flags[..], &["--tls-port", port(&tls_address)]].concat()) else { return };
    pair.write_file("node.toml", "[[redis.passwords]]\nuser = 'app'\npassword = 'p@ss'\nnamespace = 'billing'\n");
    let config = pair.cluster.dir.path().join("node.toml");
    let secret = pair.cluster.dir.path().join("secret").to_str().unwrap().to_owned();
    pair.write_file("secret", &pair.cluster.run(["secret"]).expect_success().stdout);
    pair.cluster.secret_file = Some(secret.clone());
    let flags = ["--redis-listen", &pair.node_address, "--config", config.to_str().unwrap(), "--secret-file", &secret];
    pair.cluster.restart_node(1, &flags);
    pair.redis("-n 3 SET lock:a me EX 600");
    pair.redis("ACL SETUSER admin on >hunter2 ~* +@all");
    pair.write_file("password", "hunter2\r\n");

    let copy = |verb: &str, password: &str| {
        let mut command = pair.cluster.command([
            "redis",
            verb,
            "--to",
            "cluster",
            "lock:*",
            "--no-counters",
            "--namespace",
            "billing",
        ]);
        command.args(["--allow-other-login", "--cut-manually", "--redis", &format!("rediss://admin@{tls_address}/3")]);
        command.args(["--redis-tls-ca", ca, "--redis-tls-cert", certificate, "--redis-tls-key", key]);
        command.arg("--redis-password-file").arg(pair.cluster.dir.path().join("password"));
        run(command.args(["--cluster", &format!("rediss://app:{password}@{}", pair.node_address)]))
    };
    let rejected = copy("prepare", "mistyped");
    assert!(!rejected.stderr.contains("mistyped"), "{rejected:?}");
    assert_fails(rejected, 65, "check the user in --cluster");
    copy("prepare", "p%40ss").expect_success();
    copy("move", "p%40ss").expect_success();
    let holder = &pair.cluster.run(["get", "lock:a", "--namespace", "billing", "-o", "json"]).json()["holders"][0];
    assert!(holder["owner"] == "me" && holder["principal"].as_str().unwrap().contains("app"), "{holder}");
}
