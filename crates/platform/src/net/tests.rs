//! TLS between real sockets.

use std::future::pending;
use std::path::Path;

use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair, date_time_ymd};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::*;
use crate::tls::{CertificateFiles, ClientTls, ClusterSecret, NodeTls, Protocol, authorities_pem};

/// Everything that a test waits for must happen within this time.
const SOON: Duration = Duration::from_secs(30);

fn secret() -> ClusterSecret {
    ClusterSecret::generate().unwrap()
}

fn node(secret: &ClusterSecret, plaintext: Plaintext) -> Security {
    Security::new(NodeTls::of_secrets(std::slice::from_ref(secret), Vec::new()).unwrap(), plaintext)
}

/// A port that opens connections, and sends back what comes on those that open. Without protection, it ends those that
/// begin with something else than `PRI`, as a server of HTTP/2 does.
async fn port(protection: Option<SecuredPort>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        loop {
            let (tcp, _) = listener.accept().await.unwrap();
            let protection = protection.clone();
            tokio::spawn(async move {
                let mut stream = match protection {
                    Some(protection) => protection.open(tcp).await?,
                    None => {
                        let mut first = [0];
                        if tcp.peek(&mut first).await? == 0 || first != *b"P" {
                            return Ok(());
                        }
                        Socket::Plain(tcp)
                    }
                };
                let mut word = [0; 4];
                stream.read_exact(&mut word).await?;
                stream.write_all(&word).await?;
                stream.flush().await?;
                pending::<io::Result<()>>().await
            });
        }
    });
    address
}

/// What a dialer gets back for a word, or why not.
async fn ask(dialer: &Dialer, address: &str) -> Result<[u8; 4], String> {
    let dial = dialer.dial.dial(address.to_owned());
    let asking = async {
        let mut stream = dial.await?;
        stream.write_all(b"PING").await?;
        stream.flush().await?;
        let mut word = [0; 4];
        stream.read_exact(&mut word).await?;
        Ok::<_, io::Error>(word)
    };
    tokio::time::timeout(SOON, asking).await.unwrap().map_err(|error| error.to_string())
}

#[tokio::test]
async fn one_line_lets_nodes_and_clients_in_and_others_not() {
    let (ours, theirs) = (secret(), secret());
    let security = node(&ours, Plaintext::Refused);
    let clients = port(Some(security.port(Protocol::Grpc, "grpc"))).await;
    let peers = port(Some(security.port(Protocol::Peers, "peers"))).await;
    let client =
        |secret: &ClusterSecret| Dialer::tcp().encrypted(&ClientTls::of_secrets(std::slice::from_ref(secret)).unwrap());
    assert_eq!(ask(&client(&ours), &clients).await.as_ref(), Ok(b"PING"));
    assert_eq!(ask(&Dialer::between_peers(&security), &peers).await.as_ref(), Ok(b"PING"));

    for dialer in [client(&theirs), Dialer::between_peers(&node(&theirs, Plaintext::Taken))] {
        for address in [&clients, &peers] {
            let refusal = ask(&dialer, address).await.unwrap_err();
            let both = refusal.contains(&ours.name()) && refusal.contains(&theirs.name());
            assert!(both && refusal.contains("give both sides the same secret file"), "{refusal}");
        }
    }
    ask(&with_authority(&ours), &peers).await.expect_err("a client without the secret is no node");
}

#[tokio::test]
async fn tls_accepts_underscores_and_numeric_forms_in_host_names() {
    let secret = secret();
    let tls = NodeTls::of_secrets(std::slice::from_ref(&secret), vec!["stack_locks.localhost".to_owned()]).unwrap();
    let security = Security::new(tls, Plaintext::Refused);
    let clients = port(Some(security.port(Protocol::Grpc, "grpc"))).await;
    let peers = port(Some(security.port(Protocol::Peers, "peers"))).await;
    for host in ["stack_locks.localhost", "stack_locks.localhost.", "127.1"] {
        for (dialer, address) in [(with_authority(&secret), &clients), (Dialer::between_peers(&security), &peers)] {
            assert_eq!(ask(&dialer, &address.replace("127.0.0.1", host)).await.as_ref(), Ok(b"PING"), "{host}");
        }
    }
}

