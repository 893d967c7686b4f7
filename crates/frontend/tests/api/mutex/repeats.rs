//! `Lock` calls with a request id: their repeats, their `Unlock`, and what remains if they break off. The clock is
//! virtual.

use std::num::NonZero;
use std::time::Duration;

use leasehold_consensus::clock::deadline_after;
use leasehold_frontend::FrontendOptions;
use leasehold_proto::v1;
use leasehold_proto::v1::mutex_service_client::MutexServiceClient;
use leasehold_state_machine::{
    Acquire, Hold, LeaseRequest, LockCall, LockCallId, LockRequest, Mode, Operation, RequestId, Wait,
};
use tokio::time::sleep;
use tonic::{Code, Status};

use super::waits::{long_lock_request, settle};
use super::{assert_lost, is_held, lock, renew, spawn_lock, unlock};
use crate::server::{Server, code_and_reason, eventually, invalid_field, with_timeout};
use crate::three_nodes::{LinkState, ThreeNodeCluster};

pub(super) const ID: &str = "6f9619ff-8b86-4011-b42d-00cf4fc964ff";
const UNLOCKED: &str = "it was released; to lock again, use a new request_id";

fn request() -> v1::MutexLockRequest {
    v1::MutexLockRequest { request_id: ID.into(), ..long_lock_request("a") }
}

async fn unlock_by_id(server: &Server, request_id: &str) -> Result<(), Status> {
    let request = v1::MutexUnlockRequest { request_id: request_id.into(), ..Default::default() };
    with_timeout(MutexServiceClient::new(server.channel()).unlock(request)).await.map(drop)
}

#[tokio::test]
async fn repeat_on_any_node_returns_the_same_grant() {
    let nodes = ThreeNodeCluster::start(FrontendOptions::default()).await;
    let first = lock(&nodes.leader.server, request()).await.unwrap();
    for (request_id, try_lock) in [(ID, true), (" {6F9619FF8B864011B42D00CF4FC964FF}\r\n", false)] {
        let repeat = v1::MutexLockRequest { request_id: request_id.into(), try_lock, ..request() };
        let again = lock(&nodes.follower.server, repeat).await.unwrap();
        assert_eq!((&again.handle, again.fencing_token), (&first.handle, first.fencing_token));
    }
}

#[tokio::test]
async fn repeat_on_another_node_keeps_its_position() {
    let nodes = ThreeNodeCluster::start(FrontendOptions::default()).await;
    let (leader, follower) = (&nodes.leader.server, &nodes.follower.server);
    let holder = lock(leader, long_lock_request("a")).await.unwrap();
    let broken = spawn_lock(follower, request()).await;
    let behind = spawn_lock(leader, long_lock_request("a")).await;
    let (repeat, ()) = tokio::join!(lock(leader, request()), async {
        // The first call is cleaned up only after the repeat has arrived.
        settle(leader).await;
        broken.abort();
        sleep(Duration::from_secs(5)).await;
        unlock(leader, &holder.handle).await.unwrap();
    });
    assert_eq!(repeat.unwrap().fencing_token, leader.get_lock("a").await.holders[0].token);
    assert!(!behind.is_finished());
}

#[tokio::test]
async fn request_of_a_broken_call_waits_for_a_repeat_and_can_queue_again() {
    let server = Server::start().await;
    let holder = lock(&server, long_lock_request("a")).await.unwrap();
    spawn_lock(&server, request()).await.abort();
    sleep(Duration::from_millis(2_500)).await;
    assert_eq!(server.queue_length("a"), 1);
    sleep(Duration::from_secs(1)).await;
    assert_eq!(server.queue_length("a"), 0);

    // This time the request is granted while it waits for its repeat.
    spawn_lock(&server, request()).await.abort();
    settle(&server).await;
    unlock(&server, &holder.handle).await.unwrap();
    let unconfirmed = server.get_lock("a").await.holders[0].token;
    sleep(Duration::from_millis(3_500)).await;
    assert!(!is_held(&server, "a"));
    assert!(lock(&server, request()).await.unwrap().fencing_token > unconfirmed);
}

