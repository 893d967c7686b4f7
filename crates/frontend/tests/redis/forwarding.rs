//! Commands sent through a follower.

use leasehold_frontend::FrontendOptions;
use leasehold_state_machine::HolderSummary;

use crate::resp::{RespClient, Value, encode_request, ok};
use crate::server::eventually;
use crate::three_nodes::{LinkState, ThreeNodeCluster};

const EXTEND_SCRIPT: &str = "if redis.call('get', KEYS[1]) ~= ARGV[1] then return 0 end \
    return redis.call('pexpire', KEYS[1], ARGV[2])";
const ADD_TTL_SCRIPT: &str = "if redis.call('get', KEYS[1]) ~= ARGV[1] then return 0 end \
    return redis.call('pexpire', KEYS[1], redis.call('pttl', KEYS[1]) + ARGV[2])";

fn renewal_count(nodes: &ThreeNodeCluster, key: &str) -> u32 {
    let HolderSummary::Exclusive(holder) = nodes.leader.server.node.state().holder_summary("default", key) else {
        panic!("not held")
    };
    holder.renewal_count
}

/// Runs a script whose command is applied on the leader, but whose outcome never reaches the follower.
async fn eval_with_lost_outcome(nodes: &ThreeNodeCluster, key: &str, script: &str) -> Value {
    let mut client = RespClient::connect_to(&nodes.follower.server).await;
    assert_eq!(client.call(&format!("SET {key} me NX PX 60000")).await, ok());
    nodes.leader.link.send_replace(LinkState::DropsOutcomes);
    client.send(&encode_request(&["EVAL", script, "1", key, "me", "60000"].map(str::as_bytes))).await;
    eventually("applied", || renewal_count(nodes, key) > 0).await;
    nodes.leader.link.send_replace(LinkState::Healthy);
    client.read_reply().await
}

#[tokio::test]
async fn resent_extension_does_not_run_its_script_twice() {
    let nodes = ThreeNodeCluster::start(FrontendOptions::default()).await;
    let reply = eval_with_lost_outcome(&nodes, "added", ADD_TTL_SCRIPT).await;
    assert_eq!(renewal_count(&nodes, "added"), 1, "{reply:?}");
    assert!(reply.expect_error().contains("may have been applied"), "{reply:?}");
    // Setting a fixed TTL is safe to repeat, so the client sees no error.
    assert_eq!(eval_with_lost_outcome(&nodes, "fixed", EXTEND_SCRIPT).await, Value::Integer(1));
}

#[tokio::test]
async fn command_after_own_write_needs_no_read_barrier() {
    let nodes = ThreeNodeCluster::start(FrontendOptions::default()).await;
    let mut client = RespClient::connect_to(&nodes.follower.server).await;
    let commands = async {
        for extensions in [0, 2, 0] {
            assert_eq!(client.call("SET k me NX PX 60000").await, ok());
            for _ in 0..extensions {
                assert_eq!(client.eval(EXTEND_SCRIPT, &["k"], &["me", "60000"]).await, Value::Integer(1));
            }
            assert_eq!(client.call("DELEX k IFEQ me").await, Value::Integer(1));
        }
    };
    nodes.assert_no_read_barriers("Redis", commands).await;
}
