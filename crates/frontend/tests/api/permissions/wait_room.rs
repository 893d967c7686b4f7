//! A call that will be denied takes no room to wait: no memory, no share of the waits and no subscription.

use std::time::Duration;

use futures_util::future::join_all;
use leasehold_frontend::FrontendOptions;
use leasehold_proto::v1;
use leasehold_state_machine::Role;
use tokio::time::sleep;

use super::client::Client;
use crate::http::client::hold_id;
use crate::server::{acquire_request, eventually};
use crate::three_nodes::{LinkState, ThreeNodeCluster};

const WAITS_MAX: usize = 8;

#[derive(Debug, Clone, Copy)]
enum WaitingCall {
    Lock,
    Acquire,
    Hold,
    /// The long poll of a holder.
    Renewal,
}

/// Returns whether the call is permitted.
async fn send(client: &Client<'_>, call: WaitingCall, number: u64) -> bool {
    let acquire = acquire_request("hot", Some(10_000));
    let hold = |token| v1::HoldRequest {
        id: hold_id(number),
        locks: acquire.locks.clone(),
        wait_ms: acquire.wait_ms,
        token,
        ..Default::default()
    };
    let response: Option<()> = match call {
        WaitingCall::Lock => {
            let lock = v1::MutexLockRequest { name: "hot".into(), ..Default::default() };
            client.call_grpc("MutexService/Lock", lock).await
        }
        WaitingCall::Acquire => client.call_grpc("LockService/Acquire", acquire.clone()).await,
        WaitingCall::Hold => client.call_grpc("HoldService/Hold", hold(0)).await,
        WaitingCall::Renewal => client.call_grpc("HoldService/Hold", hold(1)).await,
    };
    response.is_some()
}

#[tokio::test]
async fn unauthorized_calls_take_no_room_from_a_waiter() {
    for call in [WaitingCall::Renewal, WaitingCall::Lock, WaitingCall::Acquire, WaitingCall::Hold] {
        let nodes =
            ThreeNodeCluster::start(FrontendOptions { waits_max: WAITS_MAX, ..FrontendOptions::default() }).await;
        let (leader, follower) = (&nodes.leader.server, &nodes.follower.server);
        let user = Client::with_new_token(follower, "user", Role::Use, "default").await;
        // One principal can take only three quarters of the waits.
        let readers = [
            Client::with_new_token(follower, "first", Role::Read, "default").await,
            Client::with_new_token(follower, "second", Role::Read, "default").await,
        ];
        // The follower denies a call only after it has caught up, so the readers' calls stay in flight.
        nodes.follower.link.send_replace(LinkState::Stalled);
        let (holder, _) = leader.hold_lock("hot").await;
        let calls = readers.iter().flat_map(|reader| [reader; WAITS_MAX]).zip(1..);
        let unauthorized = join_all(calls.map(|(reader, number)| send(reader, call, number)));
        let wait = async {
            // The clock is virtual, and advances only once all those calls are blocked.
            sleep(Duration::from_millis(100)).await;
            send(&user, WaitingCall::Lock, 0).await
        };
        let release = async {
            eventually(&format!("queued despite {call:?}"), || leader.queue_length("hot") == 1).await;
            nodes.follower.link.send_replace(LinkState::Healthy);
            leader.release("hot", holder.token).await;
        };
        let (permitted, is_granted, ()) = tokio::join!(unauthorized, Box::pin(wait), Box::pin(release));
        assert!(is_granted && !permitted.contains(&true), "{call:?}");
    }
}
