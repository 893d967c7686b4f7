//! All APIs over TLS.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use leasehold_frontend::{DaprOptions, DaprStore, FrontendOptions};
use leasehold_platform::net::{Dialer, PlaintextMode, TlsPolicy};
use leasehold_platform::tls::{ClientTls, ClusterSecret, NodeTls, ca_certificates_pem};
use leasehold_proto::v1::lock_service_client::LockServiceClient;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};
use tonic::transport::Endpoint;

use crate::server::{Server, acquire_request, connect, expect_granted, http_get, with_timeout};

/// Starts a node that accepts only TLS. Also returns the cluster secret that clients need to connect.
async fn start_tls_server() -> (Server, [ClusterSecret; 1]) {
    let secrets = [ClusterSecret::generate().unwrap()];
    let tls = NodeTls::from_secrets(&secrets, Vec::new()).unwrap();
    let dapr = DaprOptions { stores: vec![DaprStore::with_dev_defaults("store")], ..DaprOptions::default() };
    let security = Some(TlsPolicy::new(tls, PlaintextMode::Rejected));
    (Server::start_with(FrontendOptions { security, dapr, ..FrontendOptions::default() }).await, secrets)
}

#[expect(deprecated, reason = "the only provider that is built")]
fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// Connects as a client that has only the cluster's CA certificate.
async fn connect_tls(secrets: &[ClusterSecret], address: SocketAddr) -> TlsStream<TcpStream> {
    connect_tls_with(crypto_provider(), secrets, address).await
}

async fn connect_tls_with(
    provider: Arc<CryptoProvider>,
    secrets: &[ClusterSecret],
    address: SocketAddr,
) -> TlsStream<TcpStream> {
    let mut roots = RootCertStore::empty();
    let authority = ca_certificates_pem(secrets).unwrap();
    roots.add(CertificateDer::from_pem_slice(authority.as_bytes()).unwrap()).unwrap();
    let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let config = config.with_root_certificates(roots).with_no_client_auth();
    let tcp = connect(address).await;
    with_timeout(TlsConnector::from(Arc::new(config)).connect(ServerName::from(address.ip()), tcp)).await.unwrap()
}

async fn acquire_over_tls(server: &Server, secrets: &[ClusterSecret], name: &str) {
    let dialer = Dialer::tcp().encrypted(&ClientTls::of_secrets(secrets).unwrap());
    let endpoint = Endpoint::from_shared(format!("http://{}", server.grpc_addr)).unwrap();
    let mut client = LockServiceClient::new(with_timeout(dialer.connect(&endpoint)).await.unwrap());
    expect_granted(with_timeout(client.acquire(acquire_request(name, None))).await.unwrap().into_inner());
}

/// P-384 is so slow that 2,000 clients that reconnect with it lose their locks.
#[tokio::test]
async fn key_exchange_uses_p384_only_if_client_has_nothing_else() {
    use ring::kx_group::{SECP256R1, SECP384R1, X25519};
    let (server, secrets) = start_tls_server().await;
    for kx_groups in [vec![X25519, SECP256R1, SECP384R1], vec![SECP256R1, SECP384R1], vec![SECP384R1]] {
        let expected = kx_groups[0].name();
        let provider = Arc::new(CryptoProvider { kx_groups, ..Arc::unwrap_or_clone(crypto_provider()) });
        let stream = connect_tls_with(provider, &secrets, server.http_addr).await;
        assert_eq!(stream.get_ref().1.negotiated_key_exchange_group().unwrap().name(), expected);
    }
}

#[tokio::test]
async fn leaderless_node_rejects_redis_clients_over_tls() {
    let secrets = [ClusterSecret::generate().unwrap()];
    let security = Some(TlsPolicy::new(NodeTls::from_secrets(&secrets, Vec::new()).unwrap(), PlaintextMode::Rejected));
    let options = FrontendOptions { security, no_leader_timeout: Duration::from_secs(2), ..FrontendOptions::default() };
    let server = Server::start_without_quorum(options).await;
    // The node closes this connection once it has been without a leader for too long.
    let mut first = connect_tls(&secrets, server.redis_addr).await;
    let _closed = with_timeout(first.read_to_end(&mut Vec::new())).await;

    let mut redis = connect_tls(&secrets, server.redis_addr).await;
    redis.write_all(b"PING\r\n").await.unwrap();
    let mut reply = String::new();
    with_timeout(redis.read_to_string(&mut reply)).await.unwrap();
    assert_eq!(reply, "-LEASEHOLD this node has no leader: connect to another node\r\n");
}

