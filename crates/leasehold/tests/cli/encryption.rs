//! Tests for TLS based on a cluster secret.

use std::io::Write;
use std::net::TcpStream;
use std::process::Stdio;

use leasehold_platform::descriptors;
use rcgen::{CertificateParams, DnType, Issuer, KeyPair, date_time_ymd};
use tempfile::NamedTempFile;

use crate::support::{Cluster, eventually, eventually_with_message, generate_secret_file, http_get, leasehold, run};

#[test]
fn enabling_tls_and_rotating_secret_on_live_cluster_keeps_locks() {
    let mut cluster = Cluster::start_three_nodes();
    let acquired = cluster.run(["acquire", "kept", "--ttl", "20m", "--try", "-o", "json"]);
    assert_eq!(acquired.code, 0, "{acquired:?}");
    let token = acquired.json()["token"].as_str().unwrap().to_owned();
    let assert_lock_held = |cluster: &Cluster| {
        let held = cluster.run(["check", "kept", &token]);
        assert_eq!(held.code, 0, "{held:?}");
        let other = cluster.run(["acquire", "kept", "--try"]);
        assert_eq!(other.code, 75, "{other:?}");
    };
    let (_file, path) = generate_secret_file();
    for id in 1..=3 {
        // The client does not have the secret yet, and neither do the nodes that have not been restarted.
        cluster.restart_node(id, &["--secret-file", &path]);
        assert_lock_held(&cluster);
    }
    let status_text = cluster.run(["cluster", "status"]).stderr;
    assert!(status_text.contains("plaintext also allowed: nodes 1, 2, 3"), "{status_text}");

    cluster.secret_file = Some(path.clone());
    for id in 1..=3 {
        cluster.restart_node(id, &["--secret-file", &path, "--plaintext", "deny"]);
        assert_lock_held(&cluster);
    }
    let status_text = cluster.run(["cluster", "status"]).stderr;
    assert!(
        status_text.contains("all connections are encrypted") && status_text.contains("nodes 1, 2, 3: secret "),
        "{status_text}"
    );

    // Rotate the secret in three steps, without a restart. Each node has its own secret file.
    let (_file, new) = generate_secret_file();
    let files: Vec<String> =
        (1..=3).map(|id| cluster.dir.path().join(format!("secret-{id}")).display().to_string()).collect();
    let [old_line, new_line] = [&path, &new].map(|path| std::fs::read_to_string(path).unwrap());
    for (id, file) in (1..).zip(&files) {
        std::fs::write(file, &old_line).unwrap();
        cluster.restart_node(id, &["--secret-file", file, "--plaintext", "deny"]);
    }
    let both = cluster.dir.path().join("both").display().to_string();
    std::fs::write(&both, old_line.clone() + &new_line).unwrap();
    let old_name = cluster.run(["cluster", "status", "-o", "json"]).json()["nodes"][0]["secrets"][0].clone();
    let rounds = [
        (both.clone(), old_line.clone() + &new_line, Some("done")),
        (both, new_line.clone() + &old_line, Some("done")),
        (new, new_line, None),
    ];
    for (client_secret, round, done) in rounds {
        cluster.secret_file = Some(client_secret);
        for (at, file) in files.iter().enumerate() {
            std::fs::write(file, &round).unwrap();
            let expected = if at == 2 { done } else { Some("open") };
            eventually("the round in the status", || {
                cluster.run(["cluster", "status", "-o", "json"]).json()["secret_round"].as_str() == expected
            });
        }
        assert_lock_held(&cluster);
    }
    let last = cluster.run(["cluster", "status", "-o", "json"]).json();
    assert_ne!(last["nodes"][0]["secrets"][0], old_name, "{last}");
    cluster.secret_file = Some(path);
    let rejected = cluster.run(["get", "kept", "--timeout", "3s"]);
    assert!(rejected.stderr.contains("give both sides the same secret file"), "{rejected:?}");
}

