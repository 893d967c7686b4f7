//! Holds: one call, repeated, that takes locks and keeps them.

use std::time::Duration;

use leasehold_consensus::runtime;
use leasehold_frontend::FrontendOptions;
use leasehold_proto::v1;
use leasehold_proto::v1::hold_refused::Reason;
use leasehold_proto::v1::hold_response::State;
use leasehold_proto::v1::hold_service_client::HoldServiceClient;
use leasehold_state_machine::{LeaseId, Role};
use tokio::task::JoinHandle;
use tonic::{Code, Request, Status};

use crate::server::{Server, acquire, bad_field, eventually, soon, verdict};

const TTL_MS: u64 = 60_000;

fn id(number: u64) -> String {
    format!("{number:032x}")
}

fn hold(number: u64, locks: &[&str]) -> v1::HoldRequest {
    let locks = locks.iter().map(|&name| v1::LockRequest { name: name.into(), ..Default::default() }).collect();
    v1::HoldRequest { id: id(number), locks, owner: format!("holder {number}"), ttl_ms: TTL_MS, ..Default::default() }
}

fn waiting(number: u64, locks: &[&str], wait_ms: u64) -> v1::HoldRequest {
    v1::HoldRequest { wait_ms: Some(wait_ms), ..hold(number, locks) }
}

async fn send(server: &Server, request: v1::HoldRequest) -> Result<State, Status> {
    let response = soon(HoldServiceClient::new(server.channel()).hold(request)).await?;
    Ok(response.into_inner().state.expect("every answer has a state"))
}

async fn end(server: &Server, number: u64) -> v1::EndHoldResponse {
    let request = v1::EndHoldRequest { id: id(number) };
    soon(HoldServiceClient::new(server.channel()).end_hold(request)).await.unwrap().into_inner()
}

/// Sends a request whose answer takes long.
fn begin(server: &Server, request: v1::HoldRequest) -> JoinHandle<Result<State, Status>> {
    let mut client = HoldServiceClient::new(server.channel());
    runtime::spawn(async move { Ok(client.hold(request).await?.into_inner().state.expect("every answer has a state")) })
}

fn token(state: &State) -> u64 {
    let State::Held(held) = state else { panic!("not held: {state:?}") };
    assert!((1..TTL_MS).contains(&held.ttl_ms), "the client need not leave anything of this: {held:?}");
    held.grants[0].token
}

fn lost(state: State) -> (v1::LossReason, String) {
    let State::Lost(lost) = state else { panic!("not lost: {state:?}") };
    (lost.reason(), lost.note)
}

#[tokio::test]
async fn the_same_request_takes_a_lock_and_renews_it() {
    let server = Server::start().await;
    let first = token(&send(&server, hold(1, &["a"])).await.unwrap());
    assert_eq!(token(&send(&server, hold(1, &["a"])).await.unwrap()), first);
    let renewed = server.node.state().lock("default", "a").unwrap().holders[0].lease;
    assert_eq!(server.node.state().renewals(renewed), 1);
    assert!(end(&server, 1).await.released);
    assert!(end(&server, 1).await.released, "who repeats it is told the same");
    assert!(server.get("a").await.holders.is_empty());
    assert_eq!(lost(send(&server, hold(1, &["a"])).await.unwrap()).0, v1::LossReason::Released);
}

#[tokio::test]
async fn a_try_is_refused_with_the_holder_and_may_be_repeated() {
    let server = Server::start().await;
    send(&server, hold(1, &["a"])).await.unwrap();
    let State::Refused(refused) = send(&server, hold(2, &["a"])).await.unwrap() else { panic!("not refused") };
    let Some(Reason::Held(held)) = refused.reason else { panic!("{refused:?}") };
    assert_eq!((held.holders[0].owner.as_str(), held.waiters), ("holder 1", 0));
    end(&server, 1).await;
    token(&send(&server, hold(2, &["a"])).await.unwrap());
}

#[tokio::test]
async fn a_wait_is_answered_with_its_grant() {
    let server = Server::start().await;
    let first = token(&send(&server, hold(1, &["a"])).await.unwrap());
    let second = begin(&server, waiting(2, &["a"], 10_000));
    eventually("queued", || server.queue_length("a") == 1).await;
    end(&server, 1).await;
    assert!(token(&soon(second).await.unwrap().unwrap()) > first);
}

