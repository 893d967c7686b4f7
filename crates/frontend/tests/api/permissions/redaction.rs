//! Responses reveal nothing that belongs to other clients.

use leasehold_frontend::{DaprOptions, DaprStore, FrontendOptions};
use leasehold_proto::{dapr, v1};
use leasehold_state_machine::{ChangeAccess, Role};
use serde_json::json;

use super::client::Client;
use crate::http::client::hold_id;
use crate::resp::RespClient;
use crate::server::{Server, acquire_request, expect_granted, release_request, renew_request};

const REQUIRE_TOKENS: ChangeAccess = ChangeAccess::RequireToken { enabled: true };

/// Acquires a lock, or queues for it, as the actor `main` of the process `process-of-OWNER`.
async fn send_hold(client: &Client<'_>, number: u64, owner: &str, (namespace, lock): (&str, &str)) -> String {
    let (id, process) = (hold_id(number), format!("process-of-{owner}"));
    let body = json!({"id": id, "namespace": namespace, "lock": lock, "owner": owner, "client": process, "actor": "main",
        "ttl_ms": 600_000, "wait_ms": 0});
    client.call_http("/v1/hold", Some(body)).await.unwrap()
}

#[tokio::test]
async fn deadlock_cycle_hides_unreadable_namespaces_and_client_ids() {
    let server = Server::start().await;
    let narrow = Client::with_new_token(&server, "narrow", Role::Use, "open").await;
    let wide = Client::with_new_token(&server, "wide", Role::Use, "*").await;
    server.change_access(REQUIRE_TOKENS).await;
    send_hold(&narrow, 1, "ann", ("open", "x")).await;
    send_hold(&wide, 2, "bob", ("open", "y")).await;
    send_hold(&wide, 3, "cleo", ("closed", "merger")).await;
    send_hold(&wide, 4, "bob", ("closed", "merger")).await;
    send_hold(&wide, 5, "cleo", ("open", "x")).await;
    let steps = |response: &str| {
        assert!(!response.contains("process-of"), "{response}");
        let body: serde_json::Value = serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap();
        let step = |step: &serde_json::Value| format!("{} {}", step["owner"], step["waits_for"]).replace('"', "");
        body["cycle"].as_array().unwrap_or_else(|| panic!("{response}")).iter().map(step).collect::<Vec<_>>()
    };
    assert_eq!(steps(&send_hold(&narrow, 6, "ann", ("open", "y")).await), ["ann y", "(hidden) (hidden)", "cleo x"]);
    assert_eq!(steps(&send_hold(&wide, 7, "ann", ("open", "y")).await), ["ann y", "bob merger", "cleo x"]);

    // Lock reads also show the actors of holders and waiters. The process name is replaced by a pseudonym, which is the
    // same in every response.
    let lock = async |client: &Client<'_>, namespace: &str, name: &str| {
        let get = v1::GetRequest { namespace: namespace.into(), name: name.into(), stale: false };
        client.call_grpc::<_, v1::GetResponse>("LockService/Get", get).await.unwrap().lock.unwrap()
    };
    let (x, merger) = (lock(&narrow, "open", "x").await, lock(&wide, "closed", "merger").await);
    assert!(!format!("{x:?} {merger:?}").contains("process-of"), "{x:?} {merger:?}");
    assert!(x.waiters[0].actor.ends_with("/main") && x.waiters[0].actor != x.holders[0].actor, "{x:?}");
    assert_eq!(x.waiters[0].actor, merger.holders[0].actor);
}

