//! `leasehold debug bundle`: what a bug report needs, without secrets.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::path::Path;

use flate2::read::GzDecoder;
use rustix::process::Signal;

use crate::support::{Server, leasehold, mock_server, run};

const NODE_EVENT: &str = "INFO leasehold::serve:";

/// The names of the files in a bundle, and all of their text.
fn unpacked(path: &Path) -> (Vec<String>, String) {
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
fn a_bundle_has_no_secret_of_any_setting() {
    let folder = tempfile::tempdir().unwrap();
    let put = |name: &str, text: &str| {
        let path = folder.path().join(name);
        fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let secret = run(leasehold().arg("secret")).stdout;
    let secret_file = put("secret", &secret);
    let key = "-----BEGIN PRIVATE KEY-----\nkey-in-pem\n-----END PRIVATE KEY-----\n";
    let config = put(
        "leasehold.toml",
        &format!(
            "node-id = 7\nconsole-password = 'word-of-console'\nsecret-file = '{secret_file}'\ntls-key = '{}'\n\
             [tuning]\nheartbeat = '123ms'\n[redis]\n[[redis.passwords]]\npassword = 'word-of-redis'\n\
             [[redis.passwords]]\npassword-file = '{}'\n[[dapr.tokens]]\ntoken = 'word-of-dapr'\napp-id = 'orders'\n\
             [[dapr.tokens]]\ntoken-file = '{}'\n",
            put("key", key),
            put("redis", "word-of-redis-file\n"),
            put("dapr", "word-of-dapr-file\n"),
        ),
    );
    let server = Server::start_secured(1, &secret_file);
    server.acquire("payroll");
    let token = server.run(["access", "grant", "billing", "--namespace", "*"]).stdout;
    let words = "word-of-console word-of-redis word-of-redis-file word-of-dapr word-of-dapr-file word-of-variable";
    let audit = r#"{"target":"audit","act":"force_release","lock":"payroll"}"#;
    let log = put("node.log", &format!("{NODE_EVENT} started\n{NODE_EVENT} {words}\n{secret}{token}{key}{audit}\n"));
    let out = folder.path().join("bundle.tar.gz");
    let http = server.ports()[2];

    let mut command = server.command(["debug", "bundle", "--config", &config, "--log", &log, "--http", http, "--out"]);
    let written = run(command.arg(&out).env("LEASEHOLD_CONSOLE_PASSWORD", "word-of-variable"));
    assert_eq!(written.code, 0, "{written:?}");
    let (names, text) = unpacked(&out);
    for name in &names {
        assert!(written.stdout.contains(name.trim_start_matches("leasehold-debug/")), "{name}: {written:?}");
    }
    for expected in ["serve: started", "node-id = 7", "tuning.heartbeat = 123ms", "console-password = (set)"] {
        assert!(text.contains(expected), "{expected} in {text}");
    }
    assert!(text.contains("\"peer_address\"") && text.contains("leasehold_ready 1"), "{text}");
    for hidden in words.split(' ').chain([secret.trim(), token.trim(), "key-in-pem", "payroll"]) {
        assert!(!text.contains(hidden), "{hidden} in {text}");
    }

    let named = run(server.command(["debug", "bundle", "--with-names", "--log", &log, "--out"]).arg(&out));
    assert_eq!(named.code, 0, "{named:?}");
    assert!(unpacked(&out).1.contains("payroll"));
}

#[test]
fn no_file_of_a_bundle_exposes_names_values_or_passwords() {
    let folder = tempfile::tempdir().unwrap();
    let prefix = "[pod/leasehold-0/leasehold] ".repeat(4);
    let log = format!(
        "{prefix}{NODE_EVENT} kept-prefixed\n\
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
    fs::write(folder.path().join("hidden-file.log"), utf16).unwrap();
    let config = "[redis.passwords]\nhidden-key = 'x'\n[tuning]\nconsole-password = '123'\nnamespace = 'hidden-ns'\n";
    fs::write(folder.path().join("config"), config).unwrap();
    let other_service = mock_server(|mut stream| {
        let _ = stream.write_all(b"HTTP/1.0 200 OK\r\nset-cookie: hidden-cookie\r\n\r\nhidden-body");
    });
    for (flags, names) in [(&[][..], 0), (&["--with-names"], 3)] {
        let mut command = leasehold();
        command.args(["debug", "bundle", "--log", "hidden-file.log", "--config", "config", "--http", &other_service]);
        command.args(flags).env("LEASEHOLD_ENDPOINTS", format!("redis://user:hidden-url@{other_service}"));
        let written = run(command.current_dir(folder.path()));
        assert_eq!(written.code, 0, "{written:?}");
        let (files, text) = unpacked(&folder.path().join("leasehold-debug.tar.gz"));
        let text = files.join("\n") + &text;
        assert_eq!(["kept-", "named-", "hidden-"].map(|mark| text.matches(mark).count()), [4, names, 0], "{text}");
        assert!(text.contains("tuning.console-password = (set)"), "{text}");
    }
}

#[test]
fn a_bundle_needs_neither_a_leader_nor_a_node() {
    let server = Server::start_three();
    let out = server.folder.path().join("bundle.tar.gz");
    let http = server.ports()[8];
    let bundle = || {
        let written = run(server.command(["debug", "bundle", "--timeout", "2s", "--http", http, "--out"]).arg(&out));
        assert_eq!(written.code, 0, "{written:?}");
        unpacked(&out).1
    };
    server.signal_node(1, Signal::KILL);
    server.signal_node(2, Signal::KILL);
    let text = bundle();
    assert!(text.contains("\"version\"") && text.contains("leasehold_has_leader"), "node 3 answers: {text}");
    server.signal_node(3, Signal::KILL);
    let text = bundle();
    assert!(text.contains("leasehold ") && !text.contains("leasehold_has_leader"), "{text}");
}