/// A grant from the queue lasts 30 s at most, unless its client is there.
#[tokio::test]
async fn a_client_that_waits_for_its_answer_gets_the_full_ttl() {
    let server = Server::start().await;
    for (number, ttl_ms) in [(2, 30_000), (3, 3_600_000)] {
        let (first, _) = server.hold("a").await;
        let call = begin(&server, v1::HoldRequest { ttl_ms, ..waiting(number, &["a"], 10_000) });
        eventually("queued", || server.queue_length("a") == 1).await;
        server.release("a", first.token).await;
        let State::Held(held) = soon(call).await.unwrap().unwrap() else { panic!("not held") };
        assert_eq!(held.ttl_ms, ttl_ms - ttl_ms / 500);
        end(&server, number).await;
    }
}

#[tokio::test]
async fn a_client_that_is_gone_blocks_the_lock_for_half_a_minute_at_most() {
    let server = Server::start().await;
    send(&server, hold(1, &["a"])).await.unwrap();
    send(&server, v1::HoldRequest { ttl_ms: 3_600_000, ..waiting(2, &["a"], 0) }).await.unwrap();
    end(&server, 1).await;
    let holder = server.get("a").await.holders.remove(0);
    assert!(holder.owner == "holder 2" && holder.left_ms <= 30_000, "{holder:?}");
}

#[tokio::test]
async fn grants_come_in_the_order_of_each_request() {
    let server = Server::start().await;
    let first = token(&send(&server, hold(1, &["b", "a"])).await.unwrap());
    assert_eq!(token(&send(&server, hold(1, &["a", "b"])).await.unwrap()), first + 1);
}

#[tokio::test]
async fn a_client_cannot_raise_the_low_water_mark_of_holds() {
    let server = Server::start().await;
    send(&server, hold(1, &["a"])).await.unwrap();
    send(&server, waiting(2, &["a"], 0)).await.unwrap();
    let _generated = crate::server::wait_for(&server, acquire("a", Some(30_000))).await;
    // The numbers that this node derived: for a hold, and for a request without an id.
    let derived = server.node.state().waits_of(|_| true);
    assert_eq!(derived.len(), 2);
    for (number, (request, _)) in derived.into_iter().enumerate() {
        let request_id = Some(v1::RequestId { client: request.client, counter: u64::MAX });
        let lock = acquire(&format!("own-{number}"), None);
        server.take(v1::AcquireRequest { request_id, lowest_unanswered: u64::MAX, ..lock }).await;
    }
    end(&server, 2).await;
    assert_eq!(lost(send(&server, waiting(2, &["a"], 0)).await.unwrap()).0, v1::LossReason::Released);
    server.take(acquire("b", None)).await;
}

/// Two nodes may see the same client under two addresses.
#[tokio::test]
async fn a_hold_is_the_same_for_another_owner_and_ttl() {
    let server = Server::start().await;
    let first = token(&send(&server, hold(1, &["a"])).await.unwrap());
    let other = v1::HoldRequest { owner: "10.0.0.7".into(), ttl_ms: 50_000, ..hold(1, &["a"]) };
    assert_eq!(token(&send(&server, other).await.unwrap()), first);
    assert_eq!(bad_field(HoldServiceClient::new(server.channel()).hold(hold(1, &["b"])).await), "id");
}

/// Shell scripts do not count their requests.
#[tokio::test]
async fn a_wait_goes_on_whatever_number_its_sends_have() {
    let server = Server::start().await;
    send(&server, hold(1, &["a"])).await.unwrap();
    for send_number in [1, 1, 0, 3, 2] {
        let again = v1::HoldRequest { send: send_number, ..waiting(2, &["a"], 0) };
        let State::Waiting(waiting) = send(&server, again).await.unwrap() else { panic!("it waits") };
        assert!(waiting.ttl_ms > 0 && server.queue_length("a") == 1, "{waiting:?}");
    }
}

