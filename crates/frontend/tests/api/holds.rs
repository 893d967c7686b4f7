//! The `Hold` call, which a client repeats to acquire locks and then to renew them.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use leasehold_consensus::clock::deadline_after;
use leasehold_consensus::runtime;
use leasehold_frontend::FrontendOptions;
use leasehold_proto::v1;
use leasehold_proto::v1::hold_refused::Reason;
use leasehold_proto::v1::hold_response::State;
use leasehold_proto::v1::hold_service_client::HoldServiceClient;
use leasehold_state_machine::{LeaseId, Role};
use tokio::task::JoinHandle;
use tonic::{Code, Request, Status};

use crate::http::client::hold_id;
use crate::server::{Server, acquire_request, code_and_reason, eventually, invalid_field, with_timeout};
use crate::three_nodes::{LinkState, ThreeNodeCluster};

const TTL_MS: u64 = 60_000;

fn hold_request(number: u64, locks: &[&str]) -> v1::HoldRequest {
    let locks = locks.iter().map(|&name| v1::LockRequest { name: name.into(), ..Default::default() }).collect();
    v1::HoldRequest {
        id: hold_id(number),
        locks,
        owner: format!("holder {number}"),
        ttl_ms: TTL_MS,
        ..Default::default()
    }
}

fn waiting_hold(number: u64, locks: &[&str], wait_ms: u64) -> v1::HoldRequest {
    v1::HoldRequest { wait_ms: Some(wait_ms), ..hold_request(number, locks) }
}

async fn send_hold(server: &Server, request: v1::HoldRequest) -> Result<State, Status> {
    let response = with_timeout(HoldServiceClient::new(server.channel()).hold(request)).await?;
    Ok(response.into_inner().state.expect("every response has a state"))
}

async fn end_hold(server: &Server, number: u64) -> v1::EndHoldResponse {
    let request = v1::EndHoldRequest { id: hold_id(number), exit_status: None };
    with_timeout(HoldServiceClient::new(server.channel()).end_hold(request)).await.unwrap().into_inner()
}

fn spawn_hold(server: &Server, request: v1::HoldRequest) -> JoinHandle<Result<State, Status>> {
    let mut client = HoldServiceClient::new(server.channel());
    runtime::spawn(
        async move { Ok(client.hold(request).await?.into_inner().state.expect("every response has a state")) },
    )
}

fn expect_held_token(state: &State) -> u64 {
    let State::Held(held) = state else { panic!("not held: {state:?}") };
    assert!((1..TTL_MS).contains(&held.ttl_ms), "the TTL should exclude the drift margin: {held:?}");
    held.grants[0].token
}

fn expect_lost(state: State) -> (v1::LossReason, String) {
    let State::Lost(lost) = state else { panic!("not lost: {state:?}") };
    (lost.reason(), lost.note)
}

#[tokio::test]
async fn same_request_acquires_and_then_renews() {
    let server = Server::start().await;
    let first = expect_held_token(&send_hold(&server, hold_request(1, &["a"])).await.unwrap());
    assert_eq!(expect_held_token(&send_hold(&server, hold_request(1, &["a"])).await.unwrap()), first);
    let renewed = server.node.state().get_lock("default", "a").unwrap().holders[0].lease;
    assert_eq!(server.node.state().renewal_count(renewed), 1);
    assert!(end_hold(&server, 1).await.released);
    assert!(end_hold(&server, 1).await.released, "a retry gets the same result");
    assert!(server.get_lock("a").await.holders.is_empty());
    assert_eq!(expect_lost(send_hold(&server, hold_request(1, &["a"])).await.unwrap()).0, v1::LossReason::Released);
}

#[tokio::test]
async fn lagging_node_does_not_report_expired_wait_as_lost_lock() {
    let nodes = ThreeNodeCluster::start(FrontendOptions::default()).await;
    let (leader, follower) = (&nodes.leader.server, &nodes.follower.server);
    send_hold(follower, hold_request(1, &["a"])).await.unwrap();
    send_hold(leader, v1::HoldRequest { send: 1, ttl_ms: 100, ..waiting_hold(2, &["a"], 0) }).await.unwrap();
    eventually("the wait expires", || leader.node.state().waiter_count("default", "a") == 0).await;
    end_hold(leader, 1).await;
    follower.get_lock("a").await;

    nodes.follower.link.send_replace(LinkState::Stalled);
    let granted = send_hold(leader, v1::HoldRequest { send: 2, ..waiting_hold(2, &["a"], 0) }).await.unwrap();
    let token = expect_held_token(&granted);
    let renewal = v1::HoldRequest { send: 3, token, ..waiting_hold(2, &["a"], 1) };
    let mut known_leader = follower.node.watch_leader();
    // On a slow machine, the follower loses its leader before it has forwarded the renewal.
    let heal = async {
        known_leader.wait_for(Option::is_none).await.unwrap();
        nodes.follower.link.send_replace(LinkState::Healthy);
        std::future::pending().await
    };
    tokio::select! {
        renewed = send_hold(follower, renewal) => assert_eq!(expect_held_token(&renewed.unwrap()), token),
        () = heal => {}
    }
}

