//! Tests for `leasehold redis prepare` and `move` with a real Redis.
//! `tests/system/tests/interop/migration` runs them under load, with faults and mistakes.

mod open_and_finish;

use std::process::Command;

use crate::certificates::CertificateAuthority;
use crate::redis_copy::{KilledOnDrop, Pair, assert_problems, port, redis_cli, start_redis};
use crate::support::{BackgroundProcess, Cluster, RunOutput, assert_fails, eventually, free_address, run};

const NODE_CONFIG: &str = "[[redis.passwords]]\nuser = 'locks'\npassword = 'sesame'\n\
                           [[redis.passwords]]\nuser = 'other'\npassword = 'sesame'\n";
const USERS: &str = "user locks on >sesame ~lock:* ~fence:* +@all\n";
const CLOSED: &str = "TRYAGAIN namespace \"default\" is closed to Redis clients, because Redis owns its locks";
/// The smallest Redis module.
const MODULE: &str = r#"int RedisModule_OnLoad(int (**find)(const char *, void *)) {
    void (*declare)(void *, const char *, int, int);
    (*find)("RedisModule_SetModuleAttribs", &declare);
    declare(find, "sample", 1, 1);
    return 0;
}"#;

/// An application with one lock on Redis, whose user is defined in its config file.
struct Move {
    pair: Pair,
    dir: tempfile::TempDir,
}

impl Move {
    fn start(redis_flags: &[&str], node_config: &str) -> Option<Self> {
        let dir = tempfile::tempdir().unwrap();
        let [redis, node] = ["redis.conf", "node.toml"].map(|name| dir.path().join(name).to_str().unwrap().to_owned());
        std::fs::write(&redis, USERS).unwrap();
        std::fs::write(&node, format!("{node_config}{NODE_CONFIG}")).unwrap();
        let pair = Pair::start_with(&[&[&*redis], redis_flags].concat(), &["--config", &node])?;
        pair.write_file("counters", "fence:a\n");
        pair.redis("SET lock:a me EX 600");
        Some(Self { pair, dir })
    }

    fn arguments(&self, arguments: &str) -> String {
        let Pair { redis_address, node_address, .. } = &self.pair;
        format!(
            "{arguments} lock:* --counters counters --lock-user locks --redis {redis_address} --cluster locks:sesame@{node_address}"
        )
    }

    fn run(&self, arguments: &str) -> RunOutput {
        self.pair.run(&self.arguments(arguments))
    }

    fn node(&self, command: &str) -> String {
        self.pair.node(&format!("--user locks --pass sesame {command}"))
    }

    /// Returns the file.
    fn back_up(&self) -> String {
        let file = self.dir.path().join("backup").to_str().unwrap().to_owned();
        self.pair.cluster.run(["cluster", "backup", "--file", &file]).expect_success();
        file
    }

    /// Replaces the cluster with one from the last backup.
    fn restore(&mut self) {
        self.restore_with(Cluster::restore);
    }

    fn restore_with(&mut self, start: impl FnOnce(&str, &[&str]) -> Cluster) {
        let [backup, config] =
            ["backup", "node.toml"].map(|name| self.dir.path().join(name).to_str().unwrap().to_owned());
        self.pair.cluster.stop_first_node();
        let node_address = free_address();
        let flags = ["--config", &config, "--redis-listen", &node_address];
        (self.pair.cluster, self.pair.node_address) = (start(&backup, &flags), node_address.clone());
        self.pair.write_file("counters", "fence:a\n");
    }

    /// Returns whether Redis and the cluster are open to the application.
    fn open_sides(&self) -> [bool; 2] {
        [is_open(&self.pair.redis_address), self.node("PING") == "PONG"]
    }
}

fn is_open(redis: &str) -> bool {
    redis_cli(redis, &["AUTH", "locks", "sesame"]) == "OK"
}

