//! Tests for `leasehold access` and its effect on clients.

use std::collections::BTreeMap;
use std::io::Write;
use std::process::Command;

use leasehold_client::{ClientOptions, change_access};
use leasehold_platform::token::AccessToken;
use leasehold_proto::v1;
use leasehold_state_machine::TokenHash;
use rustix::process::Signal;
use serde_json::Value;
use tempfile::NamedTempFile;

use crate::support::{BackgroundProcess, Cluster, RunOutput, assert_fails, eventually, leasehold, run};

pub(crate) fn temp_file_with(text: &str) -> NamedTempFile {
    let mut file = NamedTempFile::new().unwrap();
    file.write_all(text.as_bytes()).unwrap();
    file
}

pub(crate) fn path_of(file: &NamedTempFile) -> &str {
    file.path().to_str().unwrap()
}

/// A cluster that uses a secret, and the CA certificate for clients that do not have the secret.
pub(crate) struct SecuredCluster {
    pub(crate) cluster: Cluster,
    ca_file: NamedTempFile,
    secret_file: NamedTempFile,
}

impl SecuredCluster {
    pub(crate) fn start() -> Self {
        let secret_file = temp_file_with(&run(leasehold().arg("secret")).stdout);
        let ca_file = temp_file_with(&run(leasehold().args(["secret", "ca", path_of(&secret_file)])).stdout);
        Self { cluster: Cluster::start_secured(1, path_of(&secret_file)), ca_file, secret_file }
    }

    /// Builds a client command that has the CA certificate and an optional access token, but not the cluster secret.
    fn command(&self, token: Option<&NamedTempFile>, arguments: &[&str]) -> Command {
        let mut command = leasehold();
        command.args(arguments).env("LEASEHOLD_ENDPOINTS", &self.cluster.endpoints);
        command.env("LEASEHOLD_TLS_CA", path_of(&self.ca_file));
        if let Some(token) = token {
            command.env("LEASEHOLD_TOKEN_FILE", path_of(token));
        }
        command
    }

    pub(crate) fn run(&self, token: Option<&NamedTempFile>, arguments: &[&str]) -> RunOutput {
        run(&mut self.command(token, arguments))
    }

    pub(crate) fn grant(&self, name: &str, namespace: &str) -> NamedTempFile {
        let granted = self.cluster.run(["access", "grant", name, "--namespace", namespace]);
        assert_eq!(granted.code, 0, "{granted:?}");
        assert!(granted.stdout.starts_with("lht_") && granted.stdout.len() == 48, "only the token: {granted:?}");
        temp_file_with(&granted.stdout)
    }
}

#[test]
fn token_grants_access_to_its_namespaces_until_revoked() {
    let fixture = SecuredCluster::start();
    let token = fixture.grant(" 'Billing' ", "\"billing*\", orders");
    let acquire = |token: &NamedTempFile, name: &str| {
        fixture.run(Some(token), &["acquire", name, "--try", "--namespace", "billing-eu", "--ttl", "1m"])
    };
    let acquired = acquire(&token, "a");
    assert_eq!(acquired.code, 0, "{acquired:?}");
    let other_namespace = fixture.run(Some(&token), &["acquire", "a", "--try"]);
    assert_fails(
        other_namespace,
        65,
        "namespace default, only to billing*, orders: set the namespace with --namespace",
    );
    assert_fails(fixture.run(Some(&token), &["ls"]), 65, "only to billing*, orders");
    let missing_role = fixture.run(Some(&token), &["limits", "set", "--namespace", "orders", "leases-max=1"]);
    assert_fails(missing_role, 65, "does not have the role admin");
    assert_fails(fixture.run(Some(&token), &["cluster", "backup"]), 65, "does not have the role admin");

    let listed = fixture.cluster.run(["access", "ls", "-o", "json"]).json();
    let principal = &listed["callers"][0];
    assert_eq!((listed["required"].as_bool(), principal["name"].as_str()), (Some(false), Some("Billing")), "{listed}");
    assert_eq!((principal["role"].as_str(), principal["tokens"].as_u64()), (Some("use"), Some(1)), "{listed}");
    assert_eq!(principal["namespaces"], serde_json::json!(["billing*", "orders"]));

    let rotated = fixture.cluster.run(["access", "rotate", "Billing", "-o", "json"]).json();
    let new = temp_file_with(rotated["token"].as_str().unwrap());
    assert_eq!((acquire(&token, "b").code, acquire(&new, "c").code), (0, 0));
    let third = fixture.cluster.run(["access", "rotate", "Billing"]);
    assert!(third.code == 65 && third.stderr.contains("--finish") && third.stdout.is_empty(), "{third:?}");
    assert_eq!(fixture.cluster.run(["access", "rotate", "Billing", "--finish"]).code, 0);
    assert_eq!((acquire(&token, "d").code, acquire(&new, "d").code), (65, 0));

    let revoked = fixture.cluster.run(["access", "revoke", "BILLING"]);
    assert!(revoked.code != 0 && revoked.stderr.contains("did you mean Billing?"), "{revoked:?}");
    let revoked = fixture.cluster.run(["access", "revoke", "Billing"]);
    assert_eq!(revoked.code, 0, "{revoked:?}");
    let rejected = acquire(&new, "e");
    assert!(rejected.code == 65 && rejected.stderr.contains("revoked"), "{rejected:?}");
    let again = fixture.cluster.run(["access", "revoke", "Billing"]);
    assert!(again.code == 65 && again.stderr.contains("unknown principal Billing"), "{again:?}");
}