#[tokio::test]
async fn denied_try_lock_returns_holder_and_can_be_retried() {
    let server = Server::start().await;
    send_hold(&server, hold_request(1, &["a"])).await.unwrap();
    let State::Refused(rejected) = send_hold(&server, hold_request(2, &["a"])).await.unwrap() else {
        panic!("not rejected")
    };
    let Some(Reason::Busy(held)) = rejected.reason else { panic!("{rejected:?}") };
    assert_eq!((held.holders[0].owner.as_str(), held.waiters), ("holder 1", 0));
    end_hold(&server, 1).await;
    expect_held_token(&send_hold(&server, hold_request(2, &["a"])).await.unwrap());
}

#[tokio::test]
async fn long_poll_returns_grant() {
    let server = Server::start().await;
    let first = expect_held_token(&send_hold(&server, hold_request(1, &["a"])).await.unwrap());
    let second = spawn_hold(&server, waiting_hold(2, &["a"], 10_000));
    eventually("queued", || server.queue_length("a") == 1).await;
    end_hold(&server, 1).await;
    assert!(expect_held_token(&with_timeout(second).await.unwrap().unwrap()) > first);
}

#[tokio::test]
async fn long_polls_end_together_and_never_later_than_their_timeouts() {
    const WAIT: Duration = Duration::from_secs(5);
    const TRANSPORT: Duration = Duration::from_millis(20);
    let server = Server::start().await;
    send_hold(&server, hold_request(1, &["a"])).await.unwrap();
    let poll = async |number| {
        tokio::time::sleep(Duration::from_millis(10 * number)).await;
        let sent_at = deadline_after(Duration::ZERO);
        let state = send_hold(&server, waiting_hold(number, &["a"], WAIT.as_millis() as u64)).await.unwrap();
        assert!(matches!(state, State::Waiting(_)), "{state:?}");
        let ended_at = deadline_after(Duration::ZERO);
        let took = ended_at - sent_at;
        assert!((WAIT * 9 / 10..WAIT + TRANSPORT).contains(&took), "{took:?}");
        ended_at
    };
    let ends: BTreeSet<_> = join_all((2..40).map(poll)).await.into_iter().collect();
    assert!(ends.len() <= 3, "{ends:?}");
}

/// A lock that is granted to a queued waiter lasts at most 30 s. It gets its full TTL only if the client has a long
/// poll open.
#[tokio::test]
async fn long_polling_waiter_gets_full_ttl() {
    let server = Server::start().await;
    for (number, ttl_ms) in [(2, 30_000), (3, 3_600_000)] {
        let (first, _) = server.hold_lock("a").await;
        let call = spawn_hold(&server, v1::HoldRequest { ttl_ms, ..waiting_hold(number, &["a"], 10_000) });
        eventually("queued", || server.queue_length("a") == 1).await;
        server.release("a", first.token).await;
        let State::Held(held) = with_timeout(call).await.unwrap().unwrap() else { panic!("not held") };
        assert_eq!(held.ttl_ms, ttl_ms - ttl_ms / 500);
        end_hold(&server, number).await;
    }
}

#[tokio::test]
async fn absent_waiter_holds_lock_for_at_most_30_seconds() {
    let server = Server::start().await;
    send_hold(&server, hold_request(1, &["a"])).await.unwrap();
    send_hold(&server, v1::HoldRequest { ttl_ms: 3_600_000, ..waiting_hold(2, &["a"], 0) }).await.unwrap();
    end_hold(&server, 1).await;
    let holder = server.get_lock("a").await.holders.remove(0);
    assert!(holder.owner == "holder 2" && holder.left_ms <= 30_000, "{holder:?}");
}