#[test]
fn only_the_owner_is_open_and_tokens_rise_in_both_directions() {
    let Some(it) = Move::start(&[], "") else { return };
    assert_fails(it.run("move --to cluster"), 65, "is not prepared");
    assert_problems(
        it.run("prepare --to redis -o json"),
        &[("the patterns", "no lock"), ("lock:a", "is held on Redis")],
    );
    it.run("prepare --to cluster --dry-run").expect_success();
    assert_eq!((it.open_sides(), it.node("INFO move")), ([true, true], String::new()));

    it.run("prepare --to cluster").expect_success();
    for command in
        ["PING", "SET lock:a you NX EX 9", "GET lock:a", "WATCH lock:a", "EVAL return(redis.call('get',KEYS[1])) 1 a"]
    {
        assert!(it.node(command).starts_with(CLOSED), "{command}: {}", it.node(command));
    }
    it.pair.cluster.acquire("native");
    let status = it.pair.cluster.run(["cluster", "status", "-o", "json"]).json();
    assert_eq!(status["closed_namespaces"][0]["owner"], "redis");
    assert!(it.pair.cluster.run(["cluster", "status"]).stderr.contains("is closed to Redis clients"));
    assert_fails(it.pair.run("open"), 65, "may be open");

    let mut token = 0;
    for _ in 0..2 {
        it.run("move --to cluster").expect_success();
        assert_eq!((it.open_sides(), it.node("INFO move").contains("serving:1")), ([false, true], true));
        let on_cluster = it.node("LEASEHOLD.TOKEN lock:a me").parse().unwrap();
        assert!(token < on_cluster);
        it.node("SET lock:b new NX EX 600");
        assert!(it.run("move --to cluster").expect_success().stdout.starts_with("nothing to copy"));
        assert_fails(it.run("prepare --to cluster"), 65, "already owns");

        it.run("move --to redis").expect_success();
        assert_eq!((it.open_sides(), it.pair.redis("MGET lock:a lock:b")), ([true, false], "me\nnew".to_owned()));
        token = it.pair.redis("INCRBY fence:a 5000").parse::<u64>().unwrap();
        assert!(on_cluster + 5_000 < token);
        it.pair.redis("DEL lock:b");
    }
}

#[test]
fn each_suspicious_argument_is_rejected_until_its_override() {
    let Some(it) = Move::start(&[], "") else { return };
    let check = |change: (&str, &str), problem: (&str, &str)| {
        let arguments = it.arguments("prepare --to cluster -o json").replace(change.0, change.1);
        assert_problems(it.pair.run(&arguments), &[problem]);
        it.pair.run(&format!("{arguments} --dry-run {}", problem.1)).expect_success();
        assert_eq!(it.open_sides(), [true, true]);
    };
    check(("locks:sesame", "other:sesame"), ("--cluster", "--allow-other-login"));
    check(("lock:*", "lock:a*"), ("lock:*", "--allow-unmatched"));
    it.pair.redis("-n 2 SET lock:a me EX 600");
    check((" --cluster", "/2 --cluster"), ("--redis", "--allow-other-login"));
    it.pair.redis("INCR fence:unlisted");
    check(("", ""), ("fence:unlisted", "--allow-unmatched"));
    it.pair.redis("DEL fence:unlisted lock:a");
    check(("", ""), ("the patterns", "--allow-empty"));

    let mut renewer = Command::new("redis-cli");
    renewer.args([
        "-p",
        port(&it.pair.redis_address),
        "-r",
        "-1",
        "-i",
        "0.01",
        "SET",
        "lock:short",
        "me",
        "PX",
        "490",
    ]);
    let _renewer = KilledOnDrop(BackgroundProcess::start(&mut renewer));
    eventually("the lock is renewed", || it.pair.redis("EXISTS lock:short") == "1");
    // On a busy machine, the lock can lapse, and the pause can be too long for any lock.
    eventually("a rejection", || {
        it.run("prepare --to cluster --dry-run").stdout.contains("would expire during a pause")
    });
    eventually("the override", || it.run("prepare --to cluster --dry-run --allow-long-pause").code == 0);
}

#[test]
fn wide_pattern_spares_the_cache_and_a_forgotten_counter_is_remembered() {
    let Some(it) = Move::start(&[], "") else { return };
    it.pair.redis("SET cache:a data EX 600");
    it.pair.redis("INCR fence:a");
    let with_cache = it.arguments("prepare --to cluster -o json").replace("lock:*", "lock:* cache:*");
    assert_problems(it.pair.run(&with_cache), &[("cache:a", "the lock user may not use it")]);
    it.pair.run(&format!("{with_cache} --dry-run --allow-unmatched")).expect_success();
    let run_wide = |arguments| it.pair.run(&it.arguments(arguments).replace("lock:*", "*"));
    for arguments in ["prepare --to cluster", "move --to cluster"] {
        assert!(run_wide(arguments).expect_success().stderr.contains("covers only the lock user's keys"));
    }
    it.pair.redis("DEL fence:a");
    it.pair.write_file("counters", "fence:typo\n");
    assert_problems(run_wide("move --to redis -o json"), &[("fence:a", "was a counter of the last move")]);
    assert_eq!(it.node("EXISTS cache:a"), "0");
    run_wide("move --to redis --allow-unmatched").expect_success();
    assert_eq!(it.pair.redis("GET cache:a"), "data");
}

