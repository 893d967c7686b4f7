//! Tests for `leasehold cluster init`.

use std::fs::File;
use std::io::Write as _;
use std::net::TcpListener;

use leasehold_consensus::Backup;
use leasehold_state_machine::Limit;
use rustix::process::Signal;

use crate::support::{
    Cluster, RunOutput, assert_fails, eventually, generate_secret_file, http_get, leasehold, mock_server, run,
};

const ADVICE: &str = "run `leasehold cluster init --from BACKUP`. Only for a cluster that has never served";
const UNIDENTIFIED: &str = "but cannot be identified";

/// Writes `text` to a file in the cluster's directory, and returns its path.
fn save(cluster: &Cluster, name: &str, text: &str) -> String {
    let path = cluster.dir.path().join(name);
    std::fs::write(&path, text).unwrap();
    path.to_str().unwrap().to_owned()
}

fn save_backup(cluster: &Cluster) -> String {
    save(cluster, "backup", &cluster.run(["cluster", "backup"]).expect_success().stdout)
}

fn assert_prints(output: RunOutput, text: &str) {
    assert!(output.code == 0 && output.stdout.contains(text), "{output:?}");
}

#[test]
fn empty_nodes_report_what_to_run_until_init_forms_the_cluster() {
    let cluster = Cluster::start_empty(3, &["--join"]);
    let http = cluster.listen_addresses()[2];
    eventually("the node is not ready", || http_get(http, "/readyz").contains(ADVICE));
    assert!(http_get(http, "/metrics").contains("\nleasehold_awaiting_init 1\n"));
    eventually("the status has the advice", || cluster.run(["cluster", "status"]).stderr.contains(ADVICE));
    assert!(!cluster.run(["cluster", "status"]).stderr.contains("format level"), "an empty node has none");
    let health = cluster.run(["cluster", "health"]);
    assert!(health.code == 69 && health.stdout.contains(ADVICE), "{health:?}");
    assert_fails(cluster.run(["cluster", "backup"]), 69, ADVICE);
    let third = cluster.listen_addresses()[6];
    cluster.run(["cluster", "can-stop", "--wait", "1m", "--endpoints", third]).expect_success();

    assert_prints(cluster.run(["cluster", "init", "--endpoints", third]), "formed cluster");
    cluster.run(["cluster", "health", "--wait", "30s"]).expect_success();
    let (token, _) = cluster.acquire("a");
    assert_prints(cluster.run(["cluster", "init"]), "already exists: nothing was changed");
    assert_fails(cluster.run(["cluster", "init", "--without-backup"]), 65, "already belongs to cluster");
    assert_eq!(cluster.get_lock("a")["holders"][0]["token"], token);
    assert!(http_get(http, "/metrics").contains("\nleasehold_awaiting_init 0\n"));
}

#[test]
fn init_names_the_node_that_is_missing() {
    let cluster = Cluster::start_subset(1, 2, &["--bootstrap=false"]);
    assert_fails(cluster.run(["cluster", "init", "--timeout", "3s"]), 69, "unreachable: node 2");
}

