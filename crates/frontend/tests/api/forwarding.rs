//! Calls that a client sends to a follower right after its own write. Each call must need only one command forwarded to
//! the leader, and no read barrier.

use leasehold_frontend::{DaprOptions, DaprStore, FrontendOptions};
use leasehold_proto::dapr::dapr_client::DaprClient;
use leasehold_proto::dapr::{TryLockRequest, UnlockRequest, unlock_response};
use leasehold_proto::v1;
use leasehold_proto::v1::hold_response::State;
use leasehold_proto::v1::hold_service_client::HoldServiceClient;

use crate::server::{Server, acquire_request, renew_request};
use crate::three_nodes::ThreeNodeCluster;

const ROUNDS: u64 = 3;

async fn run_lock_calls(follower: &Server) {
    for _ in 0..ROUNDS {
        let (grant, lease) = follower.hold_lock("lock").await;
        let exact = v1::RenewLease { lease, ttl_ms: 30_000, exact_for_token: grant.token };
        for _ in 0..2 {
            let renewed = follower.lock_client().renew(renew_request(vec![exact.clone()])).await.unwrap().into_inner();
            assert_eq!(renewed.leases[0].ttl_ms, 30_000);
        }
        follower.release("lock", grant.token).await;
    }
}

async fn run_hold_calls(follower: &Server) {
    let mut client = HoldServiceClient::new(follower.channel());
    for round in 1..=ROUNDS {
        let (id, locks) = (format!("9f86d081884c7d65{round:016x}"), acquire_request("hold", None).locks);
        let hold = v1::HoldRequest { id: id.clone(), locks, ttl_ms: 60_000, ..Default::default() };
        let state = client.hold(hold).await.unwrap().into_inner().state;
        assert!(matches!(state, Some(State::Held(_))), "{state:?}");
        assert!(client.end_hold(v1::EndHoldRequest { id, exit_status: None }).await.unwrap().into_inner().released);
    }
}

async fn run_dapr_calls(follower: &Server) {
    let mut client = DaprClient::new(follower.channel());
    let unlock = UnlockRequest { store_name: "store".into(), resource_id: "dapr".into(), lock_owner: "me".into() };
    for _ in 0..ROUNDS {
        let UnlockRequest { store_name, resource_id, lock_owner } = unlock.clone();
        let lock = TryLockRequest { store_name, resource_id, lock_owner, expiry_in_seconds: 60 };
        assert!(client.try_lock_alpha1(lock).await.unwrap().into_inner().success);
        let unlocked = client.unlock_alpha1(unlock.clone()).await.unwrap().into_inner();
        assert_eq!(unlocked.status(), unlock_response::Status::Success);
    }
}

#[tokio::test]
async fn call_after_own_write_needs_no_read_barrier() {
    let dapr_options = DaprOptions { stores: vec![DaprStore::with_dev_defaults("store")], ..DaprOptions::default() };
    let nodes = ThreeNodeCluster::start(FrontendOptions { dapr: dapr_options, ..FrontendOptions::default() }).await;
    let follower = &nodes.follower.server;
    nodes.assert_no_read_barriers("locks", Box::pin(run_lock_calls(follower))).await;
    nodes.assert_no_read_barriers("holds", Box::pin(run_hold_calls(follower))).await;
    nodes.assert_no_read_barriers("Dapr", Box::pin(run_dapr_calls(follower))).await;
}