#[test]
fn another_cluster_cannot_open_a_closed_redis() {
    let (Some(it), Some(mut staging)) = (Move::start(&[], ""), Move::start(&[], "")) else { return };
    staging.pair.redis_address.clone_from(&it.pair.redis_address);
    staging.run("prepare --to cluster").expect_success();
    for arguments in ["prepare --to cluster", "move --to cluster"] {
        it.run(arguments).expect_success();
    }
    for arguments in ["move --to redis", "move --to cluster"] {
        assert_fails(staging.run(arguments), 65, "another cluster or namespace has closed this Redis");
    }
}

#[test]
fn second_application_moves_into_a_namespace_after_its_rollout() {
    let Some(it) = Move::start(&[], "") else { return };
    for arguments in ["prepare --to cluster", "move --to cluster"] {
        it.run(arguments).expect_success();
    }
    it.pair.redis("ACL SETUSER other on >sesame ~job:* +@all");
    let second = |verb: &str| {
        let arguments = it.arguments(&format!("{verb} --to cluster --allow-other-clients -o json"));
        it.pair.run(&arguments.replace("lock:*", "job:*").replace("locks", "other"))
    };
    let mut old_worker = Command::new("redis-cli");
    old_worker.args(["-p", port(&it.pair.redis_address), "-r", "-1", "-i", "600", "SET", "job:a", "me", "EX", "600"]);
    let old_worker = KilledOnDrop(BackgroundProcess::start(&mut old_worker));
    eventually("the old worker locks", || it.pair.redis("EXISTS job:a") == "1");
    second("prepare").expect_success();
    assert_problems(second("move"), &[("--lock-user", "finish the rollout")]);
    assert_eq!(it.open_sides(), [false, true]);
    drop(old_worker);
    eventually("the move", || second("move").code == 0);
    assert_eq!(it.node("MGET lock:a job:a"), "me\nme");
}

#[test]
fn problem_after_the_closing_reopens_the_source() {
    let Some(it) = Move::start(&[], "") else { return };
    it.run("prepare --to cluster").expect_success();
    let mut client = Command::new("redis-benchmark");
    client.args(["-p", port(&it.pair.redis_address), "-c", "1", "-n", "1000000000", "-q", "INCR", "fence:a"]);
    let _client = KilledOnDrop(BackgroundProcess::start(&mut client));
    eventually("the client runs", || it.pair.redis("EXISTS fence:a") == "1");
    assert_fails(it.run("move --to cluster"), 65, "the move was abandoned");
    assert_eq!(it.open_sides(), [true, false]);
}

#[test]
fn closing_survives_a_restart_and_a_failover() {
    let Some(mut it) = Move::start(&["--repl-diskless-sync-delay", "0"], "") else { return };
    let (dir, replica, primary) = (tempfile::tempdir().unwrap(), free_address(), it.pair.redis_address.clone());
    std::fs::write(dir.path().join("users.acl"), USERS).unwrap();
    let start_replica = || {
        let flags = ["--aclfile", "users.acl", "--replicaof", "127.0.0.1", port(&primary)];
        let process = start_redis(&replica, &flags, dir.path());
        eventually("the replica has the lock", || redis_cli(&replica, &["GET", "lock:a"]) == "me");
        process
    };
    let process = start_replica();
    it.run("prepare --to cluster").expect_success();
    drop(process);
    assert_fails(it.run("move --to cluster"), 69, "after a failover, this server could grant locks");
    // The second move has nothing to copy.
    for _ in 0..2 {
        let forced = it.run("move --to cluster --force -o json");
        assert!(forced.code == 0 && forced.stderr.contains("Remove it from the proxy now"), "{forced:?}");
        assert_eq!(forced.json()["problems"][0]["key"], replica, "{forced:?}");
    }
    let process = start_replica();
    it.run("move --to cluster").expect_success();
    drop(process);
    let _process = start_replica();
    assert!(!is_open(&replica));

    redis_cli(&replica, &["REPLICAOF", "NO", "ONE"]);
    assert_fails(it.run("move --to redis"), 65, "second primary");
    redis_cli(&primary, &["REPLICAOF", "127.0.0.1", port(&replica)]);
    it.pair.redis_address.clone_from(&replica);
    it.run("move --to redis").expect_success();
    assert!(is_open(&replica) && is_open(&primary));
}

