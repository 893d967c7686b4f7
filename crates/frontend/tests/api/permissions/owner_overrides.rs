//! Every call with which an admin can end the lock of another principal is audited.

use leasehold_frontend::{DaprOptions, DaprStore, FrontendOptions};
use leasehold_proto::v1;
use leasehold_proto::v1::operation::Operation as OperationKind;
use leasehold_state_machine::Role;
use serde_json::json;
use tracing_subscriber::filter::LevelFilter;

use super::client::Client;
use crate::http::client::{hold_body, hold_id};
use crate::http::websocket::WebSocketClient;
use crate::log_capture::LogCapture;
use crate::server::{Server, acquire_request, expect_granted, release_request, renew_request, request_id};
use crate::three_nodes::{LinkState, ThreeNodeCluster};

pub(super) const DELETE_IF_OWNER: &str =
    "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end";
pub(super) const COUNT_HOLDS: &str = "local count = redis.call('hincrby', KEYS[1], 'thread', ARGV[1])
    if count == 0 then redis.call('del', KEYS[1]) else redis.call('pexpire', KEYS[1], 60000) end";

fn override_lines(log: &LogCapture, lock: &str) -> Vec<String> {
    let lock = if lock.ends_with("dapr") { format!("lock||app||{lock}") } else { lock.to_owned() };
    log.audit_lines(&lock).into_iter().filter(|line| line.contains("override_owner")).collect()
}

/// Lets `owner` acquire the lock `name`, and `sender` end it in the way `how`.
async fn end_lock(how: &str, name: &str, number: u64, owner: &Client<'_>, sender: &Client<'_>) {
    let hold = json!({"id": hold_id(number)});
    if how.ends_with("hold") {
        owner.call_http("/v1/hold", Some(hold_body(number, name))).await.unwrap();
        if how == "http hold" {
            sender.call_http("/v1/release", Some(hold)).await.unwrap();
        } else {
            let header = format!("authorization: Bearer {}\r\n", sender.token);
            let mut socket = WebSocketClient::open_with_headers(sender.server, &header).await.unwrap();
            assert_eq!(socket.call("release", hold).await["released"], true);
        }
        return;
    }
    if how == "hold count" {
        for (client, change) in [(owner, "1"), (sender, "-1")] {
            client.call_redis(&["EVAL", COUNT_HOLDS, "1", name, change]).await.unwrap();
        }
        return;
    }
    if how == "dapr" {
        let body = json!({"resourceId": name, "lockOwner": "tester", "expiryInSeconds": 60});
        for (client, path) in [(owner, "/v1.0-alpha1/lock/store"), (sender, "/v1.0-alpha1/unlock/store")] {
            client.call_http(path, Some(body.clone())).await.unwrap();
        }
        return;
    }
    let acquire = v1::AcquireRequest { request_id: request_id(number), ..acquire_request(name, None) };
    let granted = expect_granted(owner.call_grpc("LockService/Acquire", acquire).await.unwrap());
    let (token, lease) = (granted.grants[0].token, granted.lease);
    let is_permitted = match how {
        "release" => sender.call_grpc::<_, ()>("LockService/Release", release_request(name, token)).await.is_some(),
        "stream" => sender.call_stream(OperationKind::Release(release_request(name, token))).await.is_some(),
        "redis" => sender.call_redis(&["EVAL", DELETE_IF_OWNER, "1", name, "tester"]).await.is_some(),
        "close" => sender.call_stream(OperationKind::CloseLease(v1::CloseLeaseRequest { lease })).await.is_some(),
        "cancel" => {
            let cancel = v1::CancelAcquireRequest { request_id: request_id(number), ..Default::default() };
            sender.call_stream(OperationKind::Cancel(cancel)).await.is_some()
        }
        "shorten" => {
            let renew = renew_request(vec![v1::RenewLease { lease, ttl_ms: 1_000, exact_for_token: token }]);
            sender.call_stream(OperationKind::Renew(renew)).await.is_some()
        }
        "convert" => {
            let locks =
                vec![v1::LockRequest { name: name.into(), mode: v1::Mode::Shared.into(), ..Default::default() }];
            let convert = v1::AcquireRequest { locks, replaces: token, ..Default::default() };
            sender.call_stream(OperationKind::Acquire(convert)).await.is_some()
        }
        _ => unreachable!("{how}"),
    };
    assert!(is_permitted, "{how}");
}