/// The dialer of a client that has only the public half of a secret.
fn with_authority(secret: &ClusterSecret) -> Dialer {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), authorities_pem(std::slice::from_ref(secret)).unwrap()).unwrap();
    Dialer::tcp().encrypted(&ClientTls::of_authority_file(file.path()).unwrap())
}

/// Whether a port for clients takes one that dials so for an owner of the secret.
async fn proves_secret(port: SecuredPort, dialer: &Dialer) -> bool {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let mut listener = Listener::from(listener).secured(port);
    let serving = async {
        let (mut connection, _) = listener.accept().await.unwrap();
        let mut word = [0; 4];
        connection.read_exact(&mut word).await.unwrap();
        connection.write_all(&word).await.unwrap();
        connection.flush().await.unwrap();
        assert!(connection.encrypted().get());
        connection.encrypted().proves_secret()
    };
    let (proves, asked) = tokio::join!(serving, ask(dialer, &address));
    assert_eq!(asked.as_ref(), Ok(b"PING"));
    proves
}

#[tokio::test]
async fn a_client_proves_that_it_has_the_secret() {
    let [old, new] = [secret(), secret()];
    let both = [old.clone(), new.clone()];
    let nodes = Security::new(NodeTls::of_secrets(&both, Vec::new()).unwrap(), Plaintext::Refused);
    let grpc = || nodes.port(Protocol::Grpc, "grpc");
    for secrets in [&both[..], &both[..1], &[new.clone(), old.clone()]] {
        let dialer = Dialer::tcp().encrypted(&ClientTls::of_secrets(secrets).unwrap());
        assert!(proves_secret(grpc(), &dialer).await, "{secrets:?}");
        assert!(!proves_secret(nodes.port(Protocol::Redis, "redis"), &dialer).await, "that port does not ask");
    }
    assert!(!proves_secret(grpc(), &with_authority(&old)).await);
}

#[tokio::test]
async fn a_secret_is_replaced_in_rounds() {
    let (old, new) = (secret(), secret());
    let node = |secrets: &[&ClusterSecret]| {
        let secrets: Vec<_> = secrets.iter().copied().cloned().collect();
        Security::new(NodeTls::of_secrets(&secrets, Vec::new()).unwrap(), Plaintext::Refused)
    };
    let rounds = [node(&[&old]), node(&[&old, &new]), node(&[&new, &old]), node(&[&new])];
    for (at, listening) in rounds.iter().enumerate() {
        let address = port(Some(listening.port(Protocol::Peers, "peers"))).await;
        for (other, dialling) in rounds.iter().enumerate() {
            let asked = ask(&Dialer::between_peers(dialling), &address).await;
            assert_eq!(asked.is_ok(), at.abs_diff(other) < 2, "round {other} to round {at}: {asked:?}");
        }
    }
}

#[tokio::test]
async fn plaintext_is_taken_until_it_is_refused_and_then_told_why() {
    let (ours, word) = (secret(), b"PRI ");
    let open = node(&ours, Plaintext::Taken);
    let say = async |address: String| {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(word).await.unwrap();
        let mut answer = [0; 200];
        let read = tokio::time::timeout(SOON, stream.read(&mut answer)).await.unwrap().unwrap();
        String::from_utf8_lossy(&answer[..read]).into_owned()
    };
    assert_eq!(say(port(Some(open.port(Protocol::Redis, "redis"))).await).await.as_bytes(), word);
    assert_eq!(open.plaintext_connections(), [("redis", 1)]);

    let closed = node(&ours, Plaintext::Refused);
    for protocol in [Protocol::Grpc, Protocol::Peers, Protocol::Redis] {
        let told = say(port(Some(closed.port(protocol, "x"))).await).await;
        assert!(told.contains(port::ONLY_TLS), "{protocol:?}: {told}");
    }
    assert_eq!(say(port(Some(closed.port(Protocol::Http, "x"))).await).await.as_bytes(), word, "for probes");
}

