//! Tests for the lock subcommands against a real node, with table and JSON output.

use std::fs::File;

use serde_json::{Value, json};

use crate::support::{BackgroundProcess, Cluster, eventually, run, sorted_keys};

#[test]
fn lock_lifecycle_from_acquire_to_release() {
    let cluster = Cluster::start();
    let acquired = cluster.run(["acquire", "orders", "--ttl", "20s", "--owner", "alice", "-o", "json"]);
    assert_eq!(acquired.code, 0, "{acquired:?}");
    let acquired = acquired.json();
    for key in ["acquired", "holder", "lease", "token", "ttl_ms", "grants", "reason"] {
        assert!(sorted_keys(&acquired).contains(&key), "{key} in {acquired}");
    }
    assert_eq!(
        (&acquired["acquired"], &acquired["ttl_ms"], &acquired["holder"]),
        (&json!(true), &json!(20_000), &Value::Null)
    );
    let (token, lease) = (acquired["token"].as_str().unwrap(), acquired["lease"].as_str().unwrap());
    token.parse::<u64>().unwrap();
    assert_eq!(acquired["grants"], json!([{ "name": "orders", "mode": "exclusive", "token": token }]));

    let denied = cluster.run(["acquire", "orders", "--try", "-o", "json"]);
    assert_eq!(denied.code, 75);
    assert!(denied.stderr.contains("held by alice"), "{denied:?}");
    let denied = denied.json();
    assert_eq!((&denied["acquired"], &denied["token"]), (&json!(false), &Value::Null));
    assert_eq!((&denied["reason"], &denied["name"]), (&json!("held"), &json!("orders")));
    assert_eq!((&denied["holder"]["owner"], &denied["holder"]["token"]), (&json!("alice"), &json!(token)));

    let lock = cluster.get_lock("orders");
    let holder = &lock["holders"][0];
    for key in ["held_ms", "lease", "left_ms", "metadata", "mode", "owner", "token", "value", "version"] {
        assert!(sorted_keys(holder).contains(&key), "{key} in {holder}");
    }
    assert_eq!((&holder["mode"], &holder["lease"]), (&json!("exclusive"), &json!(lease)));

    let renewed = cluster.run(["renew", lease, "--ttl", "1m", "-o", "json"]);
    assert_eq!(renewed.code, 0, "{renewed:?}");
    assert_eq!(renewed.json(), json!({ "lease": lease, "ttl_ms": 60_000 }));

    let released = cluster.run(["release", "orders", token, "-o", "json"]);
    assert_eq!((released.code, released.json()), (0, json!({ "released": true, "reason": null })));
    let again = cluster.run(["release", "orders", token, "-o", "json"]);
    assert_eq!((again.code, again.json()), (0, json!({ "released": false, "reason": "released" })));
    assert!(again.stderr.contains("is not held with token"), "{again:?}");
    let ended = cluster.run(["renew", lease]);
    assert_eq!(ended.code, 65, "{ended:?}");

    let (later, _) = cluster.acquire("orders");
    assert!(later.parse::<u64>().unwrap() > token.parse().unwrap());
}