#[test]
fn access_locks_lists_locks_of_principal_in_all_namespaces() {
    let fixture = SecuredCluster::start();
    let (billing, other) = (fixture.grant("billing", "*"), fixture.grant("other", "*"));
    for (token, namespace, name) in [(&billing, "eu", "b"), (&other, "eu", "c"), (&billing, "us", "a")] {
        assert_eq!(fixture.run(Some(token), &["acquire", name, "--namespace", namespace, "--ttl", "10m"]).code, 0);
    }
    let listed = fixture.cluster.run(["access", "locks", "billing"]);
    let rows: Vec<Vec<&str>> = listed.stdout.lines().map(|line| line.split_whitespace().take(2).collect()).collect();
    assert_eq!(rows, [["NAMESPACE", "LOCK"], ["eu", "b"], ["us", "a"]], "{listed:?}");
    assert_eq!(fixture.cluster.run(["access", "locks", "other", "-o", "json"]).json()[0]["name"], "c");
}

#[test]
fn get_and_ls_show_principal_after_revocation() {
    let fixture = SecuredCluster::start();
    assert_eq!(fixture.run(None, &["acquire", "a", "--ttl", "10m"]).code, 0);
    assert!(!fixture.cluster.run(["ls"]).stdout.contains("PRINCIPAL"), "the column is shown only when it is used");
    let token = fixture.grant("billing", "*");
    assert_eq!(fixture.run(Some(&token), &["acquire", "b", "--ttl", "10m"]).code, 0);
    assert_eq!(fixture.cluster.run(["access", "revoke", "billing"]).code, 0);
    for table in [fixture.cluster.run(["get", "b"]), fixture.cluster.run(["ls"])] {
        let last_column: Vec<_> = table.stdout.lines().filter_map(|line| line.split_whitespace().last()).collect();
        assert_eq!((last_column.first(), last_column.last()), (Some(&"PRINCIPAL"), Some(&"billing")), "{table:?}");
    }
    let history = fixture.cluster.run(["history", "b"]);
    assert!(history.stdout.contains("OWNER'S PRINCIPAL\n") && history.stdout.ends_with("billing\n"), "{history:?}");
    let listed = fixture.cluster.run(["ls", "-o", "json"]).json();
    assert_eq!([0, 1].map(|lock| listed[lock]["holders"][0]["principal"].as_str()), [None, Some("billing")]);
}