#[tokio::test]
async fn a_node_without_tls_is_reached_only_while_plaintext_is_taken() {
    let (ours, old) = (secret(), port(None).await);
    assert_eq!(ask(&Dialer::between_peers(&node(&ours, Plaintext::Taken)), &old).await.as_ref(), Ok(b"PING"));
    let client = Dialer::tcp().encrypted(&ClientTls::of_secrets(std::slice::from_ref(&ours)).unwrap());
    for dialer in [Dialer::between_peers(&node(&ours, Plaintext::Refused)), client] {
        let refusal = ask(&dialer, &old).await.unwrap_err();
        assert!(refusal.contains("does not use TLS"), "{refusal}");
    }
    let gone = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap().to_string();
    let dial = Dialer::between_peers(&node(&ours, Plaintext::Taken)).dial.dial(gone).await;
    assert!(says_refused(&dial.err().unwrap()), "followers see by this that a leader has ended");
}

#[tokio::test]
async fn peers_without_tls_can_be_shut_out_alone() {
    let security = node(&secret(), Plaintext::Taken);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut peer = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let mut listener = Listener::from(listener).secured(security.port(Protocol::Peers, "peers"));
    let (mut open, _) = listener.accept().await.unwrap();
    let mut word = [0; 4];
    peer.write_all(b"PRI PRI ").await.unwrap();
    open.read_exact(&mut word).await.unwrap();
    let old = port(None).await;
    assert_eq!(ask(&Dialer::between_peers(&security), &old).await.as_ref(), Ok(b"PING"));

    assert!(security.shut_out_plain_peers(true) && !security.shut_out_plain_peers(true));
    let ended = open.read_exact(&mut word).await.unwrap_err();
    assert_eq!(ended.kind(), io::ErrorKind::PermissionDenied, "also one that is open");
    for (protocol, is_taken) in [(Protocol::Peers, false), (Protocol::Grpc, true), (Protocol::Redis, true)] {
        let mut client = TcpStream::connect(port(Some(security.port(protocol, "x"))).await).await.unwrap();
        client.write_all(b"PRI ").await.unwrap();
        tokio::time::timeout(SOON, client.read_exact(&mut word)).await.unwrap().unwrap();
        assert_eq!(word == *b"PRI ", is_taken, "{protocol:?}");
    }
    let refusal = ask(&Dialer::between_peers(&security), &old).await.unwrap_err();
    assert!(refusal.contains("does not use TLS"), "{refusal}");
    assert!(security.shut_out_plain_peers(false));
    assert_eq!(ask(&Dialer::between_peers(&security), &old).await.as_ref(), Ok(b"PING"));
}

