//! Tests for `leasehold redis import` and `export` with a real Redis. `tests/system/tests/interop/migration` tests them
//! under load.

use std::fs;
use std::net::TcpStream;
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
    /// The lock user is disabled.
    fn start(redis_flags: &[&str]) -> Option<Self> {
        Self::start_with(redis_flags, &[]).inspect(|pair| assert_eq!(pair.redis("ACL SETUSER locks off"), "OK"))
    }

    /// Like `start`, but the cluster keeps no record of the owner, so that either side can be overwritten at any time.
    fn start_without_record() -> Option<Self> {
        Self::start_with(&[], &["--level-max", "6"])
            .inspect(|pair| assert_eq!(pair.redis("ACL SETUSER locks off"), "OK"))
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
        self.run(&format!("{arguments} lock:* --lock-user locks --redis {redis_address} --cluster {node_address}"))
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
    let Some(pair) = Pair::start_without_record() else { return };
    for command in ["SET lock:a \u{1}é PX 600000", "HSET lock:b thread 2", "PEXPIRE lock:b 600000", "SET cache x"] {
        pair.redis(command);
    }
    assert!(pair.copy("import --no-counters --dry-run").expect_success().stdout.starts_with("would copy 2 locks"));
    assert_eq!(pair.cluster.run(["ls", "-o", "json"]).stdout.matches("\"name\"").count(), 0);
    for _ in 0..2 {
        let report = pair.copy("import --no-counters -o json").expect_success().json();
        assert_eq!((&report["locks"], &report["removed"]), (&json!(2), &json!(0)));
    }
    pair.redis("DEL lock:a lock:b");
    pair.copy("export --no-counters").expect_success();
    for side in [Pair::node, Pair::redis] {
        assert_eq!([side(&pair, "GET lock:a"), side(&pair, "HGET lock:b thread")], ["\u{1}é", "2"]);
        for command in ["PTTL lock:a", "PTTL lock:b"] {
            assert!((500_000..=600_000).contains(&side(&pair, command).parse::<u64>().unwrap()));
        }
    }
    assert_eq!([pair.node("EXISTS cache"), pair.redis("DBSIZE")], ["0", "3"]);
}

#[test]
fn owner_is_recorded_and_never_overwritten() {
    let Some(pair) = Pair::start(&[]) else { return };
    pair.redis("SET lock:a me EX 600");
    assert_problems(pair.copy("export --no-counters --replace -o json"), &[("the patterns", "--allow-empty")]);
    pair.redis("RPUSH lock:list job");
    assert_problems(pair.copy("import --no-counters -o json"), &[("lock:list", "is a list")]);
    assert_problems(pair.copy("export --no-counters --replace --force -o json"), &[("lock:a", "Redis owns the locks")]);
    pair.redis("DEL lock:list");
    pair.copy("import --no-counters").expect_success();

    pair.node("DELEX lock:a IFEQ me");
    pair.node("SET lock:b you EX 600");
    let overwritten = [("lock:b", "the cluster owns the locks"), ("lock:a", "the cluster owns the locks")];
    assert_problems(pair.copy("import --no-counters --replace -o json"), &overwritten);
    pair.redis("SET other:a them EX 600");
    let Pair { redis_address, node_address, .. } = &pair;
    let sides = format!("--no-counters --lock-user locks --redis {redis_address} --cluster {node_address}");
    pair.run(&format!("import other:* {sides}")).expect_success();
    assert_problems(pair.copy("export --no-counters -o json"), &[("other:a", "--allow-unmatched")]);

    pair.copy("export other:* --no-counters --replace").expect_success();
    assert_eq!(pair.redis("MGET other:a lock:a lock:b"), "them\n\nyou");
    assert!(pair.node("SET lock:c late NX EX 600").contains("Redis owns its locks"));
}

#[test]
fn lower_format_level_copies_and_says_what_it_lacks() {
    let Some(pair) = Pair::start_without_record() else { return };
    pair.redis("SET lock:a me EX 600");
    assert!(pair.copy("import --no-counters").expect_success().stderr.contains("format level 7"));
    assert_fails(pair.copy("prepare --to cluster --no-counters"), 65, "raise-level");
}