#[test]
fn revoking_principal_terminates_its_locked_command() {
    let fixture = SecuredCluster::start();
    let token = fixture.grant("night", "*");
    let binary = env!("CARGO_BIN_EXE_leasehold");
    // The command inherits the wrapper's access token.
    let script = "\"$0\" get a >&2 && echo has it; exec sleep 600";
    let mut process = BackgroundProcess::start(
        &mut fixture.command(Some(&token), &["lock", "a", "--ttl", "3s", "--", "sh", "-c", script, binary]),
    );
    assert_eq!(process.read_line(), "has it");
    assert_eq!(fixture.cluster.run(["access", "revoke", "night"]).code, 0);
    let ended = process.wait();
    assert_eq!(ended.code, 76, "{ended:?}");
    eventually("the end of its lease", || fixture.cluster.holder_count("a") == 0);
}

#[test]
fn anonymous_client_shows_in_dry_run_and_keeps_locks_after_require_on() {
    let fixture = SecuredCluster::start();
    let acquired = fixture.run(None, &["acquire", "kept", "--try", "--ttl", "10m", "-o", "json"]).json();
    let [token, lease] = ["token", "lease"].map(|key| acquired[key].as_str().unwrap());

    let dry_run = fixture.cluster.run(["access", "require", "on", "--dry-run", "-o", "json"]);
    assert_eq!(dry_run.code, 0, "{dry_run:?}");
    let report = dry_run.json();
    assert_eq!((report["possible"].as_bool(), report["anonymous_leases"].as_u64()), (Some(true), Some(1)), "{report}");
    assert_eq!(report["unreachable_nodes"].as_array().map(Vec::len), Some(0), "{report}");
    assert!(report["nodes"][0]["calls"]["connect"].as_u64() >= Some(1), "{report}");
    let summary = fixture.cluster.run(["access", "require", "on", "--dry-run"]);
    assert!(summary.stderr.contains("would have been rejected; nothing was changed"), "{summary:?}");
    assert_eq!(fixture.run(None, &["get", "kept"]).code, 0, "nothing was changed");

    let required = fixture.cluster.run(["access", "require", "ON"]);
    assert_eq!(required.code, 0, "{required:?}");
    let rejected = fixture.run(None, &["acquire", "other", "--try"]);
    assert!(rejected.code == 65 && rejected.stderr.contains("(for this command, use --token-file)"), "{rejected:?}");
    assert_eq!(fixture.run(None, &["renew", lease]).code, 0);
    assert_eq!(fixture.run(None, &["release", "kept", token]).code, 0);
    assert_eq!(fixture.cluster.run(["acquire", "other", "--try"]).code, 0, "the secret replaces a token");

    assert_eq!(fixture.cluster.run(["access", "require", "off"]).code, 0);
    assert_eq!(fixture.run(None, &["get", "other"]).code, 0);
}

#[test]
fn access_errors_name_cause_without_printing_token() {
    let token = AccessToken::generate();
    let token = token.text();
    let run_cli = |line: &[&str]| run(leasehold().args(line).env("LEASEHOLD_TOKEN_FILE", ""));
    let grant = |extra_args: &[&str]| run_cli(&[&["access", "grant", "billing"][..], extra_args].concat());
    for (rejected, expected) in [
        (grant(&[]), "--namespace"),
        (grant(&["--namespace", ""]), "or '*' for all namespaces"),
        (grant(&["--namespace", "*", "--role", "boss"]), "read, use, admin"),
        (run_cli(&["access", "require", "maybe"]), "on, off"),
        (run_cli(&["access", "require", "off", "--dry-run"]), "--dry-run"),
        (run_cli(&["get", "a", "--token-file", "/no/such/file"]), "/no/such/file cannot be read"),
        (run_cli(&["get", "a", "--token-file", token]), "write it to a file"),
        (run(leasehold().args(["get", "a"]).env("LEASEHOLD_TOKEN_FILE", token)), "LEASEHOLD_TOKEN_FILE"),
    ] {
        assert!(rejected.code == 64 && rejected.stderr.contains(expected), "{expected}: {rejected:?}");
        assert!(!rejected.stderr.contains(&token[8..20]), "{rejected:?}");
    }

    let plaintext = Cluster::start();
    assert_fails(plaintext.run(["access", "ls"]), 65, "--secret-file");
    assert_fails(plaintext.run(["access", "require", "on"]), 65, "`leasehold secret`");
    // This address also reaches the local node, but the client does not treat it as loopback.
    let non_loopback_endpoint = plaintext.endpoints.replace("127.0.0.1", "0.0.0.0");
    let file = temp_file_with(token);
    let rejected = run_cli(&["get", "a", "--endpoints", &non_loopback_endpoint, "--token-file", path_of(&file)]);
    assert!(rejected.code == 64 && rejected.stderr.contains("LEASEHOLD_TLS_CA"), "{rejected:?}");
}