#[tokio::test]
async fn grants_are_returned_in_request_order() {
    let server = Server::start().await;
    let first = expect_held_token(&send_hold(&server, hold_request(1, &["b", "a"])).await.unwrap());
    assert_eq!(expect_held_token(&send_hold(&server, hold_request(1, &["a", "b"])).await.unwrap()), first + 1);
}

#[tokio::test]
async fn client_cannot_raise_low_water_mark_of_holds() {
    let server = Server::start().await;
    send_hold(&server, hold_request(1, &["a"])).await.unwrap();
    send_hold(&server, waiting_hold(2, &["a"], 0)).await.unwrap();
    let _generated = crate::server::spawn_waiter(&server, acquire_request("a", Some(30_000))).await;
    // The request ids that this node generated, one for a hold and one for a request without an id.
    let derived = server.node.state().waiting_requests_of(|_| true);
    assert_eq!(derived.len(), 2);
    for (number, (request, _)) in derived.into_iter().enumerate() {
        let request_id = Some(v1::RequestId { client: request.client, counter: u64::MAX });
        let lock = acquire_request(&format!("own-{number}"), None);
        server.acquire_now(v1::AcquireRequest { request_id, lowest_unanswered: u64::MAX, ..lock }).await;
    }
    end_hold(&server, 2).await;
    assert_eq!(expect_lost(send_hold(&server, waiting_hold(2, &["a"], 0)).await.unwrap()).0, v1::LossReason::Released);
    server.acquire_now(acquire_request("b", None)).await;
}

/// The default owner is the client's address, which two nodes may see differently. A repeated request with another
/// owner is therefore still the same hold.
#[tokio::test]
async fn hold_identity_ignores_owner_and_ttl() {
    let server = Server::start().await;
    let first = expect_held_token(&send_hold(&server, hold_request(1, &["a"])).await.unwrap());
    let other = v1::HoldRequest { owner: "10.0.0.7".into(), ttl_ms: 50_000, ..hold_request(1, &["a"]) };
    assert_eq!(expect_held_token(&send_hold(&server, other).await.unwrap()), first);
    assert_eq!(invalid_field(HoldServiceClient::new(server.channel()).hold(hold_request(1, &["b"])).await), "id");
}

/// Clients such as shell scripts do not increment `send`, so it may repeat or be 0.
#[tokio::test]
async fn wait_continues_regardless_of_send_number() {
    let server = Server::start().await;
    send_hold(&server, hold_request(1, &["a"])).await.unwrap();
    for send_number in [1, 1, 0, 3, 2] {
        let again = v1::HoldRequest { send: send_number, ..waiting_hold(2, &["a"], 0) };
        let State::Waiting(waiting) = send_hold(&server, again).await.unwrap() else { panic!("not waiting") };
        assert!(waiting.ttl_ms > 0 && server.queue_length("a") == 1, "{waiting:?}");
    }
}

#[tokio::test]
async fn second_wait_by_same_actor_does_not_deadlock() {
    let server = Server::start().await;
    let with_actor = |request| v1::HoldRequest { client: "p".into(), actor: "x".into(), ..request };
    send_hold(&server, hold_request(1, &["a"])).await.unwrap();
    for number in [2, 3] {
        let state = send_hold(&server, with_actor(waiting_hold(number, &["a"], 0))).await.unwrap();
        assert!(matches!(state, State::Waiting(_)), "{state:?}");
    }
}

#[tokio::test]
async fn wait_keeps_queue_position_across_polls() {
    let server = Server::start().await;
    send_hold(&server, hold_request(1, &["a"])).await.unwrap();
    for send_number in 1..=3 {
        let again = v1::HoldRequest { send: send_number, ..waiting_hold(2, &["a"], 0) };
        let State::Waiting(waiting) = send_hold(&server, again).await.unwrap() else { panic!("not waiting") };
        assert_eq!((waiting.ahead, server.queue_length("a")), (0, 1));
        assert!(waiting.ttl_ms > 0);
    }
    send_hold(&server, waiting_hold(3, &["a"], 0)).await.unwrap();
    end_hold(&server, 1).await;
    expect_held_token(&send_hold(&server, waiting_hold(2, &["a"], 0)).await.unwrap());
}