#[test]
fn connections_of_a_sentinel_are_not_clients() {
    let Some(pair) = Pair::start(&[]) else { return };
    pair.write_file("sentinel.conf", &format!("sentinel monitor main 127.0.0.1 {} 1\n", port(&pair.redis_address)));
    let mut sentinel = Command::new("redis-server");
    sentinel.args(["sentinel.conf", "--sentinel", "--bind", "127.0.0.1", "--port", port(&free_address())]);
    let _sentinel = KilledOnDrop(BackgroundProcess::start(sentinel.current_dir(pair.cluster.dir.path())));
    eventually("Sentinel connects", || pair.redis("CLIENT LIST").matches("name=sentinel-").count() == 2);
    pair.redis("SET lock:a me EX 600");
    let import = format!("import lock:* --no-counters --redis {} --cluster {}", pair.redis_address, pair.node_address);
    eventually("Redis has noticed that redis-cli is gone", || pair.run(&import).code == 0);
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
    assert_problems(pair.copy("import --no-counters -o json --dry-run"), &expected);
    assert_problems(pair.copy("import --no-counters -o json --force"), &expected);
    assert_eq!(pair.node("EXISTS lock:ok"), "0");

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
    assert_problems(pair.copy("export --no-counters -o json"), &expected);
}

#[test]
fn only_replace_removes_the_locks_of_other_owners() {
    let Some(pair) = Pair::start_without_record() else { return };
    let [redis, node]: [fn(&Pair, &str) -> String; 2] = [Pair::redis, Pair::node];
    for (direction, source, target) in [("import", redis, node), ("export", node, redis)] {
        let [key, stale] = ["a", "stale"].map(|name| format!("lock:{direction}:{name}"));
        source(&pair, &format!("SET {key} new EX 600"));
        target(&pair, &format!("SET {key} old EX 600"));
        target(&pair, &format!("SET {stale} old EX 600"));
        target(&pair, "SET other old EX 600");
        assert_problems(pair.copy(&format!("{direction} --no-counters -o json")), &[(&key, "--replace")]);
        let dry_run = pair.copy(&format!("{direction} --no-counters --replace --dry-run")).expect_success();
        assert!(dry_run.stdout.contains(&format!("would remove {stale:?}")), "{dry_run:?}");
        assert_eq!(target(&pair, &format!("GET {key}")), "old");
        pair.copy(&format!("{direction} --no-counters --replace")).expect_success();
        assert_eq!(target(&pair, &format!("MGET {key} {stale} other")), "new\n\nold");
        target(&pair, "DELEX other IFEQ old");
    }
}

#[test]
fn counters_of_free_and_new_locks_are_raised_and_checked() {
    let Some(pair) = Pair::start_without_record() else { return };
    let redisson = "redisson_lock_token:{lock:free}";
    pair.redis(&format!("SET {redisson} 7"));
    assert_fails(pair.copy("export"), 64, "--counters FILE");
    assert_problems(pair.copy("export --no-counters -o json"), &[(redisson, "is a fencing counter")]);
    pair.write_file("patterns", "fence:*\n");
    assert_fails(pair.copy("export --counters patterns"), 64, "list each key");

    pair.write_file("counters", "\u{feff} \"lock:new:fence\"\r\n\r\n");
    pair.node("SET lock:a me EX 600");
    let token = || pair.node("LEASEHOLD.TOKEN lock:a me").parse::<u64>().unwrap();
    let old_token = token();
    pair.copy("export --counters counters").expect_success();
    let counters = [redisson, "lock:new:fence"].map(|key| pair.redis(&format!("INCR {key}")).parse::<u64>().unwrap());
    assert!(counters.iter().all(|counter| *counter > old_token), "{counters:?}");
    pair.copy("import --counters counters").expect_success();
    assert!(counters.iter().all(|counter| *counter < token()), "the owner kept its outdated grant");

    pair.redis("INCRBY lock:new:fence 1000");
    assert_problems(pair.copy("import --counters counters -o json"), &[("lock:new:fence", "transfer-leader")]);
}

