//! A node that cannot serve dismisses its connections, so that a load balancer can choose another node.

use std::time::Duration;

use futures_util::future::join_all;
use leasehold_consensus::{Readiness, RestoreOptions};
use leasehold_frontend::FrontendOptions;
use leasehold_proto::v1::answer::Answer;
use leasehold_proto::v1::operation::Operation;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::http2::FrameClient;
use crate::server::{
    Server, ServerConfig, acquire_request, connect, eventually, expect_granted, wait_until_ready, with_timeout,
};
use crate::slow_disk::SlowDisks;
use crate::stream::ConnectStream;
use crate::three_nodes::{LinkState, ThreeNodeCluster};

/// Longer than the detection of an outage and the dismissal of a new connection together.
const OBSERVATION: Duration = Duration::from_secs(12);

/// Sends a request that needs no leader. Returns whether the response is the last one of its connection.
async fn is_last_response(connection: &mut TcpStream) -> bool {
    connection.write_all(b"HEAD /livez HTTP/1.1\r\nhost: test\r\n\r\n").await.unwrap();
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(with_timeout(connection.read_u8()).await.unwrap().into());
    }
    head.contains("connection: close")
}

/// Opens a gRPC, an HTTP/2 and an HTTP/1.1 connection, runs `fault`, and returns which of them are dismissed.
async fn dismissals_after(server: &Server, fault: impl Future<Output = ()>) -> [bool; 3] {
    let http2 = join_all([server.grpc_addr, server.http_addr].map(FrameClient::connect)).await;
    let mut http1 = connect(server.http_addr).await;
    assert!(!is_last_response(&mut http1).await);
    fault.await;
    let goaways = join_all(http2.into_iter().map(|client| timeout(OBSERVATION, client.wait_for_goaway())));
    let (goaways, ()) = tokio::join!(goaways, sleep(OBSERVATION));
    [goaways[0].is_ok(), goaways[1].is_ok(), is_last_response(&mut http1).await]
}

#[tokio::test]
async fn isolated_node_dismisses_its_connections_but_ends_no_stream() {
    let cluster = ThreeNodeCluster::start(FrontendOptions::default()).await;
    let server = &cluster.follower.server;
    let mut stream = ConnectStream::open(server).await;
    let isolate = async {
        cluster.follower.link.send_replace(LinkState::Stalled);
    };
    assert_eq!(dismissals_after(server, isolate).await, [true; 3]);
    cluster.follower.link.send_replace(LinkState::Healthy);
    wait_until_ready(server).await;
    stream.send(vec![(1, Operation::Acquire(acquire_request("a", None)))]).await;
    let Answer::Acquire(response) = stream.next_response(1).await else { panic!("the acquire has failed") };
    expect_granted(response);
    assert_eq!(dismissals_after(server, async {}).await, [false; 3]);
}

#[tokio::test]
async fn stuck_node_dismisses_its_connections_until_it_recovers() {
    let disks = SlowDisks::default();
    let server = ServerConfig { disks: disks.clone(), ..ServerConfig::default() }.start().await;
    let mut leader = server.node.watch_leader();
    assert!(leader.borrow_and_update().is_some());
    let stall = async {
        disks.pause([server.node.id()]);
        let mut client = server.lock_client();
        tokio::spawn(async move { client.acquire(acquire_request("a", None)).await });
        eventually("not ready", || matches!(server.node.readiness(), Readiness::NotReady(_))).await;
    };
    assert_eq!(dismissals_after(&server, stall).await, [true; 3]);
    assert!(!leader.has_changed().unwrap(), "the loss of its leader would also dismiss the connections");
    disks.pause([]);
    wait_until_ready(&server).await;
    assert_eq!(dismissals_after(&server, async {}).await, [false; 3]);
}

#[tokio::test]
async fn election_dismisses_no_connection() {
    let cluster = ThreeNodeCluster::start(FrontendOptions::default()).await;
    let (old, follower) = (&cluster.leader.server.node, &cluster.follower.server);
    let elect = async {
        // The connections are then old enough to be dismissed at once.
        sleep(Duration::from_secs(4)).await;
        old.shutdown().await;
        eventually("a new leader", || follower.node.watch_leader().borrow().is_some_and(|new| new != old.id())).await;
    };
    assert_eq!(dismissals_after(follower, Box::pin(elect)).await, [false; 3]);
}

#[tokio::test]
async fn grace_period_dismisses_no_connection() {
    let restore = Some(RestoreOptions { backup: None, grace_period: Some(Duration::from_secs(3_600)) });
    let server = ServerConfig { restore, ..ServerConfig::default() }.launch().await;
    assert_eq!(dismissals_after(&server, async {}).await, [false; 3]);
}

#[tokio::test]
async fn client_reconnects_only_a_few_times_during_a_long_outage() {
    let server = Server::start_without_quorum(FrontendOptions::default()).await;
    let mut count = 0;
    let reconnect = async {
        loop {
            FrameClient::connect(server.grpc_addr).await.wait_for_goaway().await;
            count += 1;
        }
    };
    timeout(Duration::from_secs(60), reconnect).await.unwrap_err();
    assert!((4..=10).contains(&count), "{count} dismissals");
}