#[tokio::test]
async fn grant_that_no_call_returned_is_removed_but_one_that_another_returned_stays() {
    for is_repeated in [false, true] {
        let nodes = ThreeNodeCluster::start(FrontendOptions::default()).await;
        let (leader, follower) = (&nodes.leader.server, &nodes.follower.server);
        let mut client = MutexServiceClient::new(follower.channel());
        nodes.leader.link.send_replace(LinkState::DropsOutcomes);
        let call = tokio::spawn(async move { client.lock(request()).await });
        eventually("granted", || is_held(leader, "a")).await;
        if is_repeated {
            lock(leader, request()).await.unwrap();
        }
        assert!(!call.is_finished());
        call.abort();
        sleep(Duration::from_secs(5)).await;
        assert_eq!(is_held(leader, "a"), is_repeated);
    }
}

#[tokio::test]
async fn unlock_by_id_ends_a_grant_a_wait_and_a_request_that_has_not_arrived() {
    let server = Server::start().await;
    lock(&server, request()).await.unwrap();
    let waiting_id = "7f9619ff-8b86-4011-b42d-00cf4fc964ff";
    let waiting = spawn_lock(&server, v1::MutexLockRequest { request_id: waiting_id.into(), ..request() }).await;
    unlock_by_id(&server, waiting_id).await.unwrap();
    assert_lost(with_timeout(waiting).await.unwrap(), UNLOCKED);
    for _retry in 0..2 {
        unlock_by_id(&server, ID).await.unwrap();
    }
    let late_id = "8f9619ff-8b86-4011-b42d-00cf4fc964ff";
    assert_eq!(code_and_reason(unlock_by_id(&server, late_id).await), (Code::NotFound, "LOCK_LOST".into()));
    sleep(Duration::from_secs(59)).await;
    for request_id in [ID, waiting_id, late_id] {
        assert_lost(lock(&server, v1::MutexLockRequest { request_id: request_id.into(), ..request() }).await, UNLOCKED);
    }
    assert!(!is_held(&server, "a"));
}

#[tokio::test]
async fn repeat_after_a_loss_fails_and_an_old_handle_leaves_a_later_grant_alone() {
    let server = Server::start().await;
    let old = lock(&server, v1::MutexLockRequest { ttl_ms: 1_000, ..request() }).await.unwrap();
    eventually("expired", || !is_held(&server, "a")).await;
    assert_lost(lock(&server, request()).await, "it expired; to lock again, use a new request_id");
    sleep(Duration::from_secs(65)).await;
    let new = lock(&server, request()).await.unwrap();
    assert_lost(renew(&server, &old.handle).await, "it expired");
    assert_lost(unlock(&server, &old.handle).await, "it expired");
    renew(&server, &new.handle).await.unwrap();
}

#[tokio::test]
async fn repeat_keeps_its_position_when_its_node_is_silent() {
    let nodes = ThreeNodeCluster::start(FrontendOptions::default()).await;
    let (leader, follower) = (&nodes.leader.server, &nodes.follower.server);
    let holder = lock(leader, long_lock_request("a")).await.unwrap();
    let _first = spawn_lock(follower, request()).await;
    let behind = spawn_lock(leader, long_lock_request("a")).await;
    nodes.follower.link.send_replace(LinkState::Stalled);
    // By then, the leader has abandoned the request.
    sleep(leader.node.election_timeout() + Duration::from_secs(1)).await;
    let (repeat, ()) = tokio::join!(lock(leader, request()), async {
        sleep(Duration::from_secs(5)).await;
        unlock(leader, &holder.handle).await.unwrap();
    });
    repeat.unwrap();
    assert!(!behind.is_finished());
}

