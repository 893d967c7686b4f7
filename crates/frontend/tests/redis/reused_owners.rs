//! Unlocks by an owner that holds a lock again and again, through a follower that knows only its previous grant (M61).

use leasehold_frontend::{DaprOptions, DaprStore, FrontendOptions, KeyPrefix};
use leasehold_proto::dapr::UnlockRequest;
use leasehold_proto::dapr::dapr_client::DaprClient;
use leasehold_proto::dapr::unlock_response::Status;
use leasehold_state_machine::HolderSummary;

use crate::hold_counts::{LOCK, UNLOCK, latch};
use crate::resp::{RespClient, Value, ok};
use crate::server::{Server, eventually};
use crate::three_nodes::{LinkState, ThreeNodeCluster};

/// Dapr's name for the resource `k`.
const KEY: &str = "lock||k";
const UNLOCK_WITHOUT_LATCH: &str = "if redis.call('hexists', KEYS[1], ARGV[1]) == 0 then return nil end
    if redis.call('hincrby', KEYS[1], ARGV[1], -1) == 0 then return redis.call('del', KEYS[1]) end";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    String,
    Hash,
    HashWithLatch,
    Dapr,
}

async fn lock(server: &Server, kind: Kind) {
    let mut client = RespClient::connect_to(server).await;
    match kind {
        Kind::String | Kind::Dapr => assert_eq!(client.call(&format!("SET {KEY} me NX PX 600000")).await, ok()),
        Kind::Hash | Kind::HashWithLatch => assert_eq!(client.eval(LOCK, &[KEY], &["me"]).await, Value::Integer(1)),
    }
}

/// Returns whether the unlock reported success.
async fn unlock(server: &Server, kind: Kind, request: usize) -> Result<bool, String> {
    let mut client = RespClient::connect_to(server).await;
    let (reply, success) = match kind {
        Kind::String => (client.call(&format!("DELEX {KEY} IFEQ me")).await, 1),
        Kind::Hash => (client.eval(UNLOCK_WITHOUT_LATCH, &[KEY], &["me"]).await, 1),
        Kind::HashWithLatch => (client.eval(UNLOCK, &[KEY, &latch(KEY, request)], &["me"]).await, 0),
        Kind::Dapr => {
            let request = UnlockRequest { store_name: "s".into(), resource_id: "k".into(), lock_owner: "me".into() };
            let response = DaprClient::new(server.channel()).unlock_alpha1(request).await;
            return Ok(response.map_err(|status| status.to_string())?.into_inner().status() == Status::Success);
        }
    };
    if let Value::Error(error) = reply { Err(error) } else { Ok(reply == Value::Integer(success)) }
}

fn is_held(server: &Server) -> bool {
    server.node.state().holder_summary("default", KEY) != HolderSummary::Free
}

#[tokio::test]
async fn resent_unlock_does_not_report_the_previous_release_as_its_own() {
    let stores = vec![DaprStore { key_prefix: KeyPrefix::None, ..DaprStore::with_dev_defaults("s") }];
    let dapr = DaprOptions { stores, ..DaprOptions::default() };
    let nodes = ThreeNodeCluster::start(FrontendOptions { dapr, ..FrontendOptions::default() }).await;
    let (leader, follower) = (&nodes.leader.server, &nodes.follower.server);
    for kind in [Kind::String, Kind::Hash, Kind::HashWithLatch, Kind::Dapr] {
        lock(follower, kind).await;
        follower.get_lock(KEY).await;
        nodes.follower.link.send_replace(LinkState::Stalled);
        assert_eq!(unlock(leader, kind, 1).await, Ok(true));
        lock(leader, kind).await;

        nodes.leader.link.send_replace(LinkState::DropsOutcomes);
        let before = leader.node.state().last_applied();
        let heal = async {
            eventually("the first attempt", || leader.node.state().last_applied() != before).await;
            nodes.leader.link.send_replace(LinkState::Healthy);
            nodes.follower.link.send_replace(LinkState::Healthy);
        };
        match tokio::join!(unlock(follower, kind, 2), heal).0 {
            Ok(success) => assert!(success, "{kind:?}"),
            Err(error) => {
                assert!(kind != Kind::HashWithLatch && error.contains("may have been applied"), "{kind:?}: {error}");
                assert_eq!(unlock(leader, kind, 3).await, Ok(true));
            }
        }
        assert!(!is_held(leader), "{kind:?}: the unlock succeeded, but the lock is held");
    }
}
