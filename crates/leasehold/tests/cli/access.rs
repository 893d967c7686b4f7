//! Who may use a cluster: what an operator types, and what callers get.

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

use crate::support::{Going, Run, Server, eventually, leasehold, run};

/// A file with this text.
fn saved(text: &str) -> NamedTempFile {
    let mut file = NamedTempFile::new().unwrap();
    file.write_all(text.as_bytes()).unwrap();
    file
}

fn path(file: &NamedTempFile) -> &str {
    file.path().to_str().unwrap()
}

/// A node with a secret, and what callers get who do not have that.
struct Shop {
    server: Server,
    authority: NamedTempFile,
    secret: NamedTempFile,
}

impl Shop {
    fn open() -> Self {
        let secret = saved(&run(leasehold().arg("secret")).stdout);
        let authority = saved(&run(leasehold().args(["secret", "ca", path(&secret)])).stdout);
        Self { server: Server::start_secured(1, path(&secret)), authority, secret }
    }

    /// The binary of somebody who has at most a token.
    fn command(&self, token: Option<&NamedTempFile>, arguments: &[&str]) -> Command {
        let mut command = leasehold();
        command.args(arguments).env("LEASEHOLD_ENDPOINTS", &self.server.endpoint);
        command.env("LEASEHOLD_TLS_CA", path(&self.authority));
        if let Some(token) = token {
            command.env("LEASEHOLD_TOKEN_FILE", path(token));
        }
        command
    }

    fn run(&self, token: Option<&NamedTempFile>, arguments: &[&str]) -> Run {
        run(&mut self.command(token, arguments))
    }

    fn grant(&self, name: &str, namespace: &str) -> NamedTempFile {
        let granted = self.server.run(["access", "grant", name, "--namespace", namespace]);
        assert_eq!(granted.code, 0, "{granted:?}");
        assert!(granted.stdout.starts_with("lht_") && granted.stdout.len() == 48, "the token alone: {granted:?}");
        saved(&granted.stdout)
    }
}

#[test]
fn a_token_opens_its_namespaces_until_it_is_revoked() {
    let shop = Shop::open();
    let token = shop.grant(" 'Billing' ", "\"billing*\", orders");
    let take = |token: &NamedTempFile, name: &str| {
        shop.run(Some(token), &["acquire", name, "--try", "--namespace", "billing-eu", "--ttl", "1m"])
    };
    let taken = take(&token, "a");
    assert_eq!(taken.code, 0, "{taken:?}");
    let elsewhere = shop.run(Some(&token), &["acquire", "a", "--try"]);
    assert!(elsewhere.code == 65 && elsewhere.stderr.contains("namespace default"), "{elsewhere:?}");

    let listed = shop.server.run(["access", "ls", "-o", "json"]).json();
    let caller = &listed["callers"][0];
    assert_eq!((listed["required"].as_bool(), caller["name"].as_str()), (Some(false), Some("Billing")), "{listed}");
    assert_eq!((caller["role"].as_str(), caller["tokens"].as_u64()), (Some("use"), Some(1)), "{listed}");
    assert_eq!(caller["namespaces"], serde_json::json!(["billing*", "orders"]));

    let rotated = shop.server.run(["access", "rotate", "Billing", "-o", "json"]).json();
    let new = saved(rotated["token"].as_str().unwrap());
    assert_eq!((take(&token, "b").code, take(&new, "c").code), (0, 0));
    let third = shop.server.run(["access", "rotate", "Billing"]);
    assert!(third.code == 65 && third.stderr.contains("--finish") && third.stdout.is_empty(), "{third:?}");
    assert_eq!(shop.server.run(["access", "rotate", "Billing", "--finish"]).code, 0);
    assert_eq!((take(&token, "d").code, take(&new, "d").code), (65, 0));

    let revoked = shop.server.run(["access", "revoke", "BILLING"]);
    assert!(revoked.code != 0 && revoked.stderr.contains("did you mean Billing?"), "{revoked:?}");
    let revoked = shop.server.run(["access", "revoke", "Billing"]);
    assert_eq!(revoked.code, 0, "{revoked:?}");
    let refused = take(&new, "e");
    assert!(refused.code == 65 && refused.stderr.contains("revoked"), "{refused:?}");
    let again = shop.server.run(["access", "revoke", "Billing"]);
    assert!(again.code == 65 && again.stderr.contains("unknown principal Billing"), "{again:?}");
}

