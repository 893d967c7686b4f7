//! Tests for `leasehold redis open` and `finish`, which decide whether a restored namespace is open.

use super::{CLOSED, Move};
use crate::support::{Cluster, assert_fails, eventually};

#[test]
fn restored_namespace_stays_closed_until_an_operator_opens_it() {
    let Some(mut it) = Move::start(&[], "") else { return };
    for arguments in ["prepare --to cluster", "move --to cluster"] {
        it.run(arguments).expect_success();
    }
    it.back_up();
    for has_redis in [true, false] {
        it.restore();
        assert_fails(it.pair.run("finish"), 65, "does not serve these locks");
        eventually("the report", || {
            let health = it.pair.cluster.run(["cluster", "health"]);
            health.code == 75 && health.stdout.contains("is closed to Redis clients")
        });
        let reply = it.node("SET lock:a you NX EX 9");
        assert!(reply.contains("the cluster was restored, and Redis may own"), "{reply:?}");
        let status = it.pair.cluster.run(["cluster", "status", "-o", "json"]).json();
        assert_eq!(status["closed_namespaces"][0]["owner"], "unknown");
        assert_fails(it.run("move --to redis --cut-manually"), 65, "the owner of the locks is unknown");
        it.pair
            .run(&if has_redis { it.arguments("move --to cluster") } else { "open --force".to_owned() })
            .expect_success();
        eventually("the cluster grants", || it.node("SET lock:a you EX 9") == "OK");
        it.pair.cluster.run(["cluster", "health", "--wait", "30s"]).expect_success();
    }
}

#[test]
fn open_and_finish_accept_the_lock_user_of_the_move() {
    let Some(mut it) = Move::start(&[], "") else { return };
    for arguments in ["prepare --to cluster", "move --to cluster"] {
        it.run(arguments).expect_success();
    }
    it.back_up();
    it.restore();
    for command in ["open --force", "finish"] {
        let mistyped = it.pair.run(&format!("{command} --lock-user lokcs"));
        assert_fails(mistyped, 65, r#"no move of the user "lokcs", only of all users (--lock-user "locks")"#);
    }
    it.pair.run("open --force --lock-user locks").expect_success();
    eventually("the cluster grants", || it.node("SET lock:b you NX EX 600") == "OK");
    assert_fails(it.pair.run("open --force --lock-user locks"), 65, "is not closed");
    it.pair.run("finish --lock-user locks").expect_success();
}

#[test]
fn open_and_finish_change_only_the_selected_move() {
    let Some(it) = Move::start(&[], "") else { return };
    it.pair.redis("ACL SETUSER jobs on >sesame ~job:* +@all");
    it.pair.redis("SET job:a me EX 600");
    // The second application is `jobs` on Redis, and `other` on the nodes.
    let first = it.arguments("prepare --to cluster --allow-other-clients --allow-other-login --allow-unmatched");
    let second = first.replace("lock:*", "job:*").replace("user locks", "user jobs").replace("locks:", "other:");
    for arguments in [first, second] {
        it.pair.run(&arguments).expect_success();
    }
    for command in ["open --force", "finish"] {
        assert_fails(it.pair.run(command), 64, r#"moves of the user "locks", the user "other": choose one"#);
    }
    let opened = it.pair.run("open --force --lock-user jobs").expect_success();
    assert!(opened.stderr.contains(r#"closed to the user "locks""#), "{opened:?}");
    assert_eq!(it.pair.node("--user other --pass sesame PING"), "PONG");
    assert!(it.node("PING").starts_with(CLOSED));
    assert_fails(it.pair.run("open --force --lock-user other"), 65, r#"closed only to the user "locks""#);
    assert_fails(it.pair.run("finish --lock-user locks"), 65, "does not serve these locks");
    it.pair.run("finish --lock-user other").expect_success();
    it.pair.run("open --force").expect_success();
    assert_eq!(it.open_sides(), [true, true]);
}

#[test]
fn finished_move_stays_open_after_a_restore_and_can_be_reversed() {
    let Some(mut it) = Move::start(&[], "") else { return };
    assert_fails(it.pair.run("finish"), 65, "has no move");
    it.run("prepare --to cluster").expect_success();
    assert_fails(it.pair.run("finish"), 65, "does not serve these locks");
    it.run("move --to cluster").expect_success();
    for arguments in ["finish", "finish --lock-user locks"] {
        it.pair.run(arguments).expect_success();
    }
    it.back_up();
    it.restore_with(|backup, flags| {
        let cluster = Cluster::start_empty(1, flags);
        cluster.run(["cluster", "init", "--from", backup]).expect_success();
        cluster
    });
    eventually("the record is restored", || it.node("INFO move").contains("owner:cluster"));
    assert!(it.node("INFO move").contains("serving:0"), "the grace period is in progress");
    it.restore();
    eventually("the cluster grants", || it.node("SET lock:b you NX EX 600") == "OK");
    assert!(it.node("INFO move").contains("serving:1"));
    for arguments in ["move --to redis", "move --to cluster", "prepare --to cluster"] {
        assert_fails(it.run(arguments), 65, "is finished");
    }

    assert!(it.run("prepare --to redis").expect_success().stderr.contains("take a new backup"));
    it.run("move --to redis").expect_success();
    // The operator has not taken it.
    it.restore();
    eventually("the cluster closes again", || it.run("prepare --to cluster --force").code == 0);
    assert_eq!((it.open_sides(), it.pair.redis("GET lock:b")), ([true, false], "you".to_owned()));
}
