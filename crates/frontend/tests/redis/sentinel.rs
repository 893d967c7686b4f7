//! Node discovery through Sentinel, and disconnection from a node that has lost contact with its cluster.

use std::time::Duration;

use leasehold_consensus::RedisNodeState;
use leasehold_frontend::{FrontendOptions, RedisOptions, RedisPassword};

use crate::resp::{RespClient, Value, bulk, encode_line, ok, start_and_connect, start_server};
use crate::server::{Server, with_timeout};
use crate::three_nodes::ThreeNodeCluster;

const GET_MASTER_ADDR: &str = "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster";

fn bulk_array(words: &[&str]) -> Value {
    Value::Array(words.iter().map(|word| bulk(word)).collect())
}

fn options_with_password() -> RedisOptions {
    let passwords = vec![RedisPassword { password: "sesame".into(), user: None, namespace: None }];
    RedisOptions { passwords, ..RedisOptions::default() }
}

fn master_role_reply() -> Value {
    Value::Array(vec![bulk("master"), Value::Integer(0), Value::Array(Vec::new())])
}

#[tokio::test]
async fn single_node_reports_itself_as_master() {
    let (server, mut client) = start_and_connect().await;
    let port = server.redis_addr.port().to_string();
    assert_eq!(client.call(GET_MASTER_ADDR).await, bulk_array(&["127.0.0.1", &port]));
    let fields = ["name", "mymaster", "ip", "127.0.0.1", "port", &port, "flags", "master"];
    let counts = ["num-slaves", "0", "num-other-sentinels", "0", "quorum", "1"];
    let described = bulk_array(&[&fields[..], &counts[..]].concat());
    assert_eq!(client.call("SENTINEL MASTER mymaster").await, described);
    assert_eq!(client.call("SENTINEL masters").await, Value::Array(vec![described]));
    for subcommand in ["SENTINELS", "REPLICAS", "SLAVES"] {
        assert_eq!(
            client.call(&format!("SENTINEL {subcommand} mymaster")).await,
            Value::Array(Vec::new()),
            "{subcommand}"
        );
    }
    assert_eq!(client.call("ROLE").await, master_role_reply());
    let Value::Status(usable) = client.call("SENTINEL CKQUORUM mymaster").await else { panic!("no quorum") };
    assert!(usable.starts_with("OK 1 usable Sentinels"), "{usable}");
    let unknown = client.call("SENTINEL GET-MASTER-ADDR-BY-NAME orders").await;
    assert!(
        unknown.expect_error().contains("No such master") && unknown.expect_error().contains("'mymaster'"),
        "{unknown:?}"
    );
    assert!(client.call("SENTINEL FAILOVER mymaster").await.expect_error().starts_with("ERR unknown subcommand"));
    assert!(client.call("SENTINEL MASTER").await.expect_error().contains("'sentinel|master'"));
    assert!(matches!(client.call("HELLO 3").await, Value::Map(_)));
    assert!(matches!(client.call("SENTINEL MASTER mymaster").await, Value::Map(_)));
}

#[tokio::test]
async fn advertised_address_is_configurable() {
    let advertise_address = Some("[2001:db8::1]:17403".into());
    let server = start_server(RedisOptions { advertise_address, ..RedisOptions::default() }).await;
    let mut client = RespClient::connect_to(&server).await;
    assert_eq!(client.call(GET_MASTER_ADDR).await, bulk_array(&["2001:db8::1", "17403"]));
}

#[tokio::test]
async fn unauthenticated_client_can_only_discover_addresses() {
    let server = start_server(options_with_password()).await;
    let mut client = RespClient::connect_to(&server).await;
    assert!(matches!(client.call(GET_MASTER_ADDR).await, Value::Array(_)));
    for rejected in ["ROLE", "INFO", "SUBSCRIBE orders-channel:orders:7", "SUBSCRIBE +switch-master a", "PSUBSCRIBE o*"]
    {
        assert!(client.call(rejected).await.expect_error().starts_with("NOAUTH"), "{rejected}");
    }
    let subscribed = Value::Array(vec![bulk("subscribe"), bulk("+switch-master"), Value::Integer(1)]);
    assert_eq!(client.call("SUBSCRIBE +switch-master").await, subscribed);
}

#[tokio::test]
async fn leaderless_node_disconnects_clients() {
    let options = FrontendOptions { no_leader_timeout: Duration::from_secs(2), ..FrontendOptions::default() };
    let server = Server::start_without_quorum(options).await;
    let mut client = RespClient::connect_to(&server).await;
    assert_eq!(client.call("ROLE").await, master_role_reply());
    assert!(client.is_closed().await);
    let rejected = RespClient::connect_to(&server).await.read_reply().await;
    assert_eq!(rejected.expect_error(), "LEASEHOLD this node has no leader: connect to another node");
}

/// If the connection stayed open, the client's pool would reuse it, and the next command would time out too.
#[tokio::test]
async fn connection_closes_after_command_times_out_without_leader() {
    let options = FrontendOptions { default_timeout: Duration::from_millis(1_500), ..FrontendOptions::default() };
    let server = Server::start_without_quorum(options).await;
    let mut client = RespClient::connect_to(&server).await;
    assert!(client.call("GET a").await.expect_error().contains("leader"));
    assert!(client.is_closed().await);
}

