//! Responses reveal nothing that belongs to other clients.

use leasehold_frontend::{DaprOptions, DaprStore, FrontendOptions};
use leasehold_proto::{dapr, v1};
use leasehold_state_machine::{ChangeAccess, Role};
use serde_json::json;

use super::client::Client;
use crate::server::{Server, acquire, granted, release, renewal, session_id};

const REQUIRE: ChangeAccess = ChangeAccess::Require { on: true };

/// Acquires a lock, or queues for it, as the actor `main` of the process `process-of-OWNER`.
async fn hold(client: &Client<'_>, number: u64, owner: &str, (namespace, lock): (&str, &str)) -> String {
    let (id, process) = (session_id(number), format!("process-of-{owner}"));
    let body = json!({"id": id, "namespace": namespace, "lock": lock, "owner": owner, "client": process, "actor": "main",
        "ttl_ms": 600_000, "wait_ms": 0});
    client.http("/v1/hold", Some(body)).await.unwrap()
}

#[tokio::test]
async fn a_deadlock_cycle_hides_unreadable_namespaces_and_the_client_values_of_processes() {
    let server = Server::start().await;
    let narrow = Client::granted(&server, "narrow", Role::Use, "open").await;
    let wide = Client::granted(&server, "wide", Role::Use, "*").await;
    server.change_access(REQUIRE).await;
    hold(&narrow, 1, "ann", ("open", "x")).await;
    hold(&wide, 2, "bob", ("open", "y")).await;
    hold(&wide, 3, "cleo", ("closed", "merger")).await;
    hold(&wide, 4, "bob", ("closed", "merger")).await;
    hold(&wide, 5, "cleo", ("open", "x")).await;
    let steps = |response: &str| {
        assert!(!response.contains("process-of"), "{response}");
        let body: serde_json::Value = serde_json::from_str(response.split_once("\r\n\r\n").unwrap().1).unwrap();
        let step = |step: &serde_json::Value| format!("{} {}", step["owner"], step["waits_for"]).replace('"', "");
        body["cycle"].as_array().unwrap_or_else(|| panic!("{response}")).iter().map(step).collect::<Vec<_>>()
    };
    assert_eq!(steps(&hold(&narrow, 6, "ann", ("open", "y")).await), ["ann y", "(hidden) (hidden)", "cleo x"]);
    assert_eq!(steps(&hold(&wide, 7, "ann", ("open", "y")).await), ["ann y", "bob merger", "cleo x"]);

    // Holders and waiters have actors, too. One process has the same pseudonym everywhere.
    let lock = async |client: &Client<'_>, namespace: &str, name: &str| {
        let get = v1::GetRequest { namespace: namespace.into(), name: name.into(), stale: false };
        client.grpc::<_, v1::GetResponse>("LockService/Get", get).await.unwrap().lock.unwrap()
    };
    let (x, merger) = (lock(&narrow, "open", "x").await, lock(&wide, "closed", "merger").await);
    assert!(!format!("{x:?} {merger:?}").contains("process-of"), "{x:?} {merger:?}");
    assert!(x.waiters[0].actor.ends_with("/main") && x.waiters[0].actor != x.holders[0].actor, "{x:?}");
    assert_eq!(x.waiters[0].actor, merger.holders[0].actor);
}

#[tokio::test]
async fn without_the_role_use_a_live_lease_looks_like_one_that_has_ended() {
    let server = Server::start().await;
    let worker = Client::granted(&server, "worker", Role::Use, "*").await;
    let reader = Client::granted(&server, "reader", Role::Read, "billing").await;
    let (_, old) = server.hold("from before").await;
    server.change_access(REQUIRE).await;
    let take = async |name| granted(worker.grpc("LockService/Acquire", acquire(name, None)).await.unwrap());
    let (live, ended) = (take("a").await, take("b").await);
    worker.grpc::<_, ()>("LockService/Release", release("b", ended.grants[0].token)).await.unwrap();

    let seen = async |client: &Client<'_>, of: &v1::Granted| {
        let renew = |leases: &[&String]| {
            renewal(
                leases.iter().map(|lease| v1::RenewLease { lease: (*lease).clone(), ..Default::default() }).collect(),
            )
        };
        let last = |response: v1::RenewResponse| v1::RenewedLease {
            lease: String::new(),
            ..response.leases.last().unwrap().clone()
        };
        let words = |status: tonic::Status| status.message().to_owned();
        let close = v1::CloseLeaseRequest { lease: of.lease.clone() };
        let grant = &of.grants[0];
        (
            client.try_grpc("LockService/Renew", renew(&[&of.lease])).await.map(last).map_err(words),
            client.try_grpc("LockService/Renew", renew(&[&old, &of.lease])).await.map(last).map_err(words),
            client.try_grpc::<_, ()>("LockService/CloseLease", close).await.map_err(words),
            client.try_grpc::<_, ()>("LockService/Release", release(&grant.name, grant.token)).await.map_err(words),
        )
    };
    let anonymous = Client::anonymous(&server);
    assert_eq!(seen(&anonymous, &live).await, seen(&anonymous, &ended).await);
    assert_eq!(seen(&anonymous, &ended).await.0, Ok(v1::RenewedLease::default()), "a holder learns of its loss");
    assert_eq!(seen(&reader, &live).await, seen(&reader, &ended).await);
}

#[tokio::test]
async fn an_unlock_in_a_foreign_namespace_does_not_confirm_a_guessed_owner() {
    let dapr = DaprOptions { stores: vec![DaprStore::open_to_all("store")], ..DaprOptions::default() };
    let server = Server::start_with(FrontendOptions { dapr, ..FrontendOptions::default() }).await;
    let stranger = Client::granted(&server, "stranger", Role::Use, "billing").await;
    server.hold("lock||app||job").await;
    server.change_access(REQUIRE).await;
    let denial = async |owner: &str| {
        let unlock =
            dapr::UnlockRequest { store_name: "store".into(), resource_id: "job".into(), lock_owner: owner.into() };
        stranger.try_grpc::<_, ()>("Dapr/UnlockAlpha1", unlock).await.unwrap_err().message().to_owned()
    };
    assert_eq!(denial("tester").await, denial("somebody else").await);
}

#[tokio::test]
async fn the_status_without_a_token_has_no_addresses_but_those_that_the_client_sent() {
    let server = Server::start().await;
    let (anonymous, reader) = (Client::anonymous(&server), Client::granted(&server, "reader", Role::Read, "a").await);
    let status = async |client: &Client<'_>| {
        let request = v1::StatusRequest { wait_ms: 0, known_addresses: vec!["learnt:7400".into()] };
        client.grpc::<_, v1::StatusResponse>("ClusterService/Status", request).await.unwrap()
    };
    let full = status(&anonymous).await;
    assert_eq!(full.nodes[0].address, server.client.to_string(), "tokens are optional so far");
    server.change_access(REQUIRE).await;

    let public = status(&anonymous).await;
    assert_eq!(public.nodes, [v1::NodeStatus { address: "learnt:7400".into(), ..Default::default() }]);
    assert_eq!((public.cluster_id, public.leader, public.version), (full.cluster_id, Some(1), String::new()));
    assert!(public.advice.contains("token"), "{}", public.advice);
    assert_eq!(status(&reader).await.nodes[0].peer_address, server.peer.to_string());
}