#[test]
fn ls_and_get_print_table_or_json() {
    let cluster = Cluster::start();
    let (token, lease) = cluster.acquire("orders/1");
    cluster.acquire("orders/2");
    cluster.acquire("users");
    let table = cluster.run(["ls", "orders/"]);
    assert_eq!(table.code, 0);
    let lines: Vec<&str> = table.stdout.lines().collect();
    assert!(lines[0].starts_with("LOCK") && lines.len() == 3, "{table:?}");
    assert!(lines[1].starts_with("orders/1") && lines[1].contains(&token), "{table:?}");
    let listed = cluster.run(["ls", "-o", "json"]).json();
    let names: Vec<&str> = listed.as_array().unwrap().iter().map(|lock| lock["name"].as_str().unwrap()).collect();
    assert_eq!(names, ["orders/1", "orders/2", "users"]);
    assert!(cluster.run(["get", "orders/1"]).stdout.contains(&lease));
    assert_eq!(cluster.run(["ls", "--namespace", "elsewhere", "-o", "json"]).json(), json!([]));
    let not_held = cluster.run(["get", "free"]);
    assert_eq!(not_held.code, 0);
    assert!(not_held.stderr.contains("free is not held"), "{not_held:?}");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /dev/full")]
fn stdout_write_failure_exits_70() {
    let cluster = Cluster::start();
    let full = File::options().write(true).open("/dev/full").unwrap();
    let acquired = run(cluster.command(["acquire", "orders"]).stdout(full));
    assert_eq!(acquired.code, 70, "the token was not printed: {acquired:?}");
    assert!(acquired.stderr.contains("cannot write to standard output: No space left"), "{acquired:?}");
}

#[test]
fn multiple_locks_are_acquired_and_released_atomically() {
    let cluster = Cluster::start();
    let acquired = cluster.run(["acquire", "a", "b", "-o", "json"]).json();
    assert_eq!(
        (&acquired["acquired"], &acquired["token"]),
        (&json!(true), &Value::Null),
        "two locks have no single token"
    );
    let token = |at: usize| acquired["grants"][at]["token"].as_str().unwrap().to_owned();
    assert_eq!((&acquired["grants"][0]["name"], &acquired["grants"][1]["name"]), (&json!("a"), &json!("b")));

    let table = cluster.run(["acquire", "c", "d"]);
    let lines: Vec<&str> = table.stdout.lines().collect();
    assert!(lines.len() == 3 && lines[1].starts_with("c ") && lines[2].starts_with("d "), "{table:?}");
    let denied = cluster.run(["acquire", "free", "b", "--try", "-o", "json"]);
    assert_eq!((denied.code, &denied.json()["name"]), (75, &json!("b")), "{denied:?}");
    assert_eq!(cluster.holder_count("free"), 0, "all or nothing");

    let stale = "1";
    let none = cluster.run(["release", "a", &token(0), "b", stale, "--all-or-nothing", "-o", "json"]);
    assert_eq!(none.code, 76, "{none:?}");
    assert_eq!((&none.json()[0]["released"], &none.json()[0]["still_held"]), (&json!(false), &json!(true)));
    assert!(none.stderr.contains("a is still held"), "{none:?}");
    let both = cluster.run(["release", "a", &token(0), "b", &token(1), "-o", "json"]).json();
    assert_eq!((&both[0]["released"], &both[1]["released"]), (&json!(true), &json!(true)));
    assert_eq!((&both[0]["name"], &both[1]["name"]), (&json!("a"), &json!("b")));
}

#[test]
fn shared_lock_admits_readers_and_semaphore_enforces_limit() {
    let cluster = Cluster::start();
    for owner in ["one", "two"] {
        let acquired = cluster.run(["acquire", "r", "--shared", "--try", "--owner", owner]);
        assert!(acquired.code == 0 && acquired.stdout.contains("shared"), "{acquired:?}");
    }
    assert_eq!(cluster.run(["acquire", "r", "--try"]).code, 75, "readers block a writer");
    assert_eq!(cluster.holder_count("r"), 2);

    let acquired = cluster.run(["acquire", "p", "--permits", "2", "--limit", "3", "--try"]);
    assert!(acquired.code == 0 && acquired.stdout.contains("permits 2/3"), "{acquired:?}");
    assert_eq!(cluster.run(["acquire", "p", "--permits", "2", "--limit", "3", "--try"]).code, 75);
    let last = cluster.run(["acquire", "p", "--permits", "1", "--limit", "3", "--try", "-o", "json"]).json();
    assert_eq!((&last["grants"][0]["permits"], &last["grants"][0]["limit"]), (&json!(1), &json!(3)));
    let other = cluster.run(["acquire", "p", "--permits", "1", "--limit", "9", "--try"]);
    assert_eq!(other.code, 65, "{other:?}");
    assert!(other.stderr.contains("limit of 3") && other.stderr.contains('9'), "{other:?}");
    let listed = cluster.run(["ls"]).stdout;
    assert!(listed.contains("permits 3/3") && listed.contains("2 holders"), "{listed}");
}

#[test]
fn convert_changes_mode_without_releasing_lock() {
    let cluster = Cluster::start();
    let (token, lease) = cluster.acquire("a");
    let shared = cluster.run(["convert", "a", &token, "--to", "shared", "-o", "json"]);
    assert_eq!(shared.code, 0, "{shared:?}");
    let shared = shared.json();
    assert_eq!((&shared["grants"][0]["mode"], &shared["lease"]), (&json!("shared"), &json!(lease)));
    let shared = shared["token"].as_str().unwrap();
    assert_ne!(shared, token);

    let other = cluster.run(["acquire", "a", "--shared", "--owner", "reader", "-o", "json"]).json();
    let tried = cluster.run(["convert", "a", shared, "--to", "exclusive", "--try", "-o", "json"]);
    assert_eq!((tried.code, &tried.json()["reason"]), (75, &json!("held")), "{tried:?}");
    let late = cluster.run(["convert", "a", shared, "--to", "exclusive", "--wait", "200ms", "-o", "json"]);
    assert_eq!((late.code, &late.json()["reason"]), (75, &json!("timed_out")), "{late:?}");
    let waiting =
        BackgroundProcess::start(&mut cluster.command(["convert", "a", shared, "--to", "exclusive", "-o", "json"]));
    eventually("the upgrade in the queue", || cluster.get_lock("a")["waiters"][0]["converts"] == shared);
    let table = cluster.run(["get", "a"]).stdout;
    assert!(table.contains("waiter 1"), "{table}");

    // Two holders that both upgrade would wait for each other forever.
    let second = other["token"].as_str().unwrap();
    let deadlock = cluster.run(["convert", "a", second, "--to", "exclusive", "-o", "json"]);
    assert_eq!((deadlock.code, &deadlock.json()["reason"]), (75, &json!("deadlock")), "{deadlock:?}");
    assert!(deadlock.stderr.contains("deadlock") && deadlock.stderr.contains("waits for a"), "{deadlock:?}");
    assert_eq!(cluster.run(["release", "a", second]).code, 0);
    let upgraded = waiting.wait();
    assert_eq!((upgraded.code, &upgraded.json()["grants"][0]["mode"]), (0, &json!("exclusive")), "{upgraded:?}");

    let stale = cluster.run(["convert", "a", shared, "--to", "exclusive"]);
    assert_eq!(stale.code, 65, "{stale:?}");
    assert!(stale.stderr.contains("no longer held"), "{stale:?}");
}

#[test]
fn force_release_records_reason_and_applies_lock_delay() {
    let cluster = Cluster::start();
    let acquired = cluster.run(["acquire", "a", "--lock-delay", "1m", "--owner", "alice", "-o", "json"]).json();
    let token = acquired["token"].as_str().unwrap();
    let forced = cluster.run(["force-release", "a", token, "--reason", "host is gone", "-o", "json"]);
    assert_eq!((forced.code, forced.json()), (0, json!({ "released": true, "reason": null })));
    let again = cluster.run(["force-release", "a", token, "--reason", "host is gone", "-o", "json"]);
    assert_eq!((again.code, again.json()), (0, json!({ "released": false, "reason": "forced" })));

    let lock = cluster.get_lock("a");
    assert!(lock["delay_left_ms"].as_u64().unwrap() > 50_000, "{lock}");
    let lost = &lock["last_lost"];
    assert_eq!(
        (&lost["token"], &lost["reason"], &lost["note"]),
        (&json!(token), &json!("forced"), &json!("host is gone"))
    );
    let output = cluster.run(["get", "a"]);
    assert!(output.stderr.contains("lock delay") && output.stderr.contains("force-released"), "{output:?}");
    assert!(output.stderr.contains("ago (host is gone)"), "{output:?}");
    let delayed = cluster.run(["acquire", "a", "--try", "-o", "json"]);
    assert_eq!(delayed.code, 75, "{delayed:?}");
    assert!(delayed.json()["delay_left_ms"].as_u64().unwrap() > 50_000 && delayed.stderr.contains("lock delay"));
    assert!(cluster.run(["ls"]).stdout.contains("delayed"));
}

#[test]
fn check_reports_whether_token_is_current() {
    let cluster = Cluster::start();
    let (token, _) = cluster.acquire("a");
    let current = cluster.run(["check", "a", &token, "-o", "json"]);
    assert_eq!((current.code, &current.json()["current"]), (0, &json!(true)));
    assert_eq!(current.json()["mode"], "exclusive");
    assert!(cluster.run(["check", "a", &token]).stdout.contains("yes"));
    cluster.run(["release", "a", &token]);
    let past = cluster.run(["check", "a", &token, "-o", "json"]);
    assert_eq!(
        (past.code, &past.json()["current"], &past.json()["lost"]["reason"]),
        (65, &json!(false), &json!("released"))
    );
    let never = cluster.run(["check", "a", "7"]);
    assert_eq!(never.code, 65, "{never:?}");
    assert!(never.stdout.contains("no") && never.stderr.contains("not held with token 7"), "{never:?}");
}

#[test]
fn set_value_requires_current_version() {
    let cluster = Cluster::start();
    let acquired = cluster.run(["acquire", "a", "--value", "first", "--metadata", "host=h", "-o", "json"]).json();
    let token = acquired["token"].as_str().unwrap();
    let set = cluster.run(["set-value", "a", token, "second", "--version", "0", "-o", "json"]);
    assert_eq!((set.code, set.json()), (0, json!({ "set": true, "version": 1, "reason": null })));
    let holder = cluster.get_lock("a")["holders"][0].clone();
    assert_eq!(
        (&holder["value"], &holder["version"], &holder["metadata"]),
        (&json!("second"), &json!(1), &json!("host=h"))
    );
    let late = cluster.run(["set-value", "a", token, "third", "--version", "0", "-o", "json"]);
    assert_eq!((late.code, late.json()), (65, json!({ "set": false, "version": 1, "reason": null })), "{late:?}");
    assert!(cluster.run(["set-value", "a", token, "third", "--version", "1"]).stdout.contains("true"));
    cluster.run(["release", "a", token]);
    let gone = cluster.run(["set-value", "a", token, "x", "--version", "2", "-o", "json"]);
    assert_eq!(
        (gone.code, gone.json()),
        (65, json!({ "set": false, "version": null, "reason": "released" })),
        "{gone:?}"
    );
}

#[test]
fn waiting_acquire_times_out_with_75_or_is_granted() {
    let cluster = Cluster::start();
    let (token, _) = cluster.acquire("a");
    let late = cluster.run(["acquire", "a", "--wait", "200ms", "-o", "json"]);
    assert_eq!((late.code, &late.json()["acquired"], &late.json()["reason"]), (75, &json!(false), &json!("timed_out")));
    assert_eq!(late.json()["holder"]["token"], json!(token));
    assert_eq!(cluster.waiter_count("a"), 0);

    let waiting = BackgroundProcess::start(&mut cluster.command(["acquire", "a", "--metadata", "me", "-o", "json"]));
    eventually("the queue", || cluster.waiter_count("a") == 1);
    let waiter = cluster.get_lock("a")["waiters"][0].clone();
    assert_eq!(
        (&waiter["position"], &waiter["mode"], &waiter["metadata"]),
        (&json!(1), &json!("exclusive"), &json!("me"))
    );
    assert_eq!(cluster.run(["release", "a", &token]).code, 0);
    let granted = waiting.wait();
    assert_eq!(granted.code, 0, "{granted:?}");
    assert!(granted.json()["token"].as_str().unwrap().parse::<u64>().unwrap() > token.parse().unwrap());
}

#[test]
fn ls_longest_wait_sorts_by_wait_time() {
    let cluster = Cluster::start();
    let held = ["a", "b", "c"].map(|name| (name, cluster.acquire(name).0));
    let waits = ["c", "a"].map(|name| {
        let waiting = BackgroundProcess::start(&mut cluster.command(["acquire", name]));
        eventually("the queue", || cluster.waiter_count(name) == 1);
        waiting
    });
    let table = cluster.run(["ls", "--longest-wait"]);
    let lines: Vec<&str> = table.stdout.lines().collect();
    assert!(lines.len() == 3 && lines[0].ends_with("LONGEST WAIT"), "{table:?}");
    assert!(lines[1].starts_with("c ") && lines[2].starts_with("a "), "{table:?}");
    let first = cluster.run(["ls", "--longest-wait", "--limit", "1", "-o", "json"]).json();
    assert_eq!((first.as_array().unwrap().len(), &first[0]["name"]), (1, &json!("c")));
    let all = cluster.run(["ls", "--all-namespaces", "--namespace", "another"]);
    let rows: Vec<Vec<&str>> = all.stdout.lines().map(|line| line.split_whitespace().take(2).collect()).collect();
    assert_eq!(rows, [["NAMESPACE", "LOCK"], ["default", "c"], ["default", "a"]], "{all:?}");
    for (name, token) in held {
        cluster.run(["release", name, &token]);
    }
    assert_eq!(waits.map(|waiting| waiting.wait().code), [0, 0]);
}

#[test]
fn history_shows_holders_and_outcomes() {
    let cluster = Cluster::start();
    let (first, _) = cluster.acquire("a");
    assert_eq!(cluster.run(["force-release", "a", &first, "--reason", "stuck"]).code, 0);
    let (second, _) = cluster.acquire("a");
    let table = cluster.run(["history", "a"]);
    let [_header, newer, older] = table.stdout.lines().collect::<Vec<_>>()[..] else { panic!("{table:?}") };
    assert!(newer.contains(&second) && newer.ends_with("still held"), "{table:?}");
    assert!(older.contains(&first) && older.ends_with("force-released: stuck"), "{table:?}");
    assert!(table.stderr.contains("history starts at 20"), "{table:?}");
    assert!(table.stderr.contains("can be dated too late"), "{table:?}");
    let newest = cluster.run(["history", "a", "--limit", "1", "-o", "json"]).json();
    assert_eq!((&newest["entries"][0]["token"], &newest["truncated"]), (&json!(second), &json!(true)));
}

#[test]
fn unknown_lease_or_token_of_other_lock_exits_65() {
    let cluster = Cluster::start();
    let (token, _) = cluster.acquire("a");
    cluster.acquire("b");
    let foreign = cluster.run(["release", "b", &token]);
    assert_eq!(foreign.code, 65, "{foreign:?}");
    let unknown = cluster.run(["renew", "00000000000000ff"]);
    assert_eq!(unknown.code, 65, "{unknown:?}");
    assert_eq!(cluster.run(["convert", "b", &token, "--to", "shared"]).code, 65);
    assert_eq!(cluster.run(["force-release", "b", &token, "--reason", "x"]).code, 65);
    assert_eq!(cluster.run(["acquire", "b", "--try"]).code, 75, "still held");
}

#[test]
fn debug_log_dumps_log_of_stopped_node() {
    let mut cluster = Cluster::start();
    cluster.acquire("a");
    let data = cluster.data_dir();
    let running = run(crate::support::leasehold().args(["debug", "log", "--data-dir", &data]));
    assert_eq!(running.code, 64, "{running:?}");
    assert_eq!(cluster.stop_first_node(), 0);
    let log = run(crate::support::leasehold().args(["debug", "log", "--data-dir", &data]));
    assert_eq!(log.code, 0, "{log:?}");
    let entries: Vec<Value> = log.stdout.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert!(entries.iter().any(|entry| entry["outcomes"].to_string().contains("Granted")), "{log:?}");
}

#[test]
fn get_reports_whether_holder_has_renewed() {
    let cluster = Cluster::start();
    let grant = cluster.run(["acquire", "a", "--owner", "pod-7", "--ttl", "1h", "-o", "json"]).json();
    let expect_notice = |text: &str| eventually(text, || cluster.run(["get", "a"]).stderr.contains(text));
    expect_notice("pod-7 has never renewed its lease (TTL 1h)");
    cluster.run(["renew", grant["lease"].as_str().unwrap(), "--ttl", "2h"]).expect_success();
    expect_notice("pod-7 last renewed its lease about ");
    expect_notice(" ago (TTL 2h)\n");
}

#[test]
fn release_of_a_lost_lock_exits_with_76() {
    let cluster = Cluster::start();
    let short = cluster.run(["acquire", "a", "--ttl", "100ms", "-o", "json"]).json();
    let expired = short["token"].as_str().unwrap();
    let (forced, _) = cluster.acquire("b");
    cluster.run(["force-release", "b", &forced, "--reason", "stuck"]).expect_success();
    let next = cluster.run(["acquire", "a", "--wait", "30s", "-o", "json"]).json();
    let released = next["token"].as_str().unwrap();
    // From the second round on, the lock's last holder is no longer the one that expired.
    for _ in 0..2 {
        assert_eq!(cluster.run(["release", "a", expired]).code, 76);
        assert_eq!(cluster.run(["release", "b", &forced, "-o", "json"]).code, 76);
        assert_eq!(cluster.run(["release", "a", released]).code, 0);
        assert_eq!(cluster.run(["release", "a", released, "b", &forced]).code, 76);
        cluster.run(["lock", "a", "--", "true"]).expect_success();
    }
}