#[test]
fn resent_redisson_unlock_counts_once_after_import_and_prevents_export() {
    let Some(pair) = Pair::start(&[]) else { return };
    let unlock = ["EVAL", REDISSON_UNLOCK, "2", "lock:a", "redisson_unlock_latch:{lock:a}:5f3a", "thread"];
    pair.redis("HSET lock:a thread 2");
    assert_eq!(redis_cli(&pair.redis_address, &unlock), "0");
    pair.copy("import --no-counters").expect_success();
    assert_eq!(redis_cli(&pair.node_address, &unlock), "0");
    assert_eq!(pair.node("HGET lock:a thread"), "1");

    pair.node("HINCRBY lock:a thread 1");
    assert_problems(pair.copy("export --no-counters -o json"), &[("lock:a", "re-entered")]);
    pair.copy("export --no-counters --force").expect_success();
    assert_eq!(pair.redis("HGET lock:a thread"), "2");
}

#[test]
fn remaining_clients_and_wrong_servers_are_rejected() {
    let Some(pair) = Pair::start(&[]) else { return };
    let (redis, node) = (&pair.redis_address, &pair.node_address);
    let import = |redis, node| pair.run(&format!("import lock:* --no-counters --redis {redis} --cluster {node}"));
    assert_fails(import(node, node), 64, "this is a Leasehold node");
    eventually("Redis has no other client", || import(redis, redis).stderr.contains("this is not a Leasehold node"));
    assert_fails(pair.copy("export --no-counters --namespace other"), 64, "set --namespace");

    let idle = TcpStream::connect(node).unwrap();
    assert_fails(pair.copy("export --no-counters"), 65, "this node has Redis clients");
    let export = pair.copy("export --no-counters --allow-other-clients").expect_success();
    assert!(export.stderr.contains("no held lock matches"), "{export:?}");
    drop(idle);

    let idle = TcpStream::connect(redis).unwrap();
    assert_fails(import(redis, node), 65, "--lock-user");
    drop(idle);
    pair.redis("ACL SETUSER locks on >secret ~* +@all");
    assert_fails(pair.copy("import --no-counters"), 65, "ACL SETUSER locks off");
    let mut client = Command::new("redis-cli");
    client.args(["-p", port(redis), "--user", "locks", "--pass", "secret", "BLPOP", "none", "0"]);
    let _client = KilledOnDrop(BackgroundProcess::start(&mut client));
    eventually("the client connects", || pair.redis("CLIENT LIST").contains("user=locks"));
    pair.redis("ACL SETUSER locks off");
    assert_fails(pair.copy("import --no-counters"), 65, "Redis has a client at");
    pair.copy("import --no-counters --force --allow-empty").expect_success();
    pair.redis("ACL SETUSER default -acl");
    assert_fails(pair.copy("import --no-counters --dry-run"), 65, "NOPERM");

    pair.redis(&format!("REPLICAOF 127.0.0.1 {}", port(redis)));
    assert_fails(pair.copy("import --no-counters"), 64, "primary");
}

#[test]
fn client_that_bypasses_the_cut_fails_the_copy() {
    let Some(pair) = Pair::start(&[]) else { return };
    pair.write_file("counters", "fence\n");
    let mut client = Command::new("redis-benchmark");
    client.args(["-p", port(&pair.redis_address), "-c", "1", "-n", "1000000000", "-q", "INCR", "fence"]);
    let _client = KilledOnDrop(BackgroundProcess::start(&mut client));
    pair.redis("SET lock:a me EX 600");
    eventually("a failed copy", || {
        pair.copy("import --counters counters").stderr.contains("changed \"fence\" on Redis")
    });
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

    let import = |password: &str| {
        let mut command =
            pair.cluster.command(["redis", "import", "lock:*", "--no-counters", "--namespace", "billing"]);
        command.args([
            "--allow-other-login",
            "--lock-user",
            "locks",
            "--redis",
            &format!("rediss://admin@{tls_address}/3"),
        ]);
        command.args(["--redis-tls-ca", ca, "--redis-tls-cert", certificate, "--redis-tls-key", key]);
        command.arg("--redis-password-file").arg(pair.cluster.dir.path().join("password"));
        run(command.args(["--cluster", &format!("rediss://app:{password}@{}", pair.node_address)]))
    };
    let rejected = import("mistyped");
    assert!(!rejected.stderr.contains("mistyped"), "{rejected:?}");
    assert_fails(rejected, 65, "check the user in --cluster");
    import("p%40ss").expect_success();
    let holder = &pair.cluster.run(["get", "lock:a", "--namespace", "billing", "-o", "json"]).json()["holders"][0];
    assert!(holder["owner"] == "me" && holder["principal"].as_str().unwrap().contains("app"), "{holder}");
}