#[tokio::test]
async fn live_and_ended_leases_are_indistinguishable_without_use_role() {
    let server = Server::start().await;
    let worker = Client::with_new_token(&server, "worker", Role::Use, "*").await;
    let reader = Client::with_new_token(&server, "reader", Role::Read, "billing").await;
    let (_, old) = server.hold_lock("from before").await;
    server.change_access(REQUIRE_TOKENS).await;
    let take = async |name| {
        expect_granted(worker.call_grpc("LockService/Acquire", acquire_request(name, None)).await.unwrap())
    };
    let (live, ended) = (take("a").await, take("b").await);
    worker.call_grpc::<_, ()>("LockService/Release", release_request("b", ended.grants[0].token)).await.unwrap();

    let observe = async |client: &Client<'_>, target: &v1::Granted| {
        let renew = |leases: &[&String]| {
            renew_request(
                leases.iter().map(|lease| v1::RenewLease { lease: (*lease).clone(), ..Default::default() }).collect(),
            )
        };
        let last = |response: v1::RenewResponse| v1::RenewedLease {
            lease: String::new(),
            ..response.leases.last().unwrap().clone()
        };
        let error_message = |status: tonic::Status| status.message().to_owned();
        let close = v1::CloseLeaseRequest { lease: target.lease.clone() };
        let grant = &target.grants[0];
        (
            client.try_call_grpc("LockService/Renew", renew(&[&target.lease])).await.map(last).map_err(error_message),
            client
                .try_call_grpc("LockService/Renew", renew(&[&old, &target.lease]))
                .await
                .map(last)
                .map_err(error_message),
            client.try_call_grpc::<_, ()>("LockService/CloseLease", close).await.map_err(error_message),
            client
                .try_call_grpc::<_, ()>("LockService/Release", release_request(&grant.name, grant.token))
                .await
                .map_err(error_message),
        )
    };
    let anonymous = Client::anonymous(&server);
    assert_eq!(observe(&anonymous, &live).await, observe(&anonymous, &ended).await);
    assert_eq!(observe(&anonymous, &ended).await.0, Ok(v1::RenewedLease::default()), "a holder sees its loss");
    assert_eq!(observe(&reader, &live).await, observe(&reader, &ended).await);
}

#[tokio::test]
async fn unlock_in_forbidden_namespace_does_not_confirm_guessed_owner() {
    let dapr = DaprOptions { stores: vec![DaprStore::with_dev_defaults("store")], ..DaprOptions::default() };
    let server = Server::start_with(FrontendOptions { dapr, ..FrontendOptions::default() }).await;
    let outsider = Client::with_new_token(&server, "stranger", Role::Use, "billing").await;
    server.hold_lock("lock||app||job").await;
    server.change_access(REQUIRE_TOKENS).await;
    let denial = async |owner: &str| {
        let unlock =
            dapr::UnlockRequest { store_name: "store".into(), resource_id: "job".into(), lock_owner: owner.into() };
        outsider.try_call_grpc::<_, ()>("Dapr/UnlockAlpha1", unlock).await.unwrap_err().message().to_owned()
    };
    assert_eq!(denial("tester").await, denial("somebody else").await);
}

#[tokio::test]
async fn anonymous_status_returns_only_addresses_sent_by_client() {
    let server = Server::start().await;
    let (anonymous, reader) =
        (Client::anonymous(&server), Client::with_new_token(&server, "reader", Role::Read, "a").await);
    let status = async |client: &Client<'_>| {
        let request = v1::StatusRequest { known_addresses: vec!["learnt:7400".into()], ..Default::default() };
        client.call_grpc::<_, v1::StatusResponse>("ClusterService/Status", request).await.unwrap()
    };
    let full = status(&anonymous).await;
    assert_eq!(full.nodes[0].address, server.grpc_addr.to_string(), "tokens are still optional");
    server.change_access(REQUIRE_TOKENS).await;

    let public = status(&anonymous).await;
    assert_eq!(public.nodes, [v1::NodeStatus { address: "learnt:7400".into(), ..Default::default() }]);
    assert_eq!((public.cluster_id, public.leader, public.version), (full.cluster_id, Some(1), String::new()));
    assert!(public.advice.contains("token"), "{}", public.advice);
    assert_eq!(status(&reader).await.nodes[0].peer_address, server.peer_addr.to_string());
}

#[tokio::test]
async fn status_lists_redis_rejections_only_for_readable_namespaces() {
    let server = Server::start().await;
    let billing = Client::with_new_token(&server, "billing", Role::Use, "billing").await;
    let reader = Client::with_new_token(&server, "reader", Role::Read, "bill*").await;
    let other = Client::with_new_token(&server, "other", Role::Admin, "orders").await;
    server.change_access(REQUIRE_TOKENS).await;
    let mut redis = RespClient::connect_to(&server).await;
    redis.call(&format!("AUTH {}", billing.token)).await;
    redis.call("ZADD key 1 member").await;
    for (client, is_visible) in [(reader, true), (other, false), (Client::anonymous(&server), false)] {
        let request = v1::StatusRequest { with_redis_rejections: true, ..Default::default() };
        let status: v1::StatusResponse = client.call_grpc("ClusterService/Status", request).await.unwrap();
        assert_eq!(status.redis_rejections.unwrap_or_default().entries.len(), usize::from(is_visible));
        let body = client.call_http("/v1/cluster", Some(json!({}))).await.unwrap_or_default();
        assert_eq!(body.contains("ZADD"), is_visible, "{body}");
    }
}