#[tokio::test]
async fn long_poll_reports_lock_loss_immediately() {
    let server = Server::start().await;
    let held = expect_held_token(&send_hold(&server, hold_request(1, &["a", "b"])).await.unwrap());
    let polling = v1::HoldRequest { token: held, ..waiting_hold(1, &["a", "b"], 10_000) };
    let poll = spawn_hold(&server, polling.clone());
    eventually("renewed", || {
        let state = server.node.state();
        let lease = state.get_lock("default", "a").unwrap().holders[0].lease;
        state.renewal_count(lease) == 1
    })
    .await;
    let force = v1::ForceReleaseRequest {
        name: "b".into(),
        token: held + 1,
        reason: "host-3 burnt down".into(),
        ..Default::default()
    };
    assert!(server.lock_client().force_release(force).await.unwrap().into_inner().released);
    assert_eq!(
        expect_lost(with_timeout(poll).await.unwrap().unwrap()),
        (v1::LossReason::Forced, "host-3 burnt down".into())
    );
    assert!(server.get_lock("a").await.holders.is_empty(), "a hold ends when any of its locks is lost");
    assert_eq!(
        expect_lost(send_hold(&server, polling).await.unwrap()),
        (v1::LossReason::Forced, "host-3 burnt down".into())
    );
}

#[tokio::test]
async fn hold_ended_before_first_request_acquires_nothing() {
    let server = Server::start().await;
    let unknown = end_hold(&server, 1).await;
    assert_eq!(
        (unknown.released, unknown.reason()),
        (false, v1::LossReason::Unspecified),
        "it may have expired long ago"
    );
    assert_eq!(expect_lost(send_hold(&server, hold_request(1, &["a"])).await.unwrap()).0, v1::LossReason::Released);
    assert!(server.get_lock("a").await.holders.is_empty());
}

#[tokio::test]
async fn renewal_of_unknown_hold_does_not_reacquire() {
    let server = Server::start().await;
    let unknown = v1::HoldRequest { token: 7, ..hold_request(1, &["a"]) };
    assert_eq!(expect_lost(send_hold(&server, unknown).await.unwrap()).0, v1::LossReason::Unspecified);
    assert!(server.get_lock("a").await.holders.is_empty());
}

#[tokio::test]
async fn circular_wait_between_actors_returns_deadlock() {
    let server = Server::start().await;
    let with_actor =
        |client: &str, actor: &str, request| v1::HoldRequest { client: client.into(), actor: actor.into(), ..request };
    send_hold(&server, with_actor("p", "x", hold_request(1, &["a"]))).await.unwrap();
    send_hold(&server, with_actor("p", "y", hold_request(2, &["b"]))).await.unwrap();
    send_hold(&server, with_actor("p", "x", waiting_hold(3, &["b"], 0))).await.unwrap();
    let closing = send_hold(&server, with_actor("p", "y", waiting_hold(4, &["a"], 0))).await.unwrap();
    let State::Refused(v1::HoldRefused { reason: Some(Reason::Deadlock(deadlock)) }) = closing else {
        panic!("{closing:?}")
    };
    assert_eq!(deadlock.cycle.len(), 2);
    assert_eq!(deadlock.cycle[0].actor, "p/y");
    // The same actor name in another process is a different actor.
    assert!(matches!(
        send_hold(&server, with_actor("q", "y", waiting_hold(5, &["a"], 0))).await.unwrap(),
        State::Waiting(_)
    ));
}

#[tokio::test]
async fn zero_id_is_rejected_by_every_api() {
    let server = Server::start().await;
    let id = "00000000-0000-0000-0000-000000000000";
    let hold = v1::HoldRequest { id: id.into(), ..hold_request(1, &["a"]) };
    assert_eq!(invalid_field(send_hold(&server, hold).await), "id");
    let end = v1::EndHoldRequest { id: id.into(), exit_status: None };
    assert_eq!(invalid_field(HoldServiceClient::new(server.channel()).end_hold(end).await), "id");
    let request_id = Some(v1::RequestId { client: 0, counter: 1 });
    let acquire = v1::AcquireRequest { request_id, ..acquire_request("a", None) };
    assert_eq!(invalid_field(server.lock_client().acquire(acquire).await), "request_id.client");
    let response = crate::http::client::call(&server, "hold", serde_json::json!({"id": id, "lock": "a"})).await;
    assert!(response.status == 400 && response.json.to_string().contains("is not random"), "{response:?}");
    assert!(server.get_lock("a").await.holders.is_empty());
}

#[tokio::test]
async fn responses_do_not_reveal_hold_id() {
    let server = Server::start().await;
    send_hold(&server, hold_request(1, &["a"])).await.unwrap();
    let shown = format!("{:?}", server.get_lock("a").await);
    assert!(!shown.contains(&hold_id(1)), "{shown}");
    let lease: LeaseId = server.get_lock("a").await.holders[0].lease.parse().unwrap();
    let guessed = v1::EndHoldRequest { id: format!("{:032x}", lease.0), exit_status: None };
    let ended = HoldServiceClient::new(server.channel()).end_hold(guessed).await.unwrap().into_inner();
    assert!(!ended.released && server.get_lock("a").await.holders.len() == 1, "a lease id is not a hold id");
}