#[tokio::test]
async fn sentinel_port_identifies_as_sentinel_and_serves_no_locks() {
    let server = start_server(options_with_password()).await;
    let mut client = RespClient::connect(server.sentinel_addr).await;
    let info = client.call("INFO").await.expect_text();
    assert!(info.contains("redis_mode:sentinel\r\n") && !info.contains("role:") && !info.contains("clients"), "{info}");
    assert_eq!(client.call("ROLE").await, Value::Array(vec![bulk("sentinel"), bulk_array(&["mymaster"])]));
    let Value::Map(hello) = client.call("HELLO 3").await else { panic!("not a map") };
    assert!(hello.contains(&(bulk("mode"), bulk("sentinel"))), "{hello:?}");
    assert_eq!(client.call(GET_MASTER_ADDR).await, bulk_array(&["127.0.0.1", &server.redis_addr.port().to_string()]));
    // StackExchange.Redis subscribes to this channel on every server.
    assert!(matches!(client.call("SUBSCRIBE __Booksleeve_MasterChanged").await, Value::Array(_)));
    assert_eq!(client.call("AUTH sesame").await, ok());
    let lines = ["SET a me NX PX 60000", "SET b me NX PX 60000", "GET a", "MULTI", "SCRIPT FLUSH"];
    client.send(&lines.map(encode_line).concat()).await;
    for line in lines {
        assert!(client.read_reply().await.expect_error().contains("on the Sentinel port"), "{line}");
    }
}

#[tokio::test]
async fn each_port_lists_same_port_of_other_nodes() {
    let redis = RedisOptions { advertise_address: Some("127.0.0.9:17403".into()), ..RedisOptions::default() };
    let cluster = ThreeNodeCluster::start(FrontendOptions { redis, ..FrontendOptions::default() }).await;
    let (server, other) = (&cluster.leader.server, &cluster.follower.server);
    for (address, expected) in
        [(server.redis_addr, "127.0.0.9:17403"), (server.sentinel_addr, &other.sentinel_addr.to_string())]
    {
        let listed = RespClient::connect(address).await.call("SENTINEL SENTINELS mymaster").await;
        let (host, port) = expected.split_once(':').unwrap();
        let expected = bulk_array(&["name", expected, "ip", host, "port", port, "flags", "sentinel"]);
        assert!(matches!(&listed, Value::Array(all) if all.len() == 2 && all.contains(&expected)), "{listed:?}");
    }
    let state = &server.node.redis_nodes().await[&other.node.id()];
    assert!(matches!(state, RedisNodeState::Listening(addresses) if addresses.data.is_configured), "{state:?}");
}

/// Subscribes like node-redis, which uses patterns and has no password for Sentinel.
#[tokio::test]
async fn pattern_subscriber_is_notified_of_master_failure_and_stays_after_recovery() {
    let cluster =
        ThreeNodeCluster::start(FrontendOptions { redis: options_with_password(), ..FrontendOptions::default() }).await;
    let mut servers = [&cluster.leader.server, &cluster.follower.server, &cluster.second_follower.server];
    let address = RespClient::connect_to(servers[0]).await.call(GET_MASTER_ADDR).await;
    servers.sort_by_key(|server| address != bulk_array(&["127.0.0.1", &server.redis_addr.port().to_string()]));
    let [master, sentinel, third] = servers;
    let mut client = RespClient::connect_to(sentinel).await;
    for pattern in ["switch-master", "[-+]sdown", "[-+]odown"] {
        assert!(matches!(client.call(&format!("PSUBSCRIBE {pattern}")).await, Value::Array(_)), "{pattern}");
    }
    let state = master.node.redis_nodes().await.remove(&master.node.id());
    let Some(RedisNodeState::Listening(addresses)) = state else { panic!("{state:?}") };
    let payload = format!("master mymaster 127.0.0.1 {}", master.redis_addr.port());

    master.node.set_redis_addresses(None);
    assert_eq!(client.read_reply().await, bulk_array(&["pmessage", "[-+]sdown", "+sdown", &payload]));
    assert_eq!(
        client.read_reply().await,
        bulk_array(&["pmessage", "[-+]odown", "+odown", &format!("{payload} #quorum 2/2")])
    );
    let replacement = RespClient::connect_to(sentinel).await.call(GET_MASTER_ADDR).await;
    assert_ne!(replacement, address);
    master.node.set_redis_addresses(Some(addresses));
    for server in [master, third, sentinel] {
        let mut client = RespClient::connect_to(server).await;
        let has_all_nodes = |reply| matches!(reply, Value::Status(text) if text.starts_with("OK 3"));
        with_timeout(async { while !has_all_nodes(client.call("SENTINEL CKQUORUM mymaster").await) {} }).await;
        assert_eq!(client.call(GET_MASTER_ADDR).await, replacement, "node {}", server.node.id());
    }
    assert_eq!(client.call("PING").await, bulk_array(&["pong", ""]), "no further event");
}
