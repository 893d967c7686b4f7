//! Tests for `top`, `rate-limit` and `ls -A`, and for what a client sees of other namespaces.

use rustix::process::Signal;
use serde_json::json;

use crate::access::SecuredCluster;
use crate::support::{BackgroundProcess, Cluster, assert_fails, eventually};

#[test]
fn top_prints_once_when_piped() {
    let cluster = Cluster::start();
    for code in [0, 75, 75] {
        assert_eq!(cluster.run(["acquire", "invoices", "--try", "--namespace", "billing"]).code, code);
    }
    let lock = &cluster.run(["top", "-o", "json"]).json()["contended_locks"][0];
    assert!(lock["name"] == "invoices" && lock["contended"] == 2, "{lock}");
    let piped = cluster.run(["top"]).stdout;
    assert!(piped.contains("invoices") && !piped.contains('\x1b'), "{piped}");
    assert!(!cluster.run(["top", "--namespace", "default"]).expect_success().stdout.contains("invoices"));
}

#[test]
fn top_lists_the_longest_wait_among_locks_that_are_more_contended() {
    let cluster = Cluster::start();
    let mut waiters = Vec::new();
    for (names, count) in [(&["payroll"][..], 1), (&["a", "b", "c", "d", "e"][..], 2)] {
        let acquire = || BackgroundProcess::start(cluster.command(["acquire", "--ttl", "1h"]).args(names));
        acquire().wait().expect_success();
        waiters.extend((0..count).map(|_| acquire()));
        eventually("the requests are queued", || {
            cluster.run(["get", names[0], "-o", "json"]).json()["waiter_count"] == count
        });
    }
    let top = cluster.run(["top", "--limit", "5", "-o", "json"]).json();
    let locks = top["contended_locks"].as_array().unwrap();
    assert!(locks.len() == 5 && locks.iter().any(|lock| lock["name"] == "payroll"), "{top}");
    for waiter in waiters {
        waiter.signal(Signal::KILL);
        waiter.wait();
    }
}

#[test]
fn ls_lists_uncontended_locks_of_all_namespaces_only_on_request() {
    let cluster = Cluster::start();
    cluster.run(["acquire", "invoices", "--namespace", "billing"]).expect_success();
    let contended = cluster.run(["ls", "-A"]);
    assert!(contended.stdout.lines().count() == 1 && contended.stderr.contains("ls -A --all"), "{contended:?}");
    let all = cluster.run(["ls", "-A", "--all"]).stdout;
    assert!(all.contains("HELD") && all.contains("billing    invoices"), "{all}");
    let held_longer_than = |age| cluster.run(["ls", "-A", "--held-longer-than", age, "-o", "json"]).json();
    eventually("the lock is listed", || held_longer_than("1ms")[0]["name"] == "invoices");
    assert_eq!(held_longer_than("1h"), json!([]));
}

#[test]
fn rate_limits_are_set_listed_removed_and_audited() {
    let mut fixture = SecuredCluster::start();
    fixture.grant("batch", "jobs");
    let cluster = &mut fixture.cluster;
    assert_fails(cluster.run(["rate-limit", "set", "typo", "5"]), 64, "access ls");
    for per_second in ["9", "5"] {
        let printed = cluster.run(["rate-limit", "set", "batch", per_second]).expect_success();
        assert_eq!(printed.stdout, format!("PRINCIPAL  ACQUIRES PER SECOND PER NODE\nbatch      {per_second}\n"));
    }
    assert_eq!(
        cluster.run(["rate-limit", "ls", "-o", "json"]).json(),
        json!([{"principal": "batch", "per_second": 5}])
    );
    for removed in [true, false] {
        assert_eq!(cluster.run(["rate-limit", "remove", "batch", "-o", "json"]).json()["removed"], removed);
    }
    let log = cluster.stop_all_and_read_logs(Signal::TERM).concat();
    for action in ["set_rate_limit", "remove_rate_limit"] {
        assert!(log.lines().any(|line| [action, "batch", "done"].iter().all(|word| line.contains(word))), "{log}");
    }
}

#[test]
fn client_sees_nothing_of_other_namespaces() {
    let fixture = SecuredCluster::start();
    let [billing, _] = ["billing", "payroll"].map(|team| {
        let (principal, lock) = (format!("{team}-app"), format!("{team}-job"));
        let token = fixture.grant(&principal, team);
        fixture.cluster.run(["track", &lock, "--namespace", team]).expect_success();
        fixture.cluster.run(["rate-limit", "set", &principal, "1000"]).expect_success();
        for code in [0, 75] {
            assert_eq!(fixture.run(Some(&token), &["acquire", &lock, "--try", "--namespace", team]).code, code);
        }
        token
    });
    let as_billing = |line: &str| fixture.run(Some(&billing), &line.split(' ').collect::<Vec<_>>());
    for line in ["tracked -A -o json", "top -o json", "ls -A --all", "history billing-job --namespace billing"] {
        let shown = as_billing(line).expect_success().stdout;
        assert!(shown.contains("billing-app") && !shown.contains("payroll"), "{line}: {shown}");
    }
    assert!(fixture.cluster.run(["top"]).stdout.contains("payroll-app"));
    assert_eq!(as_billing("rate-limit ls -o json").json(), json!([]));
    for line in ["tracked --namespace payroll", "top --namespace payroll", "untrack payroll-job --namespace payroll"] {
        assert_eq!(as_billing(line).code, 65, "{line}");
    }
    let unknown = as_billing("rate-limit set unknown 1");
    assert_fails(as_billing("rate-limit set payroll-app 1"), 65, &unknown.stderr);
}