#[tokio::test]
async fn an_actor_that_waits_anew_does_not_wait_for_itself() {
    let server = Server::start().await;
    let of_actor = |request| v1::HoldRequest { client: "p".into(), actor: "x".into(), ..request };
    send(&server, hold(1, &["a"])).await.unwrap();
    for number in [2, 3] {
        let state = send(&server, of_actor(waiting(number, &["a"], 0))).await.unwrap();
        assert!(matches!(state, State::Waiting(_)), "{state:?}");
    }
}

#[tokio::test]
async fn a_wait_keeps_its_place_from_send_to_send() {
    let server = Server::start().await;
    send(&server, hold(1, &["a"])).await.unwrap();
    for send_number in 1..=3 {
        let again = v1::HoldRequest { send: send_number, ..waiting(2, &["a"], 0) };
        let State::Waiting(waiting) = send(&server, again).await.unwrap() else { panic!("it waits") };
        assert_eq!((waiting.ahead, server.queue_length("a")), (0, 1));
        assert!(waiting.ttl_ms > 0);
    }
    send(&server, waiting(3, &["a"], 0)).await.unwrap();
    end(&server, 1).await;
    token(&send(&server, waiting(2, &["a"], 0)).await.unwrap());
}

#[tokio::test]
async fn whoever_has_a_lock_hears_of_its_loss_at_once() {
    let server = Server::start().await;
    let held = token(&send(&server, hold(1, &["a", "b"])).await.unwrap());
    let polling = v1::HoldRequest { token: held, ..waiting(1, &["a", "b"], 10_000) };
    let poll = begin(&server, polling.clone());
    eventually("renewed", || {
        let state = server.node.state();
        let lease = state.lock("default", "a").unwrap().holders[0].lease;
        state.renewals(lease) == 1
    })
    .await;
    let force = v1::ForceReleaseRequest {
        name: "b".into(),
        token: held + 1,
        reason: "host-3 burnt down".into(),
        ..Default::default()
    };
    assert!(server.locks().force_release(force).await.unwrap().into_inner().released);
    assert_eq!(lost(soon(poll).await.unwrap().unwrap()), (v1::LossReason::Forced, "host-3 burnt down".into()));
    assert!(server.get("a").await.holders.is_empty(), "a hold ends with the first of its locks");
    assert_eq!(lost(send(&server, polling).await.unwrap()), (v1::LossReason::Forced, "host-3 burnt down".into()));
}

#[tokio::test]
async fn a_hold_that_is_ended_before_it_is_known_takes_nothing() {
    let server = Server::start().await;
    let unknown = end(&server, 1).await;
    assert_eq!(
        (unknown.released, unknown.reason()),
        (false, v1::LossReason::Unspecified),
        "it may have expired long ago"
    );
    assert_eq!(lost(send(&server, hold(1, &["a"])).await.unwrap()).0, v1::LossReason::Released);
    assert!(server.get("a").await.holders.is_empty());
}

#[tokio::test]
async fn what_was_held_is_never_taken_anew() {
    let server = Server::start().await;
    let unknown = v1::HoldRequest { token: 7, ..hold(1, &["a"]) };
    assert_eq!(lost(send(&server, unknown).await.unwrap()).0, v1::LossReason::Unspecified);
    assert!(server.get("a").await.holders.is_empty());
}

#[tokio::test]
async fn two_tasks_that_would_wait_for_each_other_are_told_so() {
    let server = Server::start().await;
    let of =
        |client: &str, actor: &str, request| v1::HoldRequest { client: client.into(), actor: actor.into(), ..request };
    send(&server, of("p", "x", hold(1, &["a"]))).await.unwrap();
    send(&server, of("p", "y", hold(2, &["b"]))).await.unwrap();
    send(&server, of("p", "x", waiting(3, &["b"], 0))).await.unwrap();
    let closing = send(&server, of("p", "y", waiting(4, &["a"], 0))).await.unwrap();
    let State::Refused(v1::HoldRefused { reason: Some(Reason::Deadlock(deadlock)) }) = closing else {
        panic!("{closing:?}")
    };
    assert_eq!(deadlock.cycle.len(), 2);
    assert_eq!(deadlock.cycle[0].actor, "p/y");
    // The same task of another process is another one.
    assert!(matches!(send(&server, of("q", "y", waiting(5, &["a"], 0))).await.unwrap(), State::Waiting(_)));
}