#[tokio::test]
async fn every_api_accepts_tls_and_rejects_plaintext() {
    let (server, secrets) = start_tls_server().await;
    acquire_over_tls(&server, &secrets, "over-grpc").await;

    let mut sentinel = connect_tls(&secrets, server.sentinel_addr).await;
    sentinel.write_all(b"PING\r\n").await.unwrap();
    assert_eq!(with_timeout(sentinel.read_u8()).await.unwrap(), b'+');

    let mut redis = connect_tls(&secrets, server.redis_addr).await;
    redis.write_all(b"SET over-redis me NX PX 60000\r\n").await.unwrap();
    let mut response = [0; 5];
    with_timeout(redis.read_exact(&mut response)).await.unwrap();
    assert_eq!(&response, b"+OK\r\n");
    // Requests sent before a half-close still get replies.
    redis.write_all(b"SET last me NX PX 60000\r\nGET over-redis\r\n").await.unwrap();
    redis.shutdown().await.unwrap();
    let mut rest = String::new();
    with_timeout(redis.read_to_string(&mut rest)).await.unwrap();
    assert_eq!(rest, "+OK\r\n$2\r\nme\r\n");

    let body = r#"{"resourceId":"over-http","lockOwner":"me","expiryInSeconds":60}"#;
    let head = "POST /v1.0-alpha1/lock/store HTTP/1.1\r\nhost: test\r\nconnection: close\r\n";
    let request = format!("{head}content-length: {}\r\n\r\n{body}", body.len());
    let mut http = connect_tls(&secrets, server.http_addr).await;
    http.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    with_timeout(http.read_to_string(&mut response)).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 200") && response.ends_with(r#"{"success":true}"#), "{response}");

    let send_plaintext = async |address: SocketAddr, text: &str| {
        let mut stream = connect(address).await;
        stream.write_all(text.as_bytes()).await.unwrap();
        let mut response = Vec::new();
        with_timeout(stream.read_to_end(&mut response)).await.unwrap();
        String::from_utf8_lossy(&response).into_owned()
    };
    let rejected = send_plaintext(server.http_addr, &request).await;
    assert!(rejected.starts_with("HTTP/1.1 403") && rejected.contains("use https://"), "{rejected}");
    let rejected = send_plaintext(server.redis_addr, "PING\r\n").await;
    assert!(rejected.starts_with("-LEASEHOLD") && rejected.contains("rediss://"), "{rejected}");
    let rejected = server.lock_client().get(leasehold_proto::v1::GetRequest::default()).await.unwrap_err();
    assert!(leasehold_platform::net::is_tls_required(&rejected), "{rejected:?}");

    // Health probes and metrics scrapers have no certificates, so their routes allow plaintext.
    assert_eq!(http_get(server.http_addr, "/livez").await.status, 200);
    let metrics = http_get(server.http_addr, "/metrics").await.body;
    for series in [
        r#"leasehold_plaintext_connections_total{api="redis"} 1"#,
        r#"leasehold_plaintext_connections_total{api="grpc"} "#,
        "leasehold_certificate_expires_seconds 63072000",
    ] {
        assert!(metrics.contains(series), "{series} in {metrics}");
    }
}

#[tokio::test]
async fn stalled_handshakes_do_not_block_other_clients() {
    let (server, secrets) = start_tls_server().await;
    let mut open = Vec::new();
    for address in [server.grpc_addr, server.http_addr, server.redis_addr, server.sentinel_addr] {
        for _ in 0..200 {
            let mut stream = connect(address).await;
            // The start of a TLS handshake record whose remainder never arrives.
            stream.write_all(&[0x16, 3, 1, 2, 0, 1, 0]).await.unwrap();
            open.push(stream);
        }
    }
    acquire_over_tls(&server, &secrets, "beside").await;
    let mut redis = connect_tls(&secrets, server.redis_addr).await;
    redis.write_all(b"PING\r\n").await.unwrap();
    let mut response = [0; 7];
    with_timeout(redis.read_exact(&mut response)).await.unwrap();
    assert_eq!(&response, b"+PONG\r\n");
    drop(open);
}