#[test]
fn redis_that_cannot_save_or_close_its_user_needs_a_manual_cut() {
    for blocked in ["CONFIG", "ACL", "CLIENT"] {
        let Some(it) = Move::start(&["--rename-command", blocked, ""], "") else { return };
        assert_fails(it.run("prepare --to cluster"), 65, "add --cut-manually");
        assert_eq!(it.open_sides(), [true, true]);
        it.run("prepare --to cluster --cut-manually").expect_success();
        it.run("move --to cluster --cut-manually").expect_success();
        assert_eq!(it.node("GET lock:a"), "me");
    }
}

#[test]
fn documented_permissions_are_enough() {
    let Some(mut it) = Move::start(&[], "") else { return };
    let page = include_str!("../../../../docs/reference/redis.md");
    let block = leasehold_markdown::code_blocks(page).into_iter().find(|block| block.text.starts_with("~*"));
    let rules = block.unwrap().text.trim_end().replace('\n', " ");
    assert_eq!(it.pair.redis(&format!("ACL SETUSER mover on >word {rules}")), "OK");
    it.pair.redis("HSET lock:b thread 2");
    it.pair.redis("EXPIRE lock:b 600");
    it.pair.redis_address.insert_str(0, "mover:word@");
    for arguments in ["prepare --to cluster", "move --to cluster"] {
        assert_eq!(it.run(arguments).expect_success().stderr, "");
    }
    it.node("SET lock:c new NX EX 600");
    it.pair.redis("SET lock:outdated me EX 600");
    it.run("move --to redis").expect_success();
    assert_eq!(it.pair.redis("EXISTS lock:a lock:b lock:c lock:outdated"), "3");
}

#[test]
fn other_users_stay_open_on_request_and_a_lock_without_ttl_follows_the_policy() {
    let Some(it) = Move::start(&[], "[redis]\nset-without-ttl = 'allow'\n") else { return };
    let other = |command| it.pair.node(&format!("--user other --pass sesame {command}"));
    assert_eq!(other("SET theirs them NX EX 600"), "OK");
    assert_problems(it.run("prepare --to cluster -o json"), &[("theirs", "--allow-other-clients")]);
    it.pair.redis("SET lock:forever me");
    it.run("prepare --to cluster --allow-other-clients").expect_success();
    assert_eq!((it.open_sides(), other("GET theirs")), ([true, false], "them".to_owned()));
    it.run("move --to cluster").expect_success();
    assert!(it.node("TTL lock:forever").parse::<u64>().unwrap() > 86_000);
}