#[test]
fn the_locks_of_a_principal_are_listed_in_all_namespaces() {
    let shop = Shop::open();
    let (billing, other) = (shop.grant("billing", "*"), shop.grant("other", "*"));
    for (token, namespace, name) in [(&billing, "eu", "b"), (&other, "eu", "c"), (&billing, "us", "a")] {
        assert_eq!(shop.run(Some(token), &["acquire", name, "--namespace", namespace, "--ttl", "10m"]).code, 0);
    }
    let listed = shop.server.run(["access", "locks", "billing"]);
    let rows: Vec<Vec<&str>> = listed.stdout.lines().map(|line| line.split_whitespace().take(2).collect()).collect();
    assert_eq!(rows, [["NAMESPACE", "LOCK"], ["eu", "b"], ["us", "a"]], "{listed:?}");
    assert_eq!(shop.server.run(["access", "locks", "other", "-o", "json"]).json()[0]["name"], "c");
}

#[test]
fn get_and_ls_name_the_principal_even_after_it_is_revoked() {
    let shop = Shop::open();
    assert_eq!(shop.run(None, &["acquire", "a", "--ttl", "10m"]).code, 0);
    assert!(!shop.server.run(["ls"]).stdout.contains("PRINCIPAL"), "the column is shown only when it is used");
    let token = shop.grant("billing", "*");
    assert_eq!(shop.run(Some(&token), &["acquire", "b", "--ttl", "10m"]).code, 0);
    assert_eq!(shop.server.run(["access", "revoke", "billing"]).code, 0);
    for table in [shop.server.run(["get", "b"]), shop.server.run(["ls"])] {
        let last_words: Vec<_> = table.stdout.lines().filter_map(|line| line.split_whitespace().last()).collect();
        assert_eq!((last_words.first(), last_words.last()), (Some(&"PRINCIPAL"), Some(&"billing")), "{table:?}");
    }
    let listed = shop.server.run(["ls", "-o", "json"]).json();
    assert_eq!([0, 1].map(|lock| listed[lock]["holders"][0]["principal"].as_str()), [None, Some("billing")]);
}

#[test]
fn a_command_under_a_lock_is_ended_when_its_caller_is_revoked() {
    let shop = Shop::open();
    let token = shop.grant("night", "*");
    let binary = env!("CARGO_BIN_EXE_leasehold");
    // The command has the token of its lock.
    let script = "\"$0\" get a >&2 && echo has it; exec sleep 600";
    let mut going =
        Going::start(&mut shop.command(Some(&token), &["lock", "a", "--ttl", "3s", "--", "sh", "-c", script, binary]));
    assert_eq!(going.line(), "has it");
    assert_eq!(shop.server.run(["access", "revoke", "night"]).code, 0);
    let ended = going.end();
    assert_eq!(ended.code, 76, "{ended:?}");
    eventually("the end of its lease", || shop.server.holders("a") == 0);
}

#[test]
fn who_has_no_token_is_told_before_it_is_required_and_keeps_what_it_has() {
    let shop = Shop::open();
    let taken = shop.run(None, &["acquire", "kept", "--try", "--ttl", "10m", "-o", "json"]).json();
    let [token, lease] = ["token", "lease"].map(|key| taken[key].as_str().unwrap());

    let rehearsed = shop.server.run(["access", "require", "on", "--dry-run", "-o", "json"]);
    assert_eq!(rehearsed.code, 0, "{rehearsed:?}");
    let told = rehearsed.json();
    assert_eq!((told["possible"].as_bool(), told["anonymous_leases"].as_u64()), (Some(true), Some(1)), "{told}");
    for (current, legacy) in [("anonymous_leases", "leases_of_nobody"), ("unreachable_nodes", "not_asked")] {
        assert!(!told[current].is_null() && told[current] == told[legacy], "{told}");
    }
    assert!(told["nodes"][0]["calls"]["connect"].as_u64() >= Some(1), "{told}");
    let summary = shop.server.run(["access", "require", "on", "--dry-run"]);
    assert!(summary.stderr.contains("would have been rejected; nothing was changed"), "{summary:?}");
    assert_eq!(shop.run(None, &["get", "kept"]).code, 0, "nothing was changed");

    let required = shop.server.run(["access", "require", "ON"]);
    assert_eq!(required.code, 0, "{required:?}");
    let refused = shop.run(None, &["acquire", "other", "--try"]);
    assert!(refused.code == 65 && refused.stderr.contains("token"), "{refused:?}");
    assert_eq!(shop.run(None, &["renew", lease]).code, 0);
    assert_eq!(shop.run(None, &["release", "kept", token]).code, 0);
    assert_eq!(shop.server.run(["acquire", "other", "--try"]).code, 0, "who has the secret needs no token");

    assert_eq!(shop.server.run(["access", "require", "off"]).code, 0);
    assert_eq!(shop.run(None, &["get", "other"]).code, 0);
}