#[tokio::test]
async fn waits_of_a_removed_member_are_cleaned_up() {
    let nodes = ThreeNodeCluster::start(FrontendOptions::default()).await;
    let (leader, follower) = (&nodes.leader.server, &nodes.follower.server);
    let holder = lock(leader, long_lock_request("a")).await.unwrap();
    let _with_id = spawn_lock(follower, request()).await;
    let _without_id = spawn_lock(follower, long_lock_request("a")).await;
    let behind = spawn_lock(leader, long_lock_request("a")).await;
    // The member cannot clean up itself, and is removed before the leader finds it silent.
    follower.node.shutdown().await;
    assert_eq!(leader.node.state().holds_served_by(follower.node.id()).len(), 2);
    assert!(leader.node.silent_members().is_empty());
    leader.node.remove(follower.node.id(), true, deadline_after(leader.node.election_timeout())).await.unwrap();
    // Without cleanup, the waits would last for 30 s.
    sleep(Duration::from_secs(5)).await;
    assert_eq!(leader.queue_length("a"), 1);

    // A removed node can send commands until it exits, so one cleanup is not enough.
    let acquire = Acquire {
        request: RequestId { client: u64::MAX / 3, counter: u64::MAX / 5 },
        attempt: 1,
        namespace: "default".into(),
        locks: vec![LockRequest { name: "a".into(), mode: Mode::Exclusive }],
        owner: "late".into(),
        lease: LeaseRequest::Hold { ttl_ms: 30_000 },
        wait: Wait::For { wait_ms: 30_000 },
        ..Acquire::default()
    };
    let call = LockCall { id: LockCallId(NonZero::<u64>::MIN), node: follower.node.id() as u32, is_resumed: false };
    let late = Operation::Hold(Hold { acquire, token: None, call: Some(call) });
    let outcome = leader.node.submit(late, deadline_after(Duration::from_secs(5))).await;
    assert_eq!(leader.queue_length("a"), 2, "{outcome:?}");
    sleep(Duration::from_secs(10)).await;
    assert_eq!(leader.queue_length("a"), 1);
    unlock(leader, &holder.handle).await.unwrap();
    with_timeout(behind).await.unwrap().unwrap();
}

#[tokio::test]
async fn id_must_be_random_and_belong_to_one_request() {
    let server = Server::start().await;
    for (request_id, problem) in [
        ("orders", "must be 128 random bits"),
        ("00000000-0000-4000-8000-000000000001", "is not random"),
        ("6fa459ea-ee8a-3ca4-894e-db77e160355e", "version 3 or 5"),
        ("{886313E1-3B8A-5372-9B90-0C9AEE199E5D}", "version 3 or 5"),
    ] {
        let locked = lock(&server, v1::MutexLockRequest { request_id: request_id.into(), ..request() }).await;
        let message = locked.as_ref().unwrap_err().message();
        assert!(message.contains(problem) && !message.contains(request_id), "{message}");
        assert_eq!(invalid_field(locked), "request_id");
    }
    let plain_digits = "886313e13b8a53729b900c9aee199e5d";
    lock(&server, v1::MutexLockRequest { request_id: plain_digits.into(), ..request() }).await.unwrap();
    let other_lock = v1::MutexLockRequest { request_id: plain_digits.into(), ..long_lock_request("b") };
    assert_eq!(invalid_field(lock(&server, other_lock).await), "request_id");
}

/// As after a `Lock` that was repeated on a node that ignores the id.
#[tokio::test]
async fn unlock_ends_both_requests_if_its_handle_and_its_id_differ() {
    let server = Server::start().await;
    let handle = lock(&server, long_lock_request("a")).await.unwrap().handle;
    let waiting = spawn_lock(&server, request()).await;
    let both = v1::MutexUnlockRequest { handle, request_id: ID.into(), exit_status: None };
    with_timeout(MutexServiceClient::new(server.channel()).unlock(both)).await.unwrap();
    assert!(!is_held(&server, "a") && server.queue_length("a") == 0);
    // The call may have been granted in between.
    let _result = with_timeout(waiting).await.unwrap();
}
