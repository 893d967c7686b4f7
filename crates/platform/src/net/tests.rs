//! TLS tests over real sockets.

use std::future::pending;
use std::path::Path;

use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, date_time_ymd};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::*;
use crate::tls::{CertificateFiles, ClientTls, ClusterSecret, NodeTls, Protocol, ca_certificates_pem};

const TEST_TIMEOUT: Duration = Duration::from_secs(30);

fn new_secret() -> ClusterSecret {
    ClusterSecret::generate().unwrap()
}

fn tls_policy(secret: &ClusterSecret, plaintext: PlaintextMode) -> TlsPolicy {
    TlsPolicy::new(NodeTls::from_secrets(std::slice::from_ref(secret), Vec::new()).unwrap(), plaintext)
}

/// Starts a server that echoes four bytes on each connection, and returns its address. Without TLS settings, it closes
/// connections that do not start with `P` (as in `PRI`), like an HTTP/2 server.
async fn start_echo_server(secured_port: Option<TlsPort>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        loop {
            let (tcp, _) = listener.accept().await.unwrap();
            let secured_port = secured_port.clone();
            tokio::spawn(async move {
                let mut stream = match secured_port {
                    Some(secured_port) => secured_port.handshake(tcp).await?,
                    None => {
                        let mut first = [0];
                        if tcp.peek(&mut first).await? == 0 || first != *b"P" {
                            return Ok(());
                        }
                        Socket::Plain(tcp)
                    }
                };
                let mut message = [0; 4];
                stream.read_exact(&mut message).await?;
                stream.write_all(&message).await?;
                stream.flush().await?;
                pending::<io::Result<()>>().await
            });
        }
    });
    address
}

/// Sends `PING` and returns the response or the error message.
async fn ping(dialer: &Dialer, address: &str) -> Result<[u8; 4], String> {
    let dial = dialer.transport.dial(address.to_owned());
    let round_trip = async {
        let mut stream = dial.await?;
        stream.write_all(b"PING").await?;
        stream.flush().await?;
        let mut message = [0; 4];
        stream.read_exact(&mut message).await?;
        Ok::<_, io::Error>(message)
    };
    tokio::time::timeout(TEST_TIMEOUT, round_trip).await.unwrap().map_err(|error| error.to_string())
}

#[tokio::test]
async fn only_nodes_and_clients_with_same_secret_can_connect() {
    let (ours, theirs) = (new_secret(), new_secret());
    let security = tls_policy(&ours, PlaintextMode::Rejected);
    let clients = start_echo_server(Some(security.port(Protocol::Grpc, "grpc"))).await;
    let peers = start_echo_server(Some(security.port(Protocol::Peers, "peers"))).await;
    let client =
        |secret: &ClusterSecret| Dialer::tcp().encrypted(&ClientTls::of_secrets(std::slice::from_ref(secret)).unwrap());
    assert_eq!(ping(&client(&ours), &clients).await.as_ref(), Ok(b"PING"));
    assert_eq!(ping(&Dialer::between_peers(&security), &peers).await.as_ref(), Ok(b"PING"));

    for dialer in [client(&theirs), Dialer::between_peers(&tls_policy(&theirs, PlaintextMode::Allowed))] {
        for address in [&clients, &peers] {
            let error = ping(&dialer, address).await.unwrap_err();
            let both = error.contains(&ours.name()) && error.contains(&theirs.name());
            assert!(both && error.contains("give both sides the same secret file"), "{error}");
        }
    }
    ping(&ca_only_dialer(&ours), &peers).await.expect_err("a peer needs the cluster secret");
}

#[tokio::test]
async fn tls_accepts_underscores_and_numeric_forms_in_host_names() {
    let secret = new_secret();
    let tls = NodeTls::from_secrets(std::slice::from_ref(&secret), vec!["stack_locks.localhost".to_owned()]).unwrap();
    let security = TlsPolicy::new(tls, PlaintextMode::Rejected);
    let clients = start_echo_server(Some(security.port(Protocol::Grpc, "grpc"))).await;
    let peers = start_echo_server(Some(security.port(Protocol::Peers, "peers"))).await;
    for host in ["stack_locks.localhost", "stack_locks.localhost.", "127.1"] {
        for (dialer, address) in [(ca_only_dialer(&secret), &clients), (Dialer::between_peers(&security), &peers)] {
            assert_eq!(ping(&dialer, &address.replace("127.0.0.1", host)).await.as_ref(), Ok(b"PING"), "{host}");
        }
    }
}