#[test]
fn what_is_wrong_is_named_and_no_token_is_shown() {
    let token = AccessToken::generate();
    let token = token.text();
    let ask = |line: &[&str]| run(leasehold().args(line).env("LEASEHOLD_TOKEN_FILE", ""));
    let grant = |more: &[&str]| ask(&[&["access", "grant", "billing"][..], more].concat());
    for (refused, why) in [
        (grant(&[]), "--namespace"),
        (grant(&["--namespace", ""]), "or '*' for all namespaces"),
        (grant(&["--namespace", "*", "--role", "boss"]), "read, use, admin"),
        (ask(&["access", "require", "maybe"]), "on, off"),
        (ask(&["access", "require", "off", "--dry-run"]), "--dry-run"),
        (ask(&["get", "a", "--token-file", "/no/such/file"]), "/no/such/file cannot be read"),
        (ask(&["get", "a", "--token-file", token]), "write it to a file"),
        (run(leasehold().args(["get", "a"]).env("LEASEHOLD_TOKEN_FILE", token)), "LEASEHOLD_TOKEN_FILE"),
    ] {
        assert!(refused.code == 64 && refused.stderr.contains(why), "{why}: {refused:?}");
        assert!(!refused.stderr.contains(&token[8..20]), "{refused:?}");
    }

    let open = Server::start();
    let refused = open.run(["access", "ls"]);
    assert!(refused.code == 65 && refused.stderr.contains("secret"), "{refused:?}");
    // Another name of this machine, of which the client cannot know that.
    let elsewhere = open.endpoint.replace("127.0.0.1", "0.0.0.0");
    let file = saved(token);
    let refused = ask(&["get", "a", "--endpoints", &elsewhere, "--token-file", path(&file)]);
    assert!(refused.code == 64 && refused.stderr.contains("LEASEHOLD_TLS_CA"), "{refused:?}");
}

/// Stops a node, and returns its log and its audit lines about this act.
fn audited(server: &mut Server, act: &str) -> (String, Vec<Value>) {
    let log = server.end_one_by_one(Signal::TERM).remove(0);
    let lines = log.lines().filter(|line| line.starts_with('{')).map(|line| serde_json::from_str(line).unwrap());
    let lines = lines.filter(|line: &Value| line["act"] == act).collect();
    (log, lines)
}

#[test]
fn the_audit_log_names_the_principal_and_the_lock_of_a_denied_call() {
    let mut shop = Shop::open();
    let (billing, rival) = (shop.grant("billing", "billing"), shop.grant("rival", "billing,orders"));
    let take = ["acquire", "payroll", "--try", "--namespace", "billing", "--ttl", "10m", "-o", "json"];
    let taken = shop.run(Some(&billing), &take).json();
    let [token, lease] = ["token", "lease"].map(|key| taken[key].as_str().unwrap());
    for denied in [
        &["release", "disguise", token, "--namespace", "orders"][..],
        &["renew", lease],
        &["acquire", "wages", "--try", "--namespace", "staff", "--ttl", "1m"],
    ] {
        let ran = shop.run(Some(&rival), denied);
        assert_eq!(ran.code, 65, "{ran:?}");
    }
    let (log, lines) = audited(&mut shop.server, "refused");
    let fields =
        |line: &Value| ["caller", "call", "namespace", "lock"].map(|key| line[key].as_str().unwrap_or("-")).join(" ");
    let found: Vec<String> = lines.iter().map(fields).collect();
    for expected in ["rival release billing payroll", "rival renew billing payroll", "rival acquire staff wages"] {
        assert!(found.iter().any(|line| line == expected), "{expected}: {log}");
    }
}