#[test]
fn resumed_move_rejects_a_mistyped_pattern() {
    let Some(it) = Move::start(&[], "") else { return };
    it.run("prepare --to cluster").expect_success();
    // The state that an interrupted move leaves. Only a complete one writes the marker with the record's id.
    for arguments in ["move --to cluster", "move --to redis"] {
        it.run(arguments).expect_success();
    }
    let backup = std::fs::read_to_string(it.back_up()).unwrap().replace('\\', "");
    let id = backup.split_once(r#""id":"#).unwrap().1.split_once(',').unwrap().0;
    it.pair.redis(&format!("SET leasehold:closed:locks {id}"));
    it.pair.redis("ACL SETUSER locks off");
    assert!(!it.node("PING").contains("use that Redis"));

    let mistyped = it.pair.run(&it.arguments("move --to cluster --allow-unmatched").replace("lock:*", "locks:*"));
    assert!(mistyped.stdout.contains("match no lock"), "{mistyped:?}");
    assert_fails(mistyped, 65, "both sides may be closed");
    assert_eq!(it.open_sides(), [false, false]);
    it.run("move --to cluster").expect_success();
    assert_eq!(it.node("GET lock:a"), "me");
}

#[test]
fn busy_client_of_another_user_stops_the_move_but_a_cache_does_not() {
    let Some(it) = Move::start(&[], "") else { return };
    it.run("prepare --to cluster").expect_success();
    let start = |program: &str, arguments: &str| {
        let mut client = Command::new(program);
        client.args(["-p", port(&it.pair.redis_address)]).args(arguments.split(' '));
        KilledOnDrop(BackgroundProcess::start(&mut client))
    };
    let _application = start("redis-cli", "--user locks --pass sesame -r -1 -i 0.05 SET lock:a me NX EX 600");
    let _cache = start("redis-cli", "-r -1 -i 0.05 SET cache:a lock:a");
    // A failed try-lock changes no key. The second client connects anew for each command, as PHP does.
    for (keeps_alive, problem) in [("1", "logs in as \"default\""), ("0", "lock:a")] {
        let arguments = format!("-k {keeps_alive} -c 1 -n 1000000000 -q SETNX lock:a you");
        it.pair.redis("CONFIG RESETSTAT");
        let _other = start("redis-benchmark", &arguments);
        eventually("the client runs", || it.pair.redis("INFO commandstats").contains("setnx"));
        let moved = it.run("move --to cluster");
        assert!(moved.code == 65 && format!("{}{}", moved.stdout, moved.stderr).contains(problem), "{moved:?}");
        assert_eq!(it.open_sides(), [true, false]);
    }
    let _application = start("redis-cli", "--user locks --pass sesame -r -1 -i 0.05 SET lock:a me NX EX 600");
    eventually("the application is connected", || it.pair.redis("CLIENT LIST").contains("user=locks"));
    it.run("move --to cluster").expect_success();
}

#[test]
fn redis_with_a_module_keeps_its_config_file() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("module.c"), MODULE).unwrap();
    run(Command::new("cc").args(["-shared", "-fPIC", "-o", "module.so", "module.c"]).current_dir(&dir))
        .expect_success();
    let Some(it) = Move::start(&["--loadmodule", dir.path().join("module.so").to_str().unwrap()], "") else { return };
    assert_fails(it.run("prepare --to cluster"), 65, "give Redis an aclfile");
    assert_eq!(std::fs::read_to_string(it.dir.path().join("redis.conf")).unwrap(), USERS);
    assert_eq!(it.open_sides(), [true, true]);
    assert!(it.run("prepare --to cluster --force").expect_success().stderr.contains("--force adds the module"));
    it.run("move --to cluster").expect_success();
}

#[test]
fn closed_namespace_does_not_fail_the_sentinel_connection_of_another_database() {
    let Some(pair) = Pair::start_with(&[], &[]) else { return };
    pair.redis("SET lock:a me EX 600");
    let Pair { redis_address, node_address, .. } = &pair;
    let flags = format!("--no-counters --cut-manually --redis {redis_address} --cluster {node_address}");
    pair.run(&format!("prepare --to cluster lock:* {flags}")).expect_success();
    assert!(pair.node("PING").starts_with(CLOSED));
    pair.run("map 1 other").expect_success();
    assert_eq!(pair.node("PING"), "PONG");
    assert!(pair.node("SET lock:a you NX EX 9").starts_with(CLOSED));
    assert_eq!(pair.node("-n 1 SET lock:a you NX EX 9"), "OK");
}

#[test]
fn weaker_certificates_need_a_flag() {
    let (authority, tls_address) = (CertificateAuthority::new(), free_address());
    let [_, certificate, _, key, _, ca] = &authority.issue("server", |it| it.subject_alt_names.clear());
    let flags = ["--tls-cert-file", certificate, "--tls-key-file", key, "--tls-auth-clients", "no"];
    let Some(mut it) = Move::start(&[&flags[..], &["--tls-port", port(&tls_address)]].concat(), "") else { return };
    it.pair.redis_address = format!("rediss://{tls_address}");
    let prepare = |flags: &str| it.run(format!("prepare --to cluster --dry-run {flags}").trim());
    assert_fails(prepare(&format!("--redis-tls-ca {ca}")), 69, "--redis-tls-verify");
    assert_fails(prepare("--redis-tls-verify ca"), 69, "check --redis-tls-ca");
    for flags in [format!("--redis-tls-ca {ca}"), format!("--redis-tls-ca {certificate}")] {
        prepare(&format!("{flags} --redis-tls-verify ca")).expect_success();
    }
    prepare("--redis-tls-verify none").expect_success();
    let mut command = it.pair.cluster.command(["redis"]);
    command.args(it.arguments("prepare --to cluster --redis-tls-verify ca").split(' '));
    run(command.current_dir(it.pair.cluster.dir.path()).env("SSL_CERT_FILE", ca)).expect_success();
}