#[test]
fn stalled_tls_handshakes_do_not_block_other_clients() {
    const HANDSHAKES: usize = 1_000;
    descriptors::raise_limit();
    let (_file, path) = generate_secret_file();
    let cluster = Cluster::start_secured(3, &path);
    let (token, _) = cluster.acquire("held");
    let mut open = Vec::new();
    for (at, port) in cluster.listen_addresses().iter().cycle().take(HANDSHAKES).enumerate() {
        let mut stream = TcpStream::connect(port).unwrap();
        // Send only the start of a TLS handshake record, so that the node waits for the rest.
        stream.write_all(&[0x16, 3, 1, 2, 0, 1, 0]).unwrap();
        open.push(stream);
        if at % 100 == 0 {
            cluster.acquire(&format!("beside-{at}"));
        }
    }
    cluster.acquire("beside all of them");
    let held = cluster.run(["check", "held", &token]);
    assert_eq!(held.code, 0, "{held:?}");
    let status = || cluster.run(["cluster", "status", "-o", "json"]).json();
    eventually_with_message(|| format!("all nodes work: {}", status()), || status()["failures_tolerated"] == 1);
    drop(open);
}

#[test]
fn tls_mismatch_errors_explain_what_to_change() {
    let ((_cluster_secret_file, cluster_secret), (_other_secret_file, other_secret)) =
        (generate_secret_file(), generate_secret_file());
    let secured = Cluster::start_secured(1, &cluster_secret);
    let get_with = |variable: &str, file: &str, endpoints: &str| {
        run(leasehold().args(["get", "a", "--timeout", "5s", "--endpoints", endpoints]).env(variable, file))
    };
    assert_eq!(get_with("LEASEHOLD_SECRET_FILE", &cluster_secret, &secured.endpoints).code, 0);

    let without = get_with("LEASEHOLD_SECRET_FILE", "", &secured.endpoints);
    assert_eq!(without.code, 69, "{without:?}");
    assert!(
        without.stderr.contains("the node requires TLS") && without.stderr.contains("--secret-file"),
        "{without:?}"
    );
    let other = get_with("LEASEHOLD_SECRET_FILE", &other_secret, &secured.endpoints);
    assert_eq!(other.code, 69, "{other:?}");
    assert!(other.stderr.contains("give both sides the same secret file"), "{other:?}");

    let open = Cluster::start();
    let unexpected_tls = get_with("LEASEHOLD_SECRET_FILE", &cluster_secret, &open.endpoints);
    assert_eq!(unexpected_tls.code, 69, "{unexpected_tls:?}");
    assert!(unexpected_tls.stderr.contains("does not use TLS"), "{unexpected_tls:?}");

    let missing = get_with("LEASEHOLD_SECRET_FILE", "/no/such/file", &secured.endpoints);
    assert_eq!(missing.code, 64, "{missing:?}");
    assert!(missing.stderr.contains("LEASEHOLD_SECRET_FILE"), "{missing:?}");

    // Clients need only the CA certificate, including those started by `leasehold lock`.
    let authority = NamedTempFile::new().unwrap();
    let mut ca = leasehold();
    ca.args(["secret", "ca"])
        .stdin(std::fs::File::open(&cluster_secret).unwrap())
        .stdout(Stdio::from(authority.reopen().unwrap()));
    assert!(ca.status().unwrap().success());
    let authority = authority.path().to_str().unwrap();
    assert_eq!(get_with("LEASEHOLD_TLS_CA", authority, &secured.endpoints).code, 0);
    let binary = env!("CARGO_BIN_EXE_leasehold");
    let line = ["lock", "b", "--tls-ca", authority, "--endpoints", &secured.endpoints, "--", binary, "get", "b"];
    let nested = run(leasehold().args(line));
    assert_eq!(nested.code, 0, "{nested:?}");
}