#[tokio::test]
async fn denied_admin_calls_cannot_flood_the_log_or_control_a_terminal() {
    let mut server = Server::start();
    let options = ClientOptions::new([server.endpoint.clone()]);
    let revoke = async |name: String| {
        let change = v1::change_access_request::Change::Revoke(v1::RevokeAccess { name });
        change_access(&options, change).await.unwrap_err();
    };
    revoke("x".repeat(900_000)).await;
    revoke("a\u{9b}b\u{202e}c".to_owned()).await;
    for _ in 0..100 {
        revoke("again".to_owned()).await;
    }
    let (log, lines) = audited(&mut server, "access_revoke");
    assert!(log.lines().all(|line| line.len() < 2_000), "the log has {} bytes", log.len());
    assert!(lines[0]["name"].as_str().unwrap().ends_with("x… (900000 bytes)"), "{}", lines[0]);
    assert!(log.contains(r"a\u009bb\u202ec") && lines[1]["name"] == "a\u{9b}b\u{202e}c", "{}", lines[1]);
    let mut by_second = BTreeMap::<_, usize>::new();
    lines
        .iter()
        .for_each(|line| *by_second.entry(line["timestamp"].as_str().unwrap().split('.').next()).or_default() += 1);
    // One second of the wall clock overlaps two of the rate limit, and a line gets its timestamp a moment later.
    assert!(by_second.values().all(|count| *count <= 2 * 20 + 1), "{by_second:?}");
}

#[test]
fn the_hash_of_a_password_is_in_no_backup_and_no_dump_and_the_password_survives_a_restore() {
    let Shop { server, secret, .. } = Shop::open();
    let config =
        saved("[[redis.passwords]]\npassword = 'sesame'\n[[redis.passwords]]\nuser = 'gone'\npassword = 'old'\n");
    let flags = ["--secret-file", path(&secret), "--config", path(&config)];
    let tokens = |server: &Server| {
        let listed = server.run(["access", "ls", "-o", "json"]);
        let entries = if listed.code == 0 { listed.json()["callers"].as_array().unwrap().clone() } else { Vec::new() };
        entries.iter().map(|entry| entry["tokens"].as_u64().unwrap()).collect::<Vec<_>>()
    };
    let mut server = server.restart(&flags);
    eventually("both passwords are registered", || tokens(&server) == [1, 1]);
    let [hash, old] =
        ["redis\0default\0default\0sesame", "redis\0gone\0default\0old"].map(|text| TokenHash::of(text.as_bytes()));
    let revoked = server.run(["access", "revoke", &format!("redis:gone@default{}", old.name_suffix())]);
    assert_eq!(revoked.code, 0, "{revoked:?}");
    let backup = server.run(["cluster", "backup"]).stdout;
    assert_eq!(server.stop(), 0);
    let [of_folder, dump] = [["cluster", "backup"], ["debug", "log"]]
        .map(|verb| run(leasehold().args(verb).args(["--data-dir", &server.data_dir()])).stdout);
    assert!(dump.contains(&format!("redis:default@default{}", hash.name_suffix())), "{dump}");
    for text in [&backup, &of_folder, &dump] {
        assert!(text.contains("redis:gone@") && ![hash, old].iter().any(|it| text.contains(&it.to_string())), "{text}");
    }

    let backup = saved(&backup);
    let mut restored =
        Server::start_some_of(1, 1, &[&flags[..], &["--restore", path(&backup), "--quiet", "0s"]].concat());
    restored.secret = Some(path(&secret).to_owned());
    eventually("one password is registered again, and the other stays revoked", || tokens(&restored) == [1, 0]);
}

#[test]
fn the_status_needs_a_token_but_no_quorum() {
    let secret = saved(&run(leasehold().arg("secret")).stdout);
    let authority = saved(&run(leasehold().args(["secret", "ca", path(&secret)])).stdout);
    let mut shop = Shop { server: Server::start_secured(2, path(&secret)), authority, secret };
    let token = shop.grant("billing", "billing");
    eventually("tokens are required", || shop.server.run(["access", "require", "on"]).code == 0);
    shop.server.endpoint = shop.server.endpoint.split(',').nth(1).unwrap().to_owned();
    eventually("node 2 has applied that", || shop.server.run(["get", "a"]).code == 0);
    shop.server.signal_node(1, Signal::KILL);
    let nodes = |token| {
        let status = shop.run(token, &["cluster", "status", "-o", "json"]);
        (status.code == 0).then(|| status.json()["nodes"].as_array().unwrap().len())
    };
    eventually("the full status with a token", || nodes(Some(&token)) == Some(2));
    eventually("no nodes without a token", || nodes(None) == Some(0));
}