fn as_principal<T>(name: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("authorization", format!("Bearer {name}").parse().unwrap());
    request
}

#[tokio::test]
async fn only_owning_principal_can_renew_or_end_hold() {
    let server = Server::start().await;
    for name in ["ann", "ben"] {
        server.grant_access(name, name, Role::Use, &["*"]).await;
    }
    let mut client = HoldServiceClient::new(server.channel());
    client.hold(as_principal("ann", hold_request(1, &["a"]))).await.unwrap();
    assert_eq!(invalid_field(client.hold(as_principal("ben", hold_request(1, &["a"]))).await), "id");
    let end = v1::EndHoldRequest { id: hold_id(1), exit_status: None };
    assert_eq!(code_and_reason(client.end_hold(as_principal("ben", end)).await).0, Code::PermissionDenied);
}

#[tokio::test]
async fn invalid_field_is_reported() {
    let server = Server::start().await;
    type Mutation = fn(&mut v1::HoldRequest);
    let cases: [(&str, Mutation); 7] = [
        ("id", |hold| hold.id = "orders".into()),
        ("locks", |hold| hold.locks.clear()),
        ("ttl_ms", |hold| hold.ttl_ms = 1),
        ("owner", |hold| hold.owner = "o".repeat(300)),
        ("send", |hold| hold.send = u32::MAX),
        ("lock_delay_ms", |hold| hold.lock_delay_ms = u64::MAX),
        ("client and actor", |hold| (hold.client, hold.actor) = ("c".repeat(100), "a".repeat(100))),
    ];
    for (field, mutate) in cases {
        let mut request = hold_request(1, &["a"]);
        mutate(&mut request);
        assert_eq!(invalid_field(HoldServiceClient::new(server.channel()).hold(request).await), field);
    }
    let own = v1::HoldRequest { owner: String::new(), ..hold_request(2, &["b"]) };
    send_hold(&server, own).await.unwrap();
    assert_eq!(server.get_lock("b").await.holders[0].owner, "127.0.0.1");
}

/// A client that disappears must not keep its lock or its queue position for long.
#[tokio::test]
async fn hold_expires_when_requests_stop() {
    let server = Server::start().await;
    send_hold(&server, v1::HoldRequest { ttl_ms: 200, ..hold_request(1, &["a"]) }).await.unwrap();
    send_hold(&server, v1::HoldRequest { ttl_ms: 200, ..waiting_hold(2, &["a"], 0) }).await.unwrap();
    let third = tokio::time::timeout(Duration::from_secs(30), async {
        loop {
            if let State::Held(held) = send_hold(&server, waiting_hold(3, &["a"], 5_000)).await.unwrap() {
                return held;
            }
        }
    });
    assert_eq!(third.await.unwrap().grants[0].name, "a");
}

#[tokio::test]
async fn renewal_succeeds_at_wait_limit() {
    let server = Server::start_with(FrontendOptions { waits_max: 1, ..FrontendOptions::default() }).await;
    let held = expect_held_token(&send_hold(&server, hold_request(1, &["a"])).await.unwrap());
    let _waiter = spawn_hold(&server, waiting_hold(2, &["a"], 10_000));
    eventually("queued", || server.queue_length("a") == 1).await;
    let renewal = v1::HoldRequest { token: held, ..waiting_hold(1, &["a"], 10_000) };
    assert_eq!(expect_held_token(&send_hold(&server, renewal).await.unwrap()), held);
}

/// The state machine would cancel the grant, and the job could run twice, if the node had not renewed it (M117).
#[tokio::test]
async fn grant_returned_by_a_long_poll_keeps_its_minimum_hold() {
    let server = Server::start().await;
    let (blocker, _) = server.hold_lock("job").await;
    let poll = spawn_hold(&server, v1::HoldRequest { min_hold_ms: 3_600_000, ..waiting_hold(1, &["job"], 10_000) });
    eventually("the hold is queued", || server.queue_length("job") == 1).await;
    server.release("job", blocker.token).await;
    expect_held_token(&poll.await.unwrap().unwrap());
    assert!(end_hold(&server, 1).await.released);
    assert_eq!(server.get_lock("job").await.reservations.len(), 1);
}