/// Returns the dialer of a client that has the secret's CA certificate but not the secret.
fn ca_only_dialer(secret: &ClusterSecret) -> Dialer {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), ca_certificates_pem(std::slice::from_ref(secret)).unwrap()).unwrap();
    Dialer::tcp().encrypted(&ClientTls::of_authority_file(file.path()).unwrap())
}

/// Returns whether `port` recognizes a client that uses `dialer` as having the cluster secret.
async fn is_authenticated_by_secret(port: TlsPort, dialer: &Dialer) -> bool {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let mut listener = Listener::from(listener).with_tls(port);
    let serving = async {
        let (mut connection, _) = listener.accept().await.unwrap();
        let mut message = [0; 4];
        connection.read_exact(&mut message).await.unwrap();
        connection.write_all(&message).await.unwrap();
        connection.flush().await.unwrap();
        assert!(connection.tls_status().is_encrypted());
        connection.tls_status().has_cluster_secret()
    };
    let (has_secret, response) = tokio::join!(serving, ping(dialer, &address));
    assert_eq!(response.as_ref(), Ok(b"PING"));
    has_secret
}

#[tokio::test]
async fn client_with_secret_is_authenticated_on_grpc_port_only() {
    let [old, new] = [new_secret(), new_secret()];
    let both = [old.clone(), new.clone()];
    let nodes = TlsPolicy::new(NodeTls::from_secrets(&both, Vec::new()).unwrap(), PlaintextMode::Rejected);
    let grpc = || nodes.port(Protocol::Grpc, "grpc");
    for secrets in [&both[..], &both[..1], &[new.clone(), old.clone()]] {
        let dialer = Dialer::tcp().encrypted(&ClientTls::of_secrets(secrets).unwrap());
        assert!(is_authenticated_by_secret(grpc(), &dialer).await, "{secrets:?}");
        assert!(
            !is_authenticated_by_secret(nodes.port(Protocol::Redis, "redis"), &dialer).await,
            "no client auth on this port"
        );
    }
    assert!(!is_authenticated_by_secret(grpc(), &ca_only_dialer(&old)).await);
}

#[tokio::test]
async fn secret_rotation_connects_only_same_or_adjacent_stages() {
    let (old, new) = (new_secret(), new_secret());
    let node = |secrets: &[&ClusterSecret]| {
        let secrets: Vec<_> = secrets.iter().copied().cloned().collect();
        TlsPolicy::new(NodeTls::from_secrets(&secrets, Vec::new()).unwrap(), PlaintextMode::Rejected)
    };
    let stages = [node(&[&old]), node(&[&old, &new]), node(&[&new, &old]), node(&[&new])];
    for (at, listening) in stages.iter().enumerate() {
        let address = start_echo_server(Some(listening.port(Protocol::Peers, "peers"))).await;
        for (other, dialing) in stages.iter().enumerate() {
            let response = ping(&Dialer::between_peers(dialing), &address).await;
            assert_eq!(response.is_ok(), at.abs_diff(other) < 2, "round {other} to round {at}: {response:?}");
        }
    }
}

#[tokio::test]
async fn plaintext_is_accepted_if_allowed_else_rejected_with_reason() {
    let (ours, message) = (new_secret(), b"PRI ");
    let open = tls_policy(&ours, PlaintextMode::Allowed);
    let send_plaintext = async |address: String| {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(message).await.unwrap();
        let mut response = [0; 200];
        let read = tokio::time::timeout(TEST_TIMEOUT, stream.read(&mut response)).await.unwrap().unwrap();
        String::from_utf8_lossy(&response[..read]).into_owned()
    };
    assert_eq!(
        send_plaintext(start_echo_server(Some(open.port(Protocol::Redis, "redis"))).await).await.as_bytes(),
        message
    );
    assert_eq!(open.plaintext_connection_counts(), [("redis", 1)]);

    let closed = tls_policy(&ours, PlaintextMode::Rejected);
    for protocol in [Protocol::Grpc, Protocol::Peers, Protocol::Redis] {
        let reply = send_plaintext(start_echo_server(Some(closed.port(protocol, "x"))).await).await;
        assert!(reply.contains(port::TLS_REQUIRED_MESSAGE), "{protocol:?}: {reply}");
    }
    assert_eq!(
        send_plaintext(start_echo_server(Some(closed.port(Protocol::Http, "x"))).await).await.as_bytes(),
        message,
        "for probes"
    );
}

