//! `Renew` and `Unlock` after the lock has ended, on other nodes, and with other access tokens.

use std::time::Duration;

use leasehold_frontend::FrontendOptions;
use leasehold_proto::v1;
use leasehold_proto::v1::mutex_service_client::MutexServiceClient;
use leasehold_state_machine::{ChangeAccess, Role};
use tonic::{Code, Request};

use super::{assert_lost, is_held, lock, lock_request, renew, unlock};
use crate::server::{Server, eventually};
use crate::three_nodes::{LinkState, ThreeNodeCluster};

#[tokio::test]
async fn unlock_can_be_repeated_and_leaves_the_next_holder_alone() {
    let server = Server::start().await;
    let first = lock(&server, lock_request("a")).await.unwrap();
    unlock(&server, &first.handle).await.unwrap();
    assert_lost(renew(&server, &first.handle).await, "it was released");
    assert!(!is_held(&server, "a"));
    let second = lock(&server, v1::MutexLockRequest { ttl_ms: 300_000, ..lock_request("a") }).await.unwrap();
    tokio::time::sleep(Duration::from_secs(59)).await;
    unlock(&server, &first.handle).await.unwrap();
    renew(&server, &second.handle).await.unwrap();
}

#[tokio::test]
async fn expired_lock_stays_lost() {
    let server = Server::start().await;
    let locked = lock(&server, v1::MutexLockRequest { ttl_ms: 500, ..lock_request("a") }).await.unwrap();
    eventually("the lock expires", || !is_held(&server, "a")).await;
    for _ in 0..2 {
        assert_lost(renew(&server, &locked.handle).await, "it expired");
        assert_lost(unlock(&server, &locked.handle).await, "it expired");
    }
    assert!(!is_held(&server, "a"));
}

#[tokio::test]
async fn lock_that_was_released_by_its_token_stays_lost() {
    let server = Server::start().await;
    let locked = lock(&server, lock_request("a")).await.unwrap();
    server.lock_client().release(crate::server::release_request("a", locked.fencing_token)).await.unwrap();
    for _ in 0..2 {
        assert_lost(unlock(&server, &locked.handle).await, "it was released");
        assert_lost(renew(&server, &locked.handle).await, "it was released");
    }
}

#[tokio::test]
async fn unlock_reports_no_exit_status() {
    let server = Server::start().await;
    unlock(&server, &lock(&server, lock_request("a")).await.unwrap().handle).await.unwrap();
    let request = v1::HistoryRequest { name: "a".into(), ..Default::default() };
    let entry = server.lock_client().history(request).await.unwrap().into_inner().entries.remove(0);
    assert_eq!((entry.reason(), entry.exit_status), (v1::LossReason::Released, None));
}

#[tokio::test]
async fn force_released_lock_is_lost() {
    let server = Server::start().await;
    let locked = lock(&server, lock_request("a")).await.unwrap();
    let (name, token, reason) = ("a".into(), locked.fencing_token, "stuck".into());
    let force = v1::ForceReleaseRequest { name, token, reason, ..Default::default() };
    server.lock_client().force_release(force).await.unwrap();
    assert_lost(renew(&server, &locked.handle).await, "it was force-released (stuck)");
    assert_lost(unlock(&server, &locked.handle).await, "it was force-released");
}

#[tokio::test]
async fn handle_without_a_record_is_lost_and_acquires_nothing() {
    let (issuer, other_cluster) = (Server::start().await, Server::start().await);
    let locked = lock(&issuer, lock_request("a")).await.unwrap();
    assert_lost(renew(&other_cluster, &locked.handle).await, "the cluster has no record of it");
    assert!(!is_held(&other_cluster, "a"));
    for _ in 0..2 {
        assert_lost(unlock(&other_cluster, &locked.handle).await, "the cluster has no record of it");
    }
}

#[tokio::test]
async fn handle_works_on_a_node_that_has_not_applied_its_grant() {
    let nodes = ThreeNodeCluster::start(FrontendOptions::default()).await;
    nodes.follower.link.send_replace(LinkState::Stalled);
    let locked = lock(&nodes.leader.server, lock_request("a")).await.unwrap();
    renew(&nodes.follower.server, &locked.handle).await.unwrap();
    assert!(!is_held(&nodes.follower.server, "a"), "the follower should lag");
    unlock(&nodes.second_follower.server, &locked.handle).await.unwrap();
    assert_lost(renew(&nodes.leader.server, &locked.handle).await, "it was released");
}

fn sent_by<T>(principal: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    if !principal.is_empty() {
        request.metadata_mut().insert("authorization", format!("Bearer lht_{principal}").parse().unwrap());
    }
    request
}

#[tokio::test]
async fn handle_gives_no_right_without_its_access_token() {
    let server = Server::start().await;
    for name in ["holder", "other"] {
        server.grant_access(name, &format!("lht_{name}"), Role::Use, &["default"]).await;
    }
    server.change_access(ChangeAccess::RequireToken { enabled: true }).await;
    let handle = lock(&server, sent_by("holder", lock_request("a"))).await.unwrap().handle;
    let mut client = MutexServiceClient::new(server.channel());
    for (principal, expected) in [("", Code::Unauthenticated), ("other", Code::PermissionDenied), ("holder", Code::Ok)]
    {
        let renewed = client.renew(sent_by(principal, v1::MutexRenewRequest { handle: handle.clone() })).await;
        assert_eq!(renewed.map_or_else(|status| status.code(), |_| Code::Ok), expected, "{principal:?}");
        let unlocked = client
            .unlock(sent_by(principal, v1::MutexUnlockRequest { handle: handle.clone(), ..Default::default() }))
            .await;
        assert_eq!(unlocked.map_or_else(|status| status.code(), |_| Code::Ok), expected, "{principal:?}");
    }
}
