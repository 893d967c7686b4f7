//! Encryption from one line of secret.

use std::io::Write;
use std::net::TcpStream;
use std::process::Stdio;

use leasehold_platform::descriptors;
use rcgen::{CertificateParams, KeyPair, date_time_ymd};
use tempfile::NamedTempFile;

use crate::serve::http_get;
use crate::support::{Server, eventually, leasehold, run};

/// A file with a new secret, and its path.
fn secret() -> (NamedTempFile, String) {
    let made = run(leasehold().arg("secret"));
    assert_eq!(made.code, 0, "{made:?}");
    let mut file = NamedTempFile::new().unwrap();
    file.write_all(made.stdout.as_bytes()).unwrap();
    let path = file.path().to_str().unwrap().to_owned();
    (file, path)
}

#[test]
fn a_running_cluster_is_converted_and_keeps_its_locks() {
    let mut server = Server::start_three();
    let taken = server.run(["acquire", "kept", "--ttl", "20m", "--try", "-o", "json"]);
    assert_eq!(taken.code, 0, "{taken:?}");
    let token = taken.json()["token"].as_str().unwrap().to_owned();
    let is_kept = |server: &Server| {
        let held = server.run(["check", "kept", &token]);
        assert_eq!(held.code, 0, "{held:?}");
        let other = server.run(["acquire", "kept", "--try"]);
        assert_eq!(other.code, 75, "{other:?}");
    };
    let (_file, path) = secret();
    for id in 1..=3 {
        // The client has no secret yet, and the other nodes may have none.
        server.restart_node(id, &["--secret-file", &path]);
        is_kept(&server);
    }
    let told = server.run(["cluster", "status"]).stderr;
    assert!(told.contains("plaintext also allowed: nodes 1, 2, 3"), "{told}");

    server.secret = Some(path.clone());
    for id in 1..=3 {
        server.restart_node(id, &["--secret-file", &path, "--plaintext", "refused"]);
        is_kept(&server);
    }
    let told = server.run(["cluster", "status"]).stderr;
    assert!(told.contains("all connections are encrypted") && told.contains("nodes 1, 2, 3: secret "), "{told}");

    // Another secret, in three rounds and without a restart. Each node has a file of its own.
    let (_file, new) = secret();
    let files: Vec<String> =
        (1..=3).map(|id| server.folder.path().join(format!("secret-{id}")).display().to_string()).collect();
    let [old_line, new_line] = [&path, &new].map(|path| std::fs::read_to_string(path).unwrap());
    for (id, file) in (1..).zip(&files) {
        std::fs::write(file, &old_line).unwrap();
        server.restart_node(id, &["--secret-file", file, "--plaintext", "refused"]);
    }
    let both = server.folder.path().join("both").display().to_string();
    std::fs::write(&both, old_line.clone() + &new_line).unwrap();
    let old_name = server.run(["cluster", "status", "-o", "json"]).json()["nodes"][0]["secrets"][0].clone();
    let rounds = [
        (both.clone(), old_line.clone() + &new_line, Some("done")),
        (both, new_line.clone() + &old_line, Some("done")),
        (new, new_line, None),
    ];
    for (of_clients, round, done) in rounds {
        server.secret = Some(of_clients);
        for (at, file) in files.iter().enumerate() {
            std::fs::write(file, &round).unwrap();
            let expected = if at == 2 { done } else { Some("open") };
            eventually("the round in the status", || {
                server.run(["cluster", "status", "-o", "json"]).json()["secret_round"].as_str() == expected
            });
        }
        is_kept(&server);
    }
    let last = server.run(["cluster", "status", "-o", "json"]).json();
    assert_ne!(last["nodes"][0]["secrets"][0], old_name, "{last}");
    server.secret = Some(path);
    let refused = server.run(["get", "kept", "--timeout", "3s"]);
    assert!(refused.stderr.contains("give both sides the same secret file"), "{refused:?}");
}

#[test]
fn a_thousand_handshakes_that_never_end_hold_up_nobody() {
    const HANDSHAKES: usize = 1_000;
    descriptors::raise_limit();
    let (_file, path) = secret();
    let server = Server::start_secured(3, &path);
    let (token, _) = server.acquire("held");
    let mut open = Vec::new();
    for (at, port) in server.ports().iter().cycle().take(HANDSHAKES).enumerate() {
        let mut stream = TcpStream::connect(port).unwrap();
        // The beginning of a message that says how long it is.
        stream.write_all(&[0x16, 3, 1, 2, 0, 1, 0]).unwrap();
        open.push(stream);
        if at % 100 == 0 {
            server.acquire(&format!("beside-{at}"));
        }
    }
    server.acquire("beside all of them");
    let held = server.run(["check", "held", &token]);
    assert_eq!(held.code, 0, "{held:?}");
    let status = server.run(["cluster", "status", "-o", "json"]).json();
    assert_eq!(status["failures_tolerated"], 1, "{status}");
    drop(open);
}