/// An authority for certificates.
struct Company {
    pem: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Company {
    fn new() -> Self {
        let mut authority = CertificateParams::default();
        authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let pem = authority.self_signed(&key).unwrap().pem();
        Self { pem, issuer: Issuer::new(authority, key) }
    }

    /// Writes a certificate for this name and this machine, with its key and the authority.
    fn write(&self, folder: &Path, name: &str, until: i32) -> CertificateFiles {
        let mut params = CertificateParams::new(vec![name.to_owned(), "127.0.0.1".to_owned()]).unwrap();
        params.not_after = date_time_ymd(until, 1, 1);
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap().pem();
        let write = |name: &str, text: String| {
            std::fs::write(folder.join(name), text).unwrap();
            folder.join(name)
        };
        CertificateFiles {
            certificate: write("certificate", certificate),
            key: write("key", key.serialize_pem()),
            authority: write("authority", self.pem.clone()),
        }
    }
}

#[test]
fn a_certificate_that_others_refuse_is_found_before_they_do() {
    let (company, folder) = (Company::new(), tempfile::tempdir().unwrap());
    let told = |files: &CertificateFiles| NodeTls::of_files(files.clone()).unwrap().check().err().unwrap_or_default();
    assert_eq!(told(&company.write(folder.path(), "node-3", 2100)), "");
    assert!(told(&company.write(folder.path(), "node-3", 2000)).contains("has expired"));
    assert!(told(&company.write(folder.path(), "printer-3", 2100)).contains("does not identify a node"));
    let files = company.write(folder.path(), "node-3", 2100);
    std::fs::write(&files.authority, Company::new().pem).unwrap();
    assert!(told(&files).contains("was not issued by a CA in"));
}

#[tokio::test]
async fn a_client_with_the_certificate_of_a_node_proves_as_much_as_one_with_the_secret() {
    let (company, folder) = (Company::new(), tempfile::tempdir().unwrap());
    let nodes = NodeTls::of_files(company.write(folder.path(), "node-1", 2100)).unwrap();
    let nodes = Security::new(nodes, Plaintext::Refused);
    let others = tempfile::tempdir().unwrap();
    for (name, until, proves) in [("node-3", 2100, true), ("node-3", 2000, false), ("printer-3", 2100, false)] {
        let client = ClientTls::of_files(&company.write(others.path(), name, until)).unwrap();
        let dialer = Dialer::tcp().encrypted(&client);
        assert_eq!(proves_secret(nodes.port(Protocol::Grpc, "grpc"), &dialer).await, proves, "{name} until {until}");
    }
}

#[tokio::test]
async fn a_connection_ends_when_the_secret_of_the_other_node_is_no_longer_trusted() {
    let (old, new, folder) = (secret(), secret(), tempfile::tempdir().unwrap());
    let file = folder.path().join("secret");
    std::fs::write(&file, old.line()).unwrap();
    let own = Security::new(NodeTls::of_secret_file(&file, Vec::new()).unwrap(), Plaintext::Refused);
    let peers = port(Some(node(&old, Plaintext::Refused).port(Protocol::Peers, "peers"))).await;
    let mut stream = Dialer::between_peers(&own).dial.dial(peers).await.unwrap();
    let is_refused =
        |written: io::Result<()>| written.is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied);
    stream.write_all(b"PI").await.unwrap();

    // While the file is being written, the old secret counts.
    std::fs::write(&file, "leasehold-").unwrap();
    assert_eq!(own.tls.secrets(), [old.name()]);
    std::fs::write(&file, format!("{}\n{}\n", new.line(), old.line())).unwrap();
    let read = async |expected: &[String]| {
        while own.tls.secrets() != expected {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(SOON, read(&[new.name(), old.name()])).await.unwrap();
    stream.write_all(b"N").await.unwrap();
    std::fs::write(&file, new.line()).unwrap();
    tokio::time::timeout(SOON, read(&[new.name()])).await.unwrap();
    assert!(is_refused(stream.write_all(b"G").await));
}

#[tokio::test]
async fn own_certificates_name_a_node_and_are_read_again() {
    let folder = tempfile::tempdir().unwrap();
    let security = |files| Security::new(NodeTls::of_files(files).unwrap(), Plaintext::Refused);
    let nodes = security(Company::new().write(folder.path(), "node-12", 2100));
    let peers = port(Some(nodes.port(Protocol::Peers, "peers"))).await;
    assert_eq!(ask(&Dialer::between_peers(&nodes), &peers).await.as_ref(), Ok(b"PING"));
    let before = nodes.tls.expires_in().unwrap();

    Company::new().write(folder.path(), "node-12", 2200);
    let renewed = async {
        while nodes.tls.expires_in().unwrap() <= before {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(SOON, renewed).await.unwrap();
    assert_eq!(ask(&Dialer::between_peers(&nodes), &peers).await.as_ref(), Ok(b"PING"));

    let other = tempfile::tempdir().unwrap();
    let printer = security(Company::new().write(other.path(), "printer-3.example.org", 2100));
    let peers = port(Some(printer.port(Protocol::Peers, "peers"))).await;
    let refusal = ask(&Dialer::between_peers(&printer), &peers).await.unwrap_err();
    assert!(refusal.contains("does not identify a node"), "{refusal}");
}