#[test]
fn restore_needs_the_secret_and_revives_only_the_named_admins() {
    let (_file, secret) = generate_secret_file();
    let mut lost = Cluster::start_secured(1, &secret);
    let grant = |name: &str, role: &str| {
        let granted = lost.run(["access", "grant", name, "--role", role, "--namespace", "default"]).expect_success();
        save(&lost, name, &granted.stdout)
    };
    let tokens = [grant("alice", "admin"), grant("bob", "admin"), grant("shop", "use")];
    lost.run(["access", "require", "on"]).expect_success();
    let backup = save_backup(&lost);
    let ca = save(&lost, "ca.pem", &run(leasehold().args(["secret", "ca", &secret])).stdout);
    let mut cluster = Cluster::start_empty(2, &["--secret-file", &secret]);
    let plaintext = cluster.run(["cluster", "init"]);
    assert!(!plaintext.stderr.contains("retrying"), "{plaintext:?}");
    assert_fails(plaintext, 69, "requires TLS: specify the cluster's secret");
    let anonymous = cluster.run(["cluster", "init", "--tls-ca", &ca]);
    let with_token = cluster.run(["cluster", "init", "--tls-ca", &ca, "--token-file", &tokens[0]]);
    for denied in [anonymous, with_token] {
        assert_fails(denied, 65, "cluster secret");
    }
    cluster.secret_file = Some(secret.clone());
    assert_fails(cluster.run(["cluster", "init", "--from", &backup]), 65, "is still running");
    assert_eq!(lost.stop_first_node(), 0);
    assert_fails(Cluster::start_empty(1, &[]).run(["cluster", "init", "--from", &backup]), 65, "has no TLS");
    assert_fails(cluster.run(["cluster", "init", "--from", &backup, "--keep-admin", "shop"]), 64, "no admin named");

    let restore = ["cluster", "init", "--from", "-", "--keep-admin", "bob"];
    let restored = run(cluster.command(restore).stdin(File::open(&backup).unwrap())).expect_success();
    for expected in [" ago)", "principals that return: bob (admin), shop (use)\n", "do not return: alice."] {
        assert!(restored.stderr.contains(expected), "{expected}: {restored:?}");
    }
    assert_prints(restored, "restored the cluster");
    assert_prints(cluster.run(["cluster", "init", "--from", &backup, "--keep-admin", "bob"]), "nothing was changed");
    // Until node 2 has joined, it reports that instead.
    eventually("the grace period", || cluster.run(["cluster", "status"]).stderr.contains("granting locks in 25 h"));
    // Tokens can be replaced before the first lock is granted.
    let new_token = cluster.run(["access", "grant", "alice", "--role", "admin", "--namespace", "default"]);
    let [old_alice, bob, shop] = tokens;
    let tokens = [old_alice, save(&lost, "new-alice", &new_token.expect_success().stdout), bob, shop];
    cluster.run(["access", "revoke", "shop"]).expect_success();
    cluster.run(["cluster", "shorten-grace-period", "0s"]).expect_success();
    cluster.run(["cluster", "health", "--wait", "30s"]).expect_success();
    cluster.secret_file = None;
    let codes = tokens.map(|token| cluster.run(["get", "a", "--tls-ca", &ca, "--token-file", &token]).code);
    assert_eq!(codes, [65, 0, 0, 65]);
}

/// Starts an empty node, with TLS if there is a `secret`.
fn start_empty_node(secret: Option<&str>) -> Cluster {
    let flags: Vec<&str> = secret.into_iter().flat_map(|secret| ["--secret-file", secret]).collect();
    let mut cluster = Cluster::start_empty(1, &flags);
    cluster.secret_file = secret.map(str::to_owned);
    cluster
}

#[test]
fn restore_is_rejected_while_the_old_node_runs_with_other_tls_settings() {
    let [(_first_file, first), (_second_file, second)] = [generate_secret_file(), generate_secret_file()];
    for (old_secret, new_secret) in [(None, Some(&*first)), (Some(&*first), None), (Some(&*first), Some(&*second))] {
        let mut old = old_secret.map_or_else(Cluster::start, |secret| Cluster::start_secured(1, secret));
        let (backup, new) = (save_backup(&old), start_empty_node(new_secret));
        let expected = format!("{UNIDENTIFIED}: {}. ", old.listen_addresses()[1]);
        assert_fails(new.run(["cluster", "init", "--from", &backup]), 65, &expected);
        assert_eq!(old.stop_first_node(), 0);
        assert_prints(new.run(["cluster", "init", "--from", &backup]), "restored the cluster");
    }
}

#[test]
fn restore_is_rejected_while_the_old_node_is_frozen() {
    let (_file, secret) = generate_secret_file();
    let (old, new) = (Cluster::start_secured(1, &secret), start_empty_node(Some(&secret)));
    let backup = save_backup(&old);
    old.signal_all(Signal::STOP);
    assert_fails(new.run(["cluster", "init", "--from", &backup]), 65, UNIDENTIFIED);
}

#[test]
fn restore_that_times_out_on_an_old_address_does_not_blame_the_new_node() {
    let mut lost = Cluster::start();
    let backup = Backup::parse(&lost.run(["cluster", "backup"]).stdout).unwrap();
    assert_eq!(lost.stop_first_node(), 0);
    // The kernel accepts connections for a frozen node, as it does for this listener.
    let frozen = TcpListener::bind("127.0.0.1:0").unwrap();
    let other_addresses = vec![frozen.local_addr().unwrap().to_string()];
    let file = save(&lost, "backup", &Backup { other_addresses, ..backup }.to_text());
    let new = start_empty_node(None);
    // On a busy machine, the status call can time out as well.
    eventually("the cause of the timeout", || {
        let failed = new.run(["cluster", "init", "--from", &file, "--timeout", "1s"]);
        failed.code == 69 && failed.stderr.contains("node 1 is running, but has not finished the restore within 1s")
    });
}