/// Stops the node, and returns its log and the audit lines for `action`.
fn stop_and_read_audit_log(cluster: &mut Cluster, action: &str) -> (String, Vec<Value>) {
    let log = cluster.stop_all_and_read_logs(Signal::TERM).remove(0);
    let lines = log.lines().filter(|line| line.starts_with('{')).map(|line| serde_json::from_str(line).unwrap());
    let lines = lines.filter(|line: &Value| line["act"] == action).collect();
    (log, lines)
}

#[test]
fn audit_log_records_principal_and_lock_of_denied_call() {
    let mut fixture = SecuredCluster::start();
    let (billing, rival) = (fixture.grant("billing", "billing"), fixture.grant("rival", "billing,orders"));
    let acquire = ["acquire", "payroll", "--try", "--namespace", "billing", "--ttl", "10m", "-o", "json"];
    let acquired = fixture.run(Some(&billing), &acquire).json();
    let [token, lease] = ["token", "lease"].map(|key| acquired[key].as_str().unwrap());
    for denied in [
        &["release", "disguise", token, "--namespace", "orders"][..],
        &["renew", lease],
        &["acquire", "wages", "--try", "--namespace", "staff", "--ttl", "1m"],
    ] {
        let output = fixture.run(Some(&rival), denied);
        assert_eq!(output.code, 65, "{output:?}");
    }
    let (log, lines) = stop_and_read_audit_log(&mut fixture.cluster, "refused");
    let fields =
        |line: &Value| ["caller", "call", "namespace", "lock"].map(|key| line[key].as_str().unwrap_or("-")).join(" ");
    let found: Vec<String> = lines.iter().map(fields).collect();
    for expected in ["rival release billing payroll", "rival renew billing payroll", "rival acquire staff wages"] {
        assert!(found.iter().any(|line| line == expected), "{expected}: {log}");
    }
}

#[tokio::test]
async fn denied_admin_calls_cannot_flood_log_or_inject_terminal_escapes() {
    let mut cluster = Cluster::start();
    let options = ClientOptions::new([cluster.endpoints.clone()]);
    let revoke = async |name: String| {
        let change = v1::change_access_request::Change::Revoke(v1::RevokeAccess { name });
        change_access(&options, change).await.unwrap_err();
    };
    revoke("x".repeat(900_000)).await;
    revoke("a\u{9b}b\u{202e}c".to_owned()).await;
    for _ in 0..100 {
        revoke("again".to_owned()).await;
    }
    let (log, lines) = stop_and_read_audit_log(&mut cluster, "access_revoke");
    assert!(log.lines().all(|line| line.len() < 2_000), "the log has {} bytes", log.len());
    assert!(lines[0]["name"].as_str().unwrap().ends_with("x… (900000 bytes)"), "{}", lines[0]);
    assert!(log.contains(r"a\u009bb\u202ec") && lines[1]["name"] == "a\u{9b}b\u{202e}c", "{}", lines[1]);
    let mut by_second = BTreeMap::<_, usize>::new();
    lines
        .iter()
        .for_each(|line| *by_second.entry(line["timestamp"].as_str().unwrap().split('.').next()).or_default() += 1);
    // The limit is 20 lines per window. A wall-clock second overlaps two windows, and one more line may fall into it
    // because a line is timestamped slightly after it is admitted.
    assert!(by_second.values().all(|count| *count <= 2 * 20 + 1), "{by_second:?}");
}

