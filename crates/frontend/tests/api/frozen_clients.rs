//! A client that is frozen keeps its connection for minutes, unless it has a long-lived call.

use std::net::SocketAddr;
use std::time::Duration;

use leasehold_proto::v1;
use leasehold_proto::v1::lock_service_client::LockServiceClient;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::sleep;
use tonic::transport::Channel;

use crate::server::{Server, acquire_request, connect, expect_granted, release_request, with_timeout};

const FREEZE: Duration = Duration::from_secs(120);

/// Returns a client that cannot reconnect, and a switch that stops its traffic, as if its process were frozen.
async fn freezable_client(node: SocketAddr) -> (LockServiceClient<Channel>, watch::Sender<bool>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    let (switch, mut is_frozen) = watch::channel(false);
    tokio::spawn(async move {
        let (mut client, mut node) = (listener.accept().await.unwrap().0, connect(node).await);
        drop(listener);
        client.set_nodelay(true).and(node.set_nodelay(true)).unwrap();
        let mut relay = Box::pin(copy_bidirectional(&mut client, &mut node));
        while is_frozen.wait_for(|is_frozen| !is_frozen).await.is_ok() {
            tokio::select! {
                biased;
                _ = is_frozen.changed() => {}
                _ = &mut relay => return,
            }
        }
    });
    (LockServiceClient::new(Channel::from_shared(address).unwrap().connect().await.unwrap()), switch)
}

#[tokio::test]
async fn grpc_client_releases_on_the_same_connection_after_two_minutes() {
    let server = Server::start().await;
    let (mut client, is_frozen) = freezable_client(server.grpc_addr).await;
    let request = v1::AcquireRequest { ttl_ms: 900_000, ..acquire_request("a", None) };
    let token = expect_granted(client.acquire(request).await.unwrap().into_inner()).grants[0].token;
    is_frozen.send_replace(true);
    sleep(FREEZE).await;
    is_frozen.send_replace(false);
    assert!(with_timeout(client.release(release_request("a", token))).await.unwrap().into_inner().released);
}

#[tokio::test]
async fn connection_with_long_lived_call_is_closed_only_if_its_client_is_frozen() {
    let server = Server::start().await;
    let (mut client, is_frozen) = freezable_client(server.grpc_addr).await;
    let mut watch = client.watch(v1::WatchRequest::default()).await.unwrap().into_inner();
    let ended = tokio::spawn(async move { while let Ok(Some(_)) = watch.message().await {} });
    sleep(FREEZE).await;
    assert!(!ended.is_finished(), "a running client responds to pings");
    is_frozen.send_replace(true);
    sleep(Duration::from_secs(40)).await;
    is_frozen.send_replace(false);
    with_timeout(ended).await.unwrap();
}

#[tokio::test]
async fn silent_connections_stay_open_for_two_minutes_and_end_within_four() {
    let server = Server::start().await;
    let http2 = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0".as_slice();
    let http1 = b"GET /livez HTTP/1.1\r\n\r\n".as_slice();
    let mut readers = Vec::new();
    for (address, greeting) in [(server.grpc_addr, http2), (server.http_addr, http2), (server.http_addr, http1)] {
        let mut stream = connect(address).await;
        stream.write_all(greeting).await.unwrap();
        readers.push(tokio::spawn(async move { stream.read_to_end(&mut Vec::new()).await }));
    }
    let ended = || readers.iter().map(tokio::task::JoinHandle::is_finished).collect::<Vec<_>>();
    sleep(FREEZE).await;
    assert_eq!(ended(), [false; 3]);
    sleep(FREEZE).await;
    assert_eq!(ended(), [true; 3]);
}