#[tokio::test]
async fn node_without_tls_is_reachable_only_if_plaintext_is_allowed() {
    let (ours, old) = (new_secret(), start_echo_server(None).await);
    assert_eq!(
        ping(&Dialer::between_peers(&tls_policy(&ours, PlaintextMode::Allowed)), &old).await.as_ref(),
        Ok(b"PING")
    );
    let client = Dialer::tcp().encrypted(&ClientTls::of_secrets(std::slice::from_ref(&ours)).unwrap());
    for dialer in [Dialer::between_peers(&tls_policy(&ours, PlaintextMode::Rejected)), client] {
        let error = ping(&dialer, &old).await.unwrap_err();
        assert!(error.contains("does not use TLS"), "{error}");
    }
    let gone = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap().to_string();
    let dial = Dialer::between_peers(&tls_policy(&ours, PlaintextMode::Allowed)).transport.dial(gone).await;
    assert!(is_connection_refused(&dial.err().unwrap()), "followers use this to detect a dead leader");
}

#[tokio::test]
async fn plaintext_peers_can_be_rejected_without_affecting_clients() {
    let security = tls_policy(&new_secret(), PlaintextMode::Allowed);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut peer = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let mut listener = Listener::from(listener).with_tls(security.port(Protocol::Peers, "peers"));
    let (mut open, _) = listener.accept().await.unwrap();
    let mut message = [0; 4];
    peer.write_all(b"PRI PRI ").await.unwrap();
    open.read_exact(&mut message).await.unwrap();
    let old = start_echo_server(None).await;
    assert_eq!(ping(&Dialer::between_peers(&security), &old).await.as_ref(), Ok(b"PING"));

    assert!(security.set_peers_require_tls(true) && !security.set_peers_require_tls(true));
    let ended = open.read_exact(&mut message).await.unwrap_err();
    assert_eq!(ended.kind(), io::ErrorKind::PermissionDenied, "open connections too");
    for (protocol, is_accepted) in [(Protocol::Peers, false), (Protocol::Grpc, true), (Protocol::Redis, true)] {
        let mut client = TcpStream::connect(start_echo_server(Some(security.port(protocol, "x"))).await).await.unwrap();
        client.write_all(b"PRI ").await.unwrap();
        tokio::time::timeout(TEST_TIMEOUT, client.read_exact(&mut message)).await.unwrap().unwrap();
        assert_eq!(message == *b"PRI ", is_accepted, "{protocol:?}");
    }
    let error = ping(&Dialer::between_peers(&security), &old).await.unwrap_err();
    assert!(error.contains("does not use TLS"), "{error}");
    assert!(security.set_peers_require_tls(false));
    assert_eq!(ping(&Dialer::between_peers(&security), &old).await.as_ref(), Ok(b"PING"));
}

struct TestCa {
    pem: String,
    issuer: Issuer<'static, KeyPair>,
}

impl TestCa {
    fn new() -> Self {
        let mut authority = CertificateParams::default();
        authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let pem = authority.self_signed(&key).unwrap().pem();
        Self { pem, issuer: Issuer::new(authority, key) }
    }

    /// Writes a certificate for `name` and 127.0.0.1, its key, and the CA certificate.
    fn issue_certificate(&self, dir: &Path, name: &str, expiry_year: i32) -> CertificateFiles {
        let mut params = CertificateParams::new(vec![name.to_owned(), "127.0.0.1".to_owned()]).unwrap();
        params.not_after = date_time_ymd(expiry_year, 1, 1);
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap().pem();
        let write = |name: &str, text: String| {
            std::fs::write(dir.join(name), text).unwrap();
            dir.join(name)
        };
        CertificateFiles {
            certificate: write("certificate", certificate),
            key: write("key", key.serialize_pem()),
            authority: write("authority", self.pem.clone()),
        }
    }
}