#[tokio::test]
async fn no_answer_shows_what_others_could_use() {
    let server = Server::start().await;
    send(&server, hold(1, &["a"])).await.unwrap();
    let shown = format!("{:?}", server.get("a").await);
    assert!(!shown.contains(&id(1)), "{shown}");
    let lease: LeaseId = server.get("a").await.holders[0].lease.parse().unwrap();
    let guessed = v1::EndHoldRequest { id: format!("{:032x}", lease.0) };
    let ended = HoldServiceClient::new(server.channel()).end_hold(guessed).await.unwrap().into_inner();
    assert!(!ended.released && server.get("a").await.holders.len() == 1, "it is the id of no hold");
}

fn as_caller<T>(name: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("authorization", format!("Bearer {name}").parse().unwrap());
    request
}

#[tokio::test]
async fn only_its_own_caller_keeps_a_hold() {
    let server = Server::start().await;
    for name in ["ann", "ben"] {
        server.grant(name, name, Role::Use, &["*"]).await;
    }
    let mut client = HoldServiceClient::new(server.channel());
    client.hold(as_caller("ann", hold(1, &["a"]))).await.unwrap();
    assert_eq!(bad_field(client.hold(as_caller("ben", hold(1, &["a"]))).await), "id");
    let end = v1::EndHoldRequest { id: id(1) };
    assert_eq!(verdict(client.end_hold(as_caller("ben", end)).await).0, Code::PermissionDenied);
}

#[tokio::test]
async fn bad_fields_are_named() {
    let server = Server::start().await;
    type Spoil = fn(&mut v1::HoldRequest);
    let flaws: [(&str, Spoil); 7] = [
        ("id", |hold| hold.id = "orders".into()),
        ("locks", |hold| hold.locks.clear()),
        ("ttl_ms", |hold| hold.ttl_ms = 1),
        ("owner", |hold| hold.owner = "o".repeat(300)),
        ("send", |hold| hold.send = u32::MAX),
        ("lock_delay_ms", |hold| hold.lock_delay_ms = u64::MAX),
        ("client and actor", |hold| (hold.client, hold.actor) = ("c".repeat(100), "a".repeat(100))),
    ];
    for (field, spoil) in flaws {
        let mut request = hold(1, &["a"]);
        spoil(&mut request);
        assert_eq!(bad_field(HoldServiceClient::new(server.channel()).hold(request).await), field);
    }
    let own = v1::HoldRequest { owner: String::new(), ..hold(2, &["b"]) };
    send(&server, own).await.unwrap();
    assert_eq!(server.get("b").await.holders[0].owner, "127.0.0.1");
}

/// A client that is gone neither holds a lock for long nor stands in the way.
#[tokio::test]
async fn a_hold_whose_requests_stop_ends_by_itself() {
    let server = Server::start().await;
    send(&server, v1::HoldRequest { ttl_ms: 200, ..hold(1, &["a"]) }).await.unwrap();
    send(&server, v1::HoldRequest { ttl_ms: 200, ..waiting(2, &["a"], 0) }).await.unwrap();
    let third = tokio::time::timeout(Duration::from_secs(30), async {
        loop {
            if let State::Held(held) = send(&server, waiting(3, &["a"], 5_000)).await.unwrap() {
                return held;
            }
        }
    });
    assert_eq!(third.await.unwrap().grants[0].name, "a");
}

#[tokio::test]
async fn renewal_succeeds_at_the_limit_on_waits() {
    let server = Server::start_with(FrontendOptions { waits_max: 1, ..FrontendOptions::default() }).await;
    let held = token(&send(&server, hold(1, &["a"])).await.unwrap());
    let _waiter = begin(&server, waiting(2, &["a"], 10_000));
    eventually("queued", || server.queue_length("a") == 1).await;
    let renewal = v1::HoldRequest { token: held, ..waiting(1, &["a"], 10_000) };
    assert_eq!(token(&send(&server, renewal).await.unwrap()), held);
}