#[test]
fn restore_names_every_other_service_at_an_old_address_but_accepts_other_clusters() {
    let (_file, secret) = generate_secret_file();
    let mut lost = Cluster::start();
    let backup = Backup::parse(&lost.run(["cluster", "backup"]).stdout).unwrap();
    assert_eq!(lost.stop_first_node(), 0);
    let save_with = |other_addresses: &[String]| {
        save(&lost, "backup", &Backup { other_addresses: other_addresses.to_vec(), ..backup.clone() }.to_text())
    };
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let services = [
        silent.local_addr().unwrap().to_string(),
        mock_server(|_closes_at_once| {}),
        mock_server(|mut stream| drop(stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n"))),
    ];
    let file = save_with(&services);
    for secret in [None, Some(&*secret)] {
        let rejected = start_empty_node(secret).run(["cluster", "init", "--from", &file]);
        assert!(services.iter().all(|address| rejected.stderr.contains(address)), "{rejected:?}");
        assert_fails(rejected, 65, "If the address now belongs to something else");
    }

    let others = [Cluster::start(), Cluster::start_empty(1, &[])];
    let file = save_with(&others.each_ref().map(|other| other.listen_addresses()[1].to_owned()));
    let new = start_empty_node(None);
    // On a busy machine, a node can respond too late to be identified.
    eventually("the restore", || new.run(["cluster", "init", "--from", &file]).code == 0);
}

#[test]
fn backup_replaces_only_that_of_the_same_or_a_restored_cluster() {
    let mut lost = Cluster::start();
    let file = save_backup(&lost);
    let back_up = |cluster: &Cluster| cluster.run(["cluster", "backup", "--file", &file]);
    back_up(&lost).expect_success();
    let good = std::fs::read_to_string(&file).unwrap();
    assert_eq!(lost.stop_first_node(), 0);

    assert_fails(back_up(&Cluster::start()), 65, "is the backup of another cluster");
    assert_eq!(std::fs::read_to_string(&file).unwrap(), good);

    let restored = Cluster::start_empty(1, &[]);
    restored.run(["cluster", "init", "--from", &file]).expect_success();
    eventually("a backup of the restored cluster", || back_up(&restored).code == 0);
    assert_ne!(std::fs::read_to_string(&file).unwrap(), good);
}

#[test]
fn restore_without_backup_has_a_grace_period() {
    let cluster = Cluster::start_empty(1, &[]);
    assert_fails(cluster.run(["cluster", "init", "--grace-period", "1h"]), 64, "--without-backup");
    assert_prints(cluster.run(["cluster", "init", "--without-backup", "--grace-period", "4230m"]), "restored");
    assert!(cluster.run(["cluster", "status"]).stderr.contains("starts granting locks in 71 h"));
}

#[test]
fn bad_backup_is_rejected_and_one_larger_than_a_message_is_restored() {
    let mut lost = Cluster::start();
    let mut backup = Backup::parse(&lost.run(["cluster", "backup"]).stdout).unwrap();
    assert_eq!(lost.stop_first_node(), 0);
    let namespace = |number: u32| format!("{number:060}");
    let overrides = [(Limit::LeasesMax, 55), (Limit::TtlMsMax, 60_000)];
    backup.limit_overrides = (0..12_000).map(|number| (namespace(number), overrides.into())).collect();
    let text = backup.to_text();
    assert!(text.len() > 1 << 20);

    let cluster = Cluster::start_empty(2, &[]);
    for (bad, expected) in [("", "is empty"), ("[limits]", "not a Leasehold backup"), (&text[..900], "truncated")] {
        assert_fails(cluster.run(["cluster", "init", "--from", &save(&lost, "bad", bad)]), 64, expected);
    }
    std::fs::write(lost.dir.path().join("bad"), b"\x1f\x8b\x08\0").unwrap();
    assert_fails(run(cluster.command(["cluster", "init", "--from", "bad"]).current_dir(&lost.dir)), 64, "decompress");

    let (file, second) = (save(&lost, "large", &text), cluster.listen_addresses()[3]);
    cluster.run(["cluster", "init", "--from", &file, "--grace-period", "0s", "--endpoints", second]).expect_success();
    cluster.run(["cluster", "health", "--wait", "30s"]).expect_success();
    let restored = Backup::parse(&cluster.run(["cluster", "backup"]).stdout).unwrap();
    assert!(restored.limit_overrides == backup.limit_overrides);
}
