//! Tests that `leasehold debug bundle` collects diagnostics without leaking secrets.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::path::Path;

use flate2::read::GzDecoder;
use rustix::process::Signal;

use crate::support::{Cluster, leasehold, mock_server, run};

const NODE_LOG_PREFIX: &str = "INFO leasehold::serve:";

/// Returns the file names in a bundle and the concatenated contents of the files.
pub(crate) fn unpack_bundle(path: &Path) -> (Vec<String>, String) {
    let mut archive = tar::Archive::new(GzDecoder::new(File::open(path).unwrap()));
    let (mut names, mut text) = (Vec::new(), String::new());
    for entry in archive.entries().unwrap() {
        let mut entry = entry.unwrap();
        names.push(entry.path().unwrap().display().to_string());
        entry.read_to_string(&mut text).unwrap();
    }
    (names, text)
}

#[test]
fn bundle_contains_no_configured_secrets() {
    let dir = tempfile::tempdir().unwrap();
    let write_file = |name: &str, text: &str| {
        let path = dir.path().join(name);
        fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let secret = run(leasehold().arg("secret")).stdout;
    let secret_file = write_file("secret", &secret);
    let key = "-----BEGIN PRIVATE KEY-----\nkey-in-pem\n-----END PRIVATE KEY-----\n";
    let config = write_file(
        "leasehold.toml",
        &format!(
            "node-id = 7\nconsole-password = 'word-of-console'\nsecret-file = '{secret_file}'\ntls-key = '{}'\n\
             [tuning]\nheartbeat = '123ms'\n[redis]\n[[redis.passwords]]\npassword = 'word-of-redis'\n\
             [[redis.passwords]]\npassword-file = '{}'\n[[dapr.tokens]]\ntoken = 'word-of-dapr'\napp-id = 'orders'\n\
             [[dapr.tokens]]\ntoken-file = '{}'\n",
            write_file("key", key),
            write_file("redis", "word-of-redis-file\n"),
            write_file("dapr", "word-of-dapr-file\n"),
        ),
    );
    let cluster = Cluster::start_secured(1, &secret_file);
    assert_eq!(cluster.run(["track", "payroll*"]).code, 0);
    cluster.acquire("payroll");
    let token = cluster.run(["access", "grant", "billing", "--namespace", "*"]).stdout;
    let words = "word-of-console word-of-redis word-of-redis-file word-of-dapr word-of-dapr-file word-of-variable";
    let audit = r#"{"target":"audit","act":"force_release","lock":"payroll"}"#;
    let log = write_file(
        "node.log",
        &format!("{NODE_LOG_PREFIX} started\n{NODE_LOG_PREFIX} {words}\n{secret}{token}{key}{audit}\n"),
    );
    let out = dir.path().join("bundle.tar.gz");
    let http = cluster.listen_addresses()[2];

    let mut command = cluster.command(["debug", "bundle", "--config", &config, "--log", &log, "--http", http, "--out"]);
    let written = run(command.arg(&out).env("LEASEHOLD_CONSOLE_PASSWORD", "word-of-variable"));
    assert_eq!(written.code, 0, "{written:?}");
    let (names, text) = unpack_bundle(&out);
    for name in &names {
        assert!(written.stdout.contains(name.trim_start_matches("leasehold-debug/")), "{name}: {written:?}");
    }
    for expected in ["serve: started", "node-id = 7", "tuning.heartbeat = 123ms", "console-password = (set)"] {
        assert!(text.contains(expected), "{expected} in {text}");
    }
    assert!(text.contains("\"peer_address\"") && text.contains("leasehold_ready 1"), "{text}");
    assert!(text.contains(r#"leasehold_tracked_holders{namespace="(removed)",lock="(removed)"} 1"#), "{text}");
    for hidden in words.split(' ').chain([secret.trim(), token.trim(), "key-in-pem", "payroll"]) {
        assert!(!text.contains(hidden), "{hidden} in {text}");
    }

    let named = run(cluster.command(["debug", "bundle", "--with-names", "--log", &log, "--out"]).arg(&out));
    assert_eq!(named.code, 0, "{named:?}");
    assert!(unpack_bundle(&out).1.contains("payroll"));
}

#[test]
fn bundle_does_not_expose_names_values_or_passwords() {
    let dir = tempfile::tempdir().unwrap();
    let prefix = "[pod/leasehold-0/leasehold] ".repeat(4);
    let log = format!(
        "{prefix}{NODE_LOG_PREFIX} kept-prefixed\n\
         \x1b[32m INFO\x1b[0m \x1b[2mleasehold::serve\x1b[0m: kept-colored\n\
         {{\"level\":\"WARN\",\"fields\":{{\"message\":\"kept-json\"}},\"target\":\"leasehold_frontend::calls\"}}\n\
         {prefix}DEBUG leasehold_frontend::calls: value=hidden-value\n  hidden-continuation\n\
         thread 'main' panicked at kept-location.rs:1:1:\nhidden-panic\n\
         \x20 Password hidden-console\n\
         INFO app: acquired hidden-lock\n\
         leasehold: lost named-lock: expired\n\
         WARN leasehold_frontend::passwords: cannot register name=\"named-client\"\n\
         level=INFO lock=named-audit target=audit\n"
    );
    let utf16: Vec<u8> = log.encode_utf16().flat_map(u16::to_le_bytes).collect();
    fs::write(dir.path().join("hidden-file.log"), utf16).unwrap();
    let config = "[redis.passwords]\nhidden-key = 'x'\n[tuning]\nconsole-password = '123'\nnamespace = 'hidden-ns'\n";
    fs::write(dir.path().join("config"), config).unwrap();
    let other_service = mock_server(|mut stream| {
        let _ = stream.write_all(b"HTTP/1.0 200 OK\r\nset-cookie: hidden-cookie\r\n\r\nhidden-body");
    });
    for (flags, names) in [(&[][..], 0), (&["--with-names"], 3)] {
        let mut command = leasehold();
        command.args(["debug", "bundle", "--log", "hidden-file.log", "--config", "config", "--http", &other_service]);
        command.args(flags).env("LEASEHOLD_ENDPOINTS", format!("redis://user:hidden-url@{other_service}"));
        let written = run(command.current_dir(dir.path()));
        assert_eq!(written.code, 0, "{written:?}");
        let (files, text) = unpack_bundle(&dir.path().join("leasehold-debug.tar.gz"));
        let text = files.join("\n") + &text;
        assert_eq!(["kept-", "named-", "hidden-"].map(|mark| text.matches(mark).count()), [4, names, 0], "{text}");
        assert!(text.contains("tuning.console-password = (set)"), "{text}");
    }
}

#[test]
fn bundle_works_without_leader_or_running_nodes() {
    let cluster = Cluster::start_three_nodes();
    let out = cluster.dir.path().join("bundle.tar.gz");
    let http = cluster.listen_addresses()[8];
    let bundle = || {
        let written = run(cluster.command(["debug", "bundle", "--timeout", "2s", "--http", http, "--out"]).arg(&out));
        assert_eq!(written.code, 0, "{written:?}");
        unpack_bundle(&out).1
    };
    cluster.signal_node(1, Signal::KILL);
    cluster.signal_node(2, Signal::KILL);
    let text = bundle();
    assert!(text.contains("\"version\"") && text.contains("leasehold_has_leader"), "node 3 answers: {text}");
    cluster.signal_node(3, Signal::KILL);
    let text = bundle();
    assert!(text.contains("leasehold ") && !text.contains("leasehold_has_leader"), "{text}");
}
