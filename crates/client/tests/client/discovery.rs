//! Tests of node discovery.

use leasehold_client::{Client, ClientOptions, Error, cluster_status, remove_node};
use leasehold_proto::v1;

use crate::support::FakeCluster;

/// Returns the status of a cluster with members at these addresses.
fn status_with_members(cluster_id: &str, addresses: &[&String]) -> v1::StatusResponse {
    let node =
        |(id, address): (u64, &&String)| v1::NodeStatus { id, address: (*address).clone(), ..Default::default() };
    let nodes = (1..).zip(addresses).map(node).collect();
    v1::StatusResponse { cluster_id: cluster_id.to_owned(), leader: Some(1), nodes, ..Default::default() }
}

/// Of the three discovered addresses, one is unreachable, one belongs to another cluster, and one is a member.
#[tokio::test]
async fn failover_uses_only_discovered_nodes_of_same_cluster() {
    let mut cluster = FakeCluster::start(3).await;
    let [known, foreign, member] = [0, 1, 2].map(|node| cluster.endpoints[node].clone());
    let unreachable_address = "127.0.0.1:1".to_owned();
    let all = status_with_members("c1", &[&known, &unreachable_address, &foreign, &member]);
    for (node, status) in [(0, all.clone()), (1, status_with_members("c2", &[&foreign])), (2, all)] {
        *cluster.cluster_status[node].lock().unwrap() = status;
    }
    let client = Client::connect(ClientOptions::new([&known])).await.unwrap();
    let guard = cluster.acquire_guard(&client, "a", 7).await;
    while client.known_endpoints().len() < 4 {
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    let releasing = tokio::spawn(guard.release());
    let (_, call) = cluster.next_release().await;
    assert_eq!(call.node, 0, "the configured one comes first");
    cluster.mute_node(0);
    call.break_stream().await;
    let (_, call) = cluster.next_release().await;
    assert_eq!(call.node, 2);
    call.reply_released(true, v1::LossReason::Unspecified).await;
    assert!(releasing.await.unwrap().unwrap().released);
}

#[tokio::test]
async fn cluster_status_prefers_member_to_node_that_has_yet_to_join() {
    let cluster = FakeCluster::start(3).await;
    let member = v1::StatusResponse { node_id: 1, leader: None, ..status_with_members("c1", &[&cluster.endpoints[0]]) };
    let emptied = v1::StatusResponse { node_id: 2, ..Default::default() };
    let own_row = v1::NodeStatus { id: 3, catching_up: Some(0), ..Default::default() };
    let joining = v1::StatusResponse { node_id: 3, nodes: vec![own_row], ..status_with_members("c1", &[]) };
    let mut statuses = [member, emptied, joining];
    for _ in 0..statuses.len() {
        statuses.rotate_left(1);
        for (served, status) in cluster.cluster_status.iter().zip(&statuses) {
            *served.lock().unwrap() = status.clone();
        }
        assert_eq!(cluster_status(&ClientOptions::new(&cluster.endpoints)).await.unwrap().node_id, 1);
    }
}

/// Returns a cluster whose node 0 has lost its leader, and the options of a client that knows only that node.
async fn cluster_with_isolated_node() -> (FakeCluster, ClientOptions) {
    let cluster = FakeCluster::start(2).await;
    let status = status_with_members("c1", &[&cluster.endpoints[0], &cluster.endpoints[1]]);
    *cluster.cluster_status[0].lock().unwrap() = v1::StatusResponse { leader: None, ..status.clone() };
    *cluster.cluster_status[1].lock().unwrap() = status;
    cluster.fail_pings(0, tonic::Code::Unavailable, "NOT_READY");
    let options = ClientOptions::new([&cluster.endpoints[0]]);
    (cluster, options)
}

#[tokio::test]
async fn first_request_skips_node_without_leader() {
    let (mut cluster, only_isolated) = cluster_with_isolated_node().await;
    // The first of several addresses is chosen at random.
    for options in std::iter::repeat_n(cluster.options(), 8).chain([only_isolated]) {
        let client = Client::connect(options).await.unwrap();
        let releasing = tokio::spawn(async move { client.release("a", leasehold_client::Token(1)).await });
        let (_, call) = cluster.next_release().await;
        assert_eq!(call.node, 1);
        call.reply_released(true, v1::LossReason::Unspecified).await;
        assert!(releasing.await.unwrap().unwrap().released);
    }
}

/// The removal has an unknown outcome at a fake node with a leader, and is rejected by one without.
#[tokio::test]
async fn administrative_call_skips_node_without_leader_unless_the_other_is_in_another_cluster() {
    let (cluster, options) = cluster_with_isolated_node().await;
    let error = remove_node(&options, 3).await.unwrap_err();
    assert!(matches!(&error, Error::FateUnknown { message } if message.contains(&cluster.endpoints[1])), "{error}");
    assert!(matches!(remove_node(&options.clone().without_discovery(), 3).await, Err(Error::Refused { .. })));
    cluster.cluster_status[1].lock().unwrap().cluster_id = "c2".to_owned();
    assert!(matches!(remove_node(&options, 3).await, Err(Error::Refused { .. })));
}

#[tokio::test]
async fn new_member_is_learned_from_the_node_in_use() {
    let (cluster, options) = cluster_with_isolated_node().await;
    let new_member = "127.0.0.1:1".to_owned();
    *cluster.cluster_status[1].lock().unwrap() = status_with_members("c1", &[&cluster.endpoints[1], &new_member]);
    let client = Client::connect(options).await.unwrap();
    let learned = async {
        while !client.known_endpoints().contains(&new_member) {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(20), learned).await.expect("only node 1 lists the new member");
}