#[test]
fn node_with_different_secret_is_rejected_with_reason() {
    let ((_cluster_secret_file, cluster_secret), (_other_secret_file, other_secret)) =
        (generate_secret_file(), generate_secret_file());
    let mut cluster = Cluster::start_secured(3, &cluster_secret);
    cluster.restart_node_without_waiting(3, &["--secret-file", &other_secret]);
    eventually("the reason in a log", || {
        let log = |id: u32| std::fs::read_to_string(cluster.dir.path().join(format!("node-{id}.log"))).unwrap();
        (1..=2).any(|id| log(id).contains("give both sides the same secret file"))
    });
    let http = cluster.listen_addresses()[8];
    eventually("the reason in its own /readyz", || {
        http_get(http, "/readyz").contains("give both sides the same secret file")
    });
    let acquired = cluster.run(["acquire", "a", "--try"]);
    assert_eq!(acquired.code, 0, "the others still work: {acquired:?}");
}

#[test]
fn serve_check_reports_invalid_tls_settings() {
    let (_file, path) = generate_secret_file();
    let check = |flags: &[&str]| run(leasehold().args(["serve", "--check", "--data-dir", "/nowhere/yet"]).args(flags));
    assert_eq!(check(&["--secret-file", &path]).code, 0);
    let mut other = NamedTempFile::new().unwrap();
    other.write_all(b"sesame\n").unwrap();
    let other = other.path().to_str().unwrap();
    for (flags, expected) in [
        (&["--secret-file", other][..], "is not a cluster secret"),
        (&["--secret-file", "/no/such"], "cannot be read"),
        (&["--plaintext", "deny"], "requires TLS: set --secret-file"),
        (&["--tls-cert", other], "missing: tls-key and tls-ca"),
        (&["--tls-cert", other, "--tls-key", other, "--tls-ca", other], "contains no PEM certificate"),
    ] {
        let rejected = check(flags);
        assert!(rejected.code == 64 && rejected.stderr.contains(expected), "{flags:?}: {rejected:?}");
        assert!(!rejected.stderr.contains("sesame"), "{rejected:?}");
    }
}

/// A node that started with an expired certificate would blame its peers for the failed connections.
#[test]
fn serve_check_rejects_expired_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(vec!["node-1".to_owned()]).unwrap();
    let mut check = |expiry_year: i32| {
        params.not_after = date_time_ymd(expiry_year, 1, 1);
        let certificate = params.self_signed(&key).unwrap().pem();
        for (name, text) in [("node-1.pem", certificate), ("node-1.key", key.serialize_pem())] {
            std::fs::write(dir.path().join(name), text).unwrap();
        }
        let mut command = leasehold();
        command.current_dir(dir.path()).args(["serve", "--check", "--data-dir", "/nowhere/yet"]);
        run(command.args(["--tls-cert", "node-1.pem", "--tls-key", "node-1.key", "--tls-ca", "node-1.pem"]))
    };
    let valid = check(2100);
    assert_eq!(valid.code, 0, "{valid:?}");
    let expired = check(2000);
    assert!(
        expired.code == 64 && expired.stderr.contains("node-1.pem or a CA in its chain has expired"),
        "{expired:?}"
    );
}

#[test]
fn serve_check_warns_of_expired_root_certificate() {
    let dir = tempfile::tempdir().unwrap();
    let key = KeyPair::generate().unwrap();
    let node = CertificateParams::new(vec!["node-1".to_owned()]).unwrap();
    for (expiry_year, is_expired) in [(2100, false), (2000, true)] {
        let mut root = CertificateParams::default();
        root.distinguished_name.push(DnType::CommonName, "root");
        root.not_after = date_time_ymd(expiry_year, 1, 1);
        for (name, text) in [
            ("ca.pem", root.self_signed(&key).unwrap().pem()),
            ("node-1.pem", node.signed_by(&key, &Issuer::new(root, &key)).unwrap().pem()),
            ("node-1.key", key.serialize_pem()),
        ] {
            std::fs::write(dir.path().join(name), text).unwrap();
        }
        let mut command = leasehold();
        command.current_dir(dir.path()).args(["serve", "--check", "--data-dir", "/nowhere/yet"]);
        let checked = run(command.args(["--tls-cert", "node-1.pem", "--tls-key", "node-1.key", "--tls-ca", "ca.pem"]));
        let has_warning = checked.stderr.contains("the CA certificate has expired");
        assert_eq!((checked.code, has_warning), (0, is_expired), "{checked:?}");
    }
}