#[test]
fn each_side_is_told_what_to_change() {
    let ((_ours, ours), (_theirs, theirs)) = (secret(), secret());
    let secured = Server::start_secured(1, &ours);
    let ask = |variable: &str, file: &str, endpoints: &str| {
        run(leasehold().args(["get", "a", "--timeout", "5s", "--endpoints", endpoints]).env(variable, file))
    };
    assert_eq!(ask("LEASEHOLD_SECRET_FILE", &ours, &secured.endpoint).code, 0);

    let without = ask("LEASEHOLD_SECRET_FILE", "", &secured.endpoint);
    assert_eq!(without.code, 69, "{without:?}");
    assert!(
        without.stderr.contains("the node requires TLS") && without.stderr.contains("--secret-file"),
        "{without:?}"
    );
    let other = ask("LEASEHOLD_SECRET_FILE", &theirs, &secured.endpoint);
    assert_eq!(other.code, 69, "{other:?}");
    assert!(other.stderr.contains("give both sides the same secret file"), "{other:?}");

    let open = Server::start();
    let needless = ask("LEASEHOLD_SECRET_FILE", &ours, &open.endpoint);
    assert_eq!(needless.code, 69, "{needless:?}");
    assert!(needless.stderr.contains("does not use TLS"), "{needless:?}");

    let missing = ask("LEASEHOLD_SECRET_FILE", "/no/such/file", &secured.endpoint);
    assert_eq!(missing.code, 64, "{missing:?}");
    assert!(missing.stderr.contains("LEASEHOLD_SECRET_FILE"), "{missing:?}");

    // The public half is enough for clients, also for the command of a lock.
    let authority = NamedTempFile::new().unwrap();
    let mut ca = leasehold();
    ca.args(["secret", "ca"])
        .stdin(std::fs::File::open(&ours).unwrap())
        .stdout(Stdio::from(authority.reopen().unwrap()));
    assert!(ca.status().unwrap().success());
    let authority = authority.path().to_str().unwrap();
    assert_eq!(ask("LEASEHOLD_TLS_CA", authority, &secured.endpoint).code, 0);
    let binary = env!("CARGO_BIN_EXE_leasehold");
    let line = ["lock", "b", "--tls-ca", authority, "--endpoints", &secured.endpoint, "--", binary, "get", "b"];
    let nested = run(leasehold().args(line));
    assert_eq!(nested.code, 0, "{nested:?}");
}

#[test]
fn a_node_with_another_secret_is_refused_by_name() {
    let ((_ours, ours), (_theirs, theirs)) = (secret(), secret());
    let mut server = Server::start_secured(3, &ours);
    server.replace_node(3, &["--secret-file", &theirs]);
    eventually("the reason in a log", || {
        let log = |id: u32| std::fs::read_to_string(server.folder.path().join(format!("log-{id}"))).unwrap();
        (1..=2).any(|id| log(id).contains("give both sides the same secret file"))
    });
    let http = server.ports()[8];
    eventually("the reason in its own /readyz", || {
        http_get(http, "/readyz").contains("give both sides the same secret file")
    });
    let taken = server.run(["acquire", "a", "--try"]);
    assert_eq!(taken.code, 0, "the others go on: {taken:?}");
}

#[test]
fn a_wrong_file_is_named_and_nothing_is_started() {
    let (_file, path) = secret();
    let check = |flags: &[&str]| run(leasehold().args(["serve", "--check", "--data-dir", "/nowhere/yet"]).args(flags));
    assert_eq!(check(&["--secret-file", &path]).code, 0);
    let open = check(&["--listen", "0.0.0.0:7400"]);
    assert!(open.code == 0 && open.stderr.contains("connections are not encrypted"), "{open:?}");
    let said = check(&["--listen", "0.0.0.0:7400", "--insecure"]);
    assert!(said.code == 0 && !said.stderr.contains("encrypted"), "{said:?}");
    let mut other = NamedTempFile::new().unwrap();
    other.write_all(b"sesame\n").unwrap();
    let other = other.path().to_str().unwrap();
    for (flags, why) in [
        (&["--secret-file", other][..], "is not a cluster secret"),
        (&["--secret-file", "/no/such"], "cannot be read"),
        (&["--plaintext", "refused"], "requires TLS: set --secret-file"),
        (&["--tls-cert", other], "missing: tls-key and tls-ca"),
        (&["--tls-cert", other, "--tls-key", other, "--tls-ca", other], "contains no PEM certificate"),
    ] {
        let refused = check(flags);
        assert!(refused.code == 64 && refused.stderr.contains(why), "{flags:?}: {refused:?}");
        assert!(!refused.stderr.contains("sesame"), "{refused:?}");
    }
}

/// The node would start, and say that the others are at fault.
#[test]
fn a_certificate_that_has_expired_fails_the_check() {
    let folder = tempfile::tempdir().unwrap();
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(vec!["node-1".to_owned()]).unwrap();
    let mut check = |until: i32| {
        params.not_after = date_time_ymd(until, 1, 1);
        let certificate = params.self_signed(&key).unwrap().pem();
        for (name, text) in [("node-1.pem", certificate), ("node-1.key", key.serialize_pem())] {
            std::fs::write(folder.path().join(name), text).unwrap();
        }
        let mut command = leasehold();
        command.current_dir(folder.path()).args(["serve", "--check", "--data-dir", "/nowhere/yet"]);
        run(command.args(["--tls-cert", "node-1.pem", "--tls-key", "node-1.key", "--tls-ca", "node-1.pem"]))
    };
    let sound = check(2100);
    assert_eq!(sound.code, 0, "{sound:?}");
    let expired = check(2000);
    assert!(
        expired.code == 64 && expired.stderr.contains("node-1.pem or a CA in its chain has expired"),
        "{expired:?}"
    );
}