#[test]
fn password_survives_restore_without_its_hash_in_backup_or_dump() {
    let SecuredCluster { cluster, secret_file, .. } = SecuredCluster::start();
    let config = temp_file_with(
        "[[redis.passwords]]\npassword = 'sesame'\n[[redis.passwords]]\nuser = 'gone'\npassword = 'old'\n",
    );
    let flags = ["--secret-file", path_of(&secret_file), "--config", path_of(&config)];
    let tokens = |cluster: &Cluster| {
        let listed = cluster.run(["access", "ls", "-o", "json"]);
        let entries = if listed.code == 0 { listed.json()["callers"].as_array().unwrap().clone() } else { Vec::new() };
        entries.iter().map(|entry| entry["tokens"].as_u64().unwrap()).collect::<Vec<_>>()
    };
    let mut cluster = cluster.restart(&flags);
    eventually("both passwords are registered", || tokens(&cluster) == [1, 1]);
    let [hash, old] = ["redis\0default\0default\0sesame", "redis\0gone\0default\0old"]
        .map(|text| TokenHash::from_token(text.as_bytes()));
    let revoked = cluster.run(["access", "revoke", &format!("redis:gone@default{}", old.password_name_suffix())]);
    assert_eq!(revoked.code, 0, "{revoked:?}");
    let backup = cluster.run(["cluster", "backup"]).stdout;
    assert_eq!(cluster.stop_first_node(), 0);
    let [offline_backup, dump] = [["cluster", "backup"], ["debug", "log"]]
        .map(|subcommand| run(leasehold().args(subcommand).args(["--data-dir", &cluster.data_dir()])).stdout);
    assert!(dump.contains(&format!("redis:default@default{}", hash.password_name_suffix())), "{dump}");
    for text in [&backup, &offline_backup, &dump] {
        assert!(text.contains("redis:gone@") && ![hash, old].iter().any(|it| text.contains(&it.to_string())), "{text}");
    }

    let backup = temp_file_with(&backup);
    let mut restored = Cluster::start_empty(1, &flags);
    restored.secret_file = Some(path_of(&secret_file).to_owned());
    restored.run(["cluster", "init", "--from", path_of(&backup), "--grace-period", "0s"]).expect_success();
    eventually("one password is registered again, and the other stays revoked", || tokens(&restored) == [1, 0]);
}

#[test]
fn full_status_requires_token_but_not_quorum() {
    let secret_file = temp_file_with(&run(leasehold().arg("secret")).stdout);
    let ca_file = temp_file_with(&run(leasehold().args(["secret", "ca", path_of(&secret_file)])).stdout);
    let mut fixture =
        SecuredCluster { cluster: Cluster::start_secured(2, path_of(&secret_file)), ca_file, secret_file };
    let token = fixture.grant("billing", "billing");
    eventually("tokens are required", || fixture.cluster.run(["access", "require", "on"]).code == 0);
    fixture.cluster.endpoints = fixture.cluster.endpoints.split(',').nth(1).unwrap().to_owned();
    eventually("node 2 has applied that", || fixture.cluster.run(["get", "a"]).code == 0);
    fixture.cluster.signal_node(1, Signal::KILL);
    let nodes = |token| {
        let status = fixture.run(token, &["cluster", "status", "-o", "json"]);
        (status.code == 0).then(|| status.json()["nodes"].as_array().unwrap().len())
    };
    eventually("the full status with a token", || nodes(Some(&token)) == Some(2));
    eventually("no nodes without a token", || nodes(None) == Some(0));
}

#[test]
fn concurrent_grants_all_succeed() {
    let fixture = SecuredCluster::start();
    let start = |number: usize| {
        let name = format!("app-{number}");
        BackgroundProcess::start(&mut fixture.cluster.command(["access", "grant", &name, "--namespace", "app"]))
    };
    let grants: Vec<_> = (0..12).map(start).collect();
    grants.into_iter().for_each(|grant| drop(grant.wait().expect_success()));
    let listed = fixture.cluster.run(["access", "ls", "-o", "json"]).json();
    assert_eq!(listed["callers"].as_array().unwrap().len(), 12, "{listed}");
}

#[test]
fn revoke_of_unknown_principal_reaches_the_cluster() {
    let mut fixture = SecuredCluster::start();
    assert_fails(fixture.cluster.run(["access", "revoke", "delayed"]), 65, "unknown principal delayed");
    let (log, lines) = stop_and_read_audit_log(&mut fixture.cluster, "access_revoke");
    assert_eq!((lines.len(), lines[0]["result"].as_str()), (1, Some("NO_CALLER")), "{log}");
}