#[tokio::test]
async fn ending_the_lock_of_another_principal_is_audited_but_ending_ones_own_is_not() {
    let log = LogCapture::install(LevelFilter::INFO);
    let dapr = DaprOptions { stores: vec![DaprStore::with_dev_defaults("store")], ..DaprOptions::default() };
    let server = Server::start_with(FrontendOptions { dapr, ..FrontendOptions::default() }).await;
    let team = Client::with_new_token(&server, "team", Role::Use, "default").await;
    let alice = Client::with_new_token(&server, "alice", Role::Admin, "default").await;
    let ways = ["release", "stream", "redis", "close", "cancel", "shorten", "convert", "http hold", "websocket hold"];
    for (number, how) in (1..).step_by(2).zip(ways.into_iter().chain(["hold count", "dapr"])) {
        let (foreign, own) = (format!("foreign {how}"), format!("own {how}"));
        end_lock(how, &foreign, number, &team, &alice).await;
        let lines = override_lines(&log, &foreign);
        let fields = [r#"caller="alice""#, r#"owner="team""#, r#"result="done""#, "peer=127.0.0.1:"];
        assert!(lines.len() == 1 && fields.iter().all(|field| lines[0].contains(field)), "{how}: {lines:?}");
        end_lock(how, &own, number + 1, &alice, &alice).await;
        assert_eq!(override_lines(&log, &own), [""; 0], "{how}");
    }
}

#[tokio::test]
async fn renewal_of_several_leases_is_audited_with_the_result_of_each() {
    let (log, server) = (LogCapture::install(LevelFilter::INFO), Server::start().await);
    let team = Client::with_new_token(&server, "team", Role::Use, "default").await;
    let alice = Client::with_new_token(&server, "alice", Role::Admin, "default").await;
    let cases = [("ttl out of range", 1, r#"result="no_effect""#), ("ttl in range", 600_000, r#"result="done""#)];
    let mut leases = Vec::new();
    for (name, ttl_ms, _) in cases {
        let acquire = v1::AcquireRequest { ttl_ms: 1_200_000, ..acquire_request(name, None) };
        let granted = expect_granted(team.call_grpc("LockService/Acquire", acquire).await.unwrap());
        let renewal = v1::RenewLease { lease: granted.lease, ttl_ms, exact_for_token: granted.grants[0].token };
        // An earlier item without an effect must not hide a later one for the same lock.
        leases.extend([v1::RenewLease { ttl_ms: 1, ..renewal.clone() }, renewal]);
    }
    alice.call_stream(OperationKind::Renew(renew_request(leases))).await.unwrap();
    // Lines about calls without an effect are always written for an admin.
    for (name, _, result) in cases {
        let lines = override_lines(&log, name);
        assert!(!lines.is_empty() && lines.iter().all(|line| line.contains(result)), "{name}: {lines:?}");
    }
}

#[tokio::test]
async fn lagging_node_audits_a_grant_that_it_had_not_applied() {
    let (log, nodes) =
        (LogCapture::install(LevelFilter::INFO), ThreeNodeCluster::start(FrontendOptions::default()).await);
    let (leader, follower) = (&nodes.leader.server, &nodes.follower.server);
    let team = Client::with_new_token(leader, "team", Role::Use, "default").await;
    let token = Client::with_new_token(leader, "alice", Role::Admin, "default").await.token;
    follower.get_lock("a").await;
    let alice = Client { token, ..Client::anonymous(follower) };
    nodes.follower.link.send_replace(LinkState::Slow);
    for (number, how) in (1..).zip(["release", "stream", "close", "websocket hold"]) {
        let name = format!("lagging {how}");
        end_lock(how, &name, number, &team, &alice).await;
        assert_eq!(override_lines(&log, &name).len(), 1, "{how}");
    }
}