#[test]
fn self_check_detects_expired_misnamed_or_untrusted_certificate() {
    let (ca, dir) = (TestCa::new(), tempfile::tempdir().unwrap());
    let check_error = |files: &CertificateFiles| {
        NodeTls::from_files(files.clone()).unwrap().check_certificate().err().unwrap_or_default()
    };
    assert_eq!(check_error(&ca.issue_certificate(dir.path(), "node-3", 2100)), "");
    assert!(check_error(&ca.issue_certificate(dir.path(), "node-3", 2000)).contains("has expired"));
    assert!(check_error(&ca.issue_certificate(dir.path(), "printer-3", 2100)).contains("does not identify a node"));
    let files = ca.issue_certificate(dir.path(), "node-3", 2100);
    std::fs::write(&files.authority, TestCa::new().pem).unwrap();
    assert!(check_error(&files).contains("was not issued by a CA in"));
}

#[tokio::test]
async fn valid_node_certificate_authenticates_client_like_secret() {
    let (ca, dir) = (TestCa::new(), tempfile::tempdir().unwrap());
    let nodes = NodeTls::from_files(ca.issue_certificate(dir.path(), "node-1", 2100)).unwrap();
    let nodes = TlsPolicy::new(nodes, PlaintextMode::Rejected);
    let others = tempfile::tempdir().unwrap();
    for (name, expiry_year, has_secret) in [("node-3", 2100, true), ("node-3", 2000, false), ("printer-3", 2100, false)]
    {
        let client = ClientTls::of_files(&ca.issue_certificate(others.path(), name, expiry_year)).unwrap();
        let dialer = Dialer::tcp().encrypted(&client);
        assert_eq!(
            is_authenticated_by_secret(nodes.port(Protocol::Grpc, "grpc"), &dialer).await,
            has_secret,
            "{name} until {expiry_year}"
        );
    }
}

#[tokio::test]
async fn connection_fails_once_peer_secret_is_no_longer_trusted() {
    let (old, new, dir) = (new_secret(), new_secret(), tempfile::tempdir().unwrap());
    let file = dir.path().join("secret");
    std::fs::write(&file, old.line()).unwrap();
    let security = TlsPolicy::new(NodeTls::from_secret_file(&file, Vec::new()).unwrap(), PlaintextMode::Rejected);
    let peers = start_echo_server(Some(tls_policy(&old, PlaintextMode::Rejected).port(Protocol::Peers, "peers"))).await;
    let mut stream = Dialer::between_peers(&security).transport.dial(peers).await.unwrap();
    let is_denied =
        |written: io::Result<()>| written.is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied);
    stream.write_all(b"PI").await.unwrap();

    // The old secret stays in effect while the file is partially written.
    std::fs::write(&file, "leasehold-").unwrap();
    assert_eq!(security.tls.secret_names(), [old.name()]);
    std::fs::write(&file, format!("{}\n{}\n", new.line(), old.line())).unwrap();
    let read = async |expected: &[String]| {
        while security.tls.secret_names() != expected {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, read(&[new.name(), old.name()])).await.unwrap();
    stream.write_all(b"N").await.unwrap();
    std::fs::write(&file, new.line()).unwrap();
    tokio::time::timeout(TEST_TIMEOUT, read(&[new.name()])).await.unwrap();
    assert!(is_denied(stream.write_all(b"G").await));
    assert!(is_denied(stream.write_all(b"G").await), "a retry must not succeed");
}

#[tokio::test]
async fn certificate_files_are_reloaded_and_must_identify_node() {
    let dir = tempfile::tempdir().unwrap();
    let security = |files| TlsPolicy::new(NodeTls::from_files(files).unwrap(), PlaintextMode::Rejected);
    let nodes = security(TestCa::new().issue_certificate(dir.path(), "node-12", 2100));
    let peers = start_echo_server(Some(nodes.port(Protocol::Peers, "peers"))).await;
    assert_eq!(ping(&Dialer::between_peers(&nodes), &peers).await.as_ref(), Ok(b"PING"));
    let before = nodes.tls.expires_in().unwrap();

    TestCa::new().issue_certificate(dir.path(), "node-12", 2200);
    let renewed = async {
        while nodes.tls.expires_in().unwrap() <= before {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, renewed).await.unwrap();
    assert_eq!(ping(&Dialer::between_peers(&nodes), &peers).await.as_ref(), Ok(b"PING"));

    let other = tempfile::tempdir().unwrap();
    let printer = security(TestCa::new().issue_certificate(other.path(), "printer-3.example.org", 2100));
    let peers = start_echo_server(Some(printer.port(Protocol::Peers, "peers"))).await;
    let error = ping(&Dialer::between_peers(&printer), &peers).await.unwrap_err();
    assert!(error.contains("does not identify a node"), "{error}");
}
