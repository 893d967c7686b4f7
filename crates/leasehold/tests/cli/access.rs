//! Who may use a cluster: what an operator types, and what callers get.

use std::io::Write;
use std::process::Command;

use leasehold_platform::token::AccessToken;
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
    _secret: NamedTempFile,
}

impl Shop {
    fn open() -> Self {
        let secret = saved(&run(leasehold().arg("secret")).stdout);
        let authority = saved(&run(leasehold().args(["secret", "ca", path(&secret)])).stdout);
        Self { server: Server::start_secured(1, path(&secret)), authority, _secret: secret }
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
    assert!(again.code == 65 && again.stderr.contains("nobody has the name Billing"), "{again:?}");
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
fn a_command_under_a_lock_is_ended_when_its_caller_is_revoked() {
    let shop = Shop::open();
    let token = shop.grant("night", "*");
    let binary = env!("CARGO_BIN_EXE_leasehold");
    // The command has the token of its lock.
    let script = format!("{binary} get a >&2 && echo has it; exec sleep 600");
    let mut going =
        Going::start(&mut shop.command(Some(&token), &["lock", "a", "--ttl", "3s", "--", "sh", "-c", &script]));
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
    assert_eq!((told["possible"].as_bool(), told["leases_of_nobody"].as_u64()), (Some(true), Some(1)), "{told}");
    assert!(told["nodes"][0]["calls"]["connect"].as_u64() >= Some(1), "{told}");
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
        (grant(&["--namespace", ""]), "write '*' for all of them"),
        (grant(&["--namespace", "*", "--role", "boss"]), "read, use, admin"),
        (ask(&["access", "require", "maybe"]), "on, off"),
        (ask(&["access", "require", "off", "--dry-run"]), "--dry-run"),
        (ask(&["get", "a", "--token-file", "/no/such/file"]), "/no/such/file cannot be read"),
        (ask(&["get", "a", "--token-file", token]), "write it into a file"),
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
