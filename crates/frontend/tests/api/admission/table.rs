//! Each client acquires a lock, a policy takes effect, and the client then sends one request of each class.

use std::time::Duration;

use futures_util::future::{Either, join_all, select};
use leasehold_consensus::clock::deadline_after;
use leasehold_consensus::{Readiness, RestoreOptions};
use leasehold_frontend::Policy;
use leasehold_proto::v1;
use leasehold_state_machine::{
    ChangeAccess, ChangeLimits, LEVEL_MAX, LEVEL_SERVING_MIN, Limit, LimitChange, Operation, Outcome,
};

use super::clients::{Class, Client, Request};
use super::{acquire_until_not_granted, all_clients, limit_rate, new_request, options};
use crate::server::{Server, ServerConfig, acquire_request, eventually, http_get, open_session_request, with_timeout};

/// Returns what the error must contain, or `None` if the request must succeed.
fn expected_error(policy: Policy, class: Class, client: Client) -> Option<&'static str> {
    use Class::{New, Release, Renewal, Repeated};
    match (policy, class) {
        // The holders of the lost cluster are unknown.
        (Policy::GracePeriod, New | Repeated | Renewal | Release) => Some("was restored"),
        (Policy::Limits, New) => Some("is not between 100 and 30000"),
        (Policy::Access, New) => Some("token"),
        // Unlike a repeated hold or a re-entry, a repeated `Acquire` is no renewal (M92).
        (Policy::Access, Repeated) => matches!(client, Client::GrpcAcquire | Client::Stream).then_some("token"),
        (Policy::Memory, New) => Some("memory-mib"),
        (Policy::Rate, New) => Some("rate limit"),
        (Policy::Limits | Policy::Memory | Policy::Rate, Repeated | Renewal | Release)
        | (Policy::Access, Renewal | Release) => None,
    }
}

async fn start_server(policy: Policy, level_max: u32) -> Server {
    let mut config = ServerConfig { options: options(), level_max, ..ServerConfig::default() };
    match policy {
        Policy::GracePeriod => {
            config.restore = Some(RestoreOptions { backup: None, grace_period: Some(Duration::from_secs(3_600)) });
            let server = config.launch().await;
            // Until then, the node has no leader.
            with_timeout(bring_into_effect(policy, &server)).await;
            return server;
        }
        Policy::Memory => config.options.memory_max = Some(1 << 20),
        Policy::Limits | Policy::Access | Policy::Rate => {}
    }
    config.start().await
}

async fn bring_into_effect(policy: Policy, server: &Server) {
    match policy {
        Policy::GracePeriod => while !http_get(server.http_addr, "/readyz").await.body.contains("was restored") {},
        Policy::Limits => {
            let changes = Limit::ALL.map(|limit| LimitChange { limit, value: Some(limit.range().min) }).to_vec();
            let outcome = server.administer(Operation::ChangeLimits(ChangeLimits { namespace: None, changes })).await;
            assert!(matches!(outcome, Outcome::LimitsChanged(_)), "{outcome:?}");
        }
        Policy::Access => server.change_access(ChangeAccess::RequireToken { enabled: true }).await,
        Policy::Memory => {
            let mut client = server.lock_client();
            for batch in 0..u32::MAX {
                let mut request = acquire_request("", None);
                request.locks = (0..64).flat_map(|n| acquire_request(&format!("{batch}/{n}"), None).locks).collect();
                if client.acquire(request).await.is_err() {
                    break;
                }
            }
        }
        Policy::Rate => limit_rate(server, 1).await,
    }
}

async fn check_cell(server: &Server, policy: Policy, class: Class, client: Client, request: Request) {
    let cell = format!("{policy:?}, {class:?}, {client:?}, level {}, {request:?}", server.node.state().level());
    let before = request.holder(server);
    let reply = if (policy, class) == (Policy::Rate, Class::New) {
        acquire_until_not_granted(server, client, request).await.1
    } else {
        client.send(server, class, request).await
    };
    // A released lock may have passed to its waiter.
    let after = request.holder(server).filter(|after| before.as_ref().is_none_or(|before| before.token == after.token));
    let is_right = match (expected_error(policy, class, client), &reply, before.as_ref().zip(after.as_ref())) {
        (Some(text), Err(error), _) => error.contains(text) && before.is_some() == after.is_some(),
        (None, Ok(_), None) => class == if after.is_some() { Class::New } else { Class::Release },
        (None, Ok(response), Some((before, after))) => {
            let is_renewed = after.renewal_count > before.renewal_count;
            let is_reported = match client {
                Client::RedisString | Client::RedisHash => response == "Integer(1)",
                _ => response.contains(&before.token.0.to_string()) || response.contains("alive: true"),
            };
            is_reported && (class == Class::Repeated || class == Class::Renewal && is_renewed)
        }
        _ => false,
    };
    assert!(is_right, "{cell}: {reply:?}, holder before: {before:?}, after: {after:?}");
}

/// Sends the next attempt of a queued request, which must reach the queue unless its client has lost access.
async fn check_queued_cell(server: &Server, policy: Policy, client: Client, queued: Request) {
    let is_rejected = matches!(policy, Policy::GracePeriod | Policy::Access);
    // As a try-lock, the attempt leaves the queue.
    let reply = client.send(server, Class::Repeated, Request { attempt: 2, wait_ms: None, ..queued }).await;
    assert_eq!(reply.is_err(), is_rejected, "{policy:?}, queued, {client:?}: {reply:?}");
    assert!(is_rejected || server.queue_length(&queued.name()) == 0, "{policy:?}, queued, {client:?}");
}

async fn check_policy(policy: Policy, level: u32) {
    let server = start_server(policy, level).await;
    let holders: Vec<_> = all_clients().map(|client| (client, new_request())).collect();
    for (client, request) in holders.iter().filter(|_| policy != Policy::GracePeriod) {
        client.send(&server, Class::New, *request).await.unwrap();
    }
    let natives = holders.iter().filter(|(client, _)| client.is_native());
    let waiters =
        natives.map(|&(client, held)| (client, Request { id_offset: 1 << 32, wait_ms: Some(30_000), ..held }));
    let waits = join_all(waiters.clone().map(|(client, request)| client.send(&server, Class::New, request)));
    let queued_cells = Box::pin(async {
        let all_queued = || waiters.clone().all(|(_, request)| server.queue_length(&request.name()) == 1);
        eventually("queued", || policy == Policy::GracePeriod || all_queued()).await;
        with_timeout(bring_into_effect(policy, &server)).await;
        for (client, request) in waiters.clone() {
            check_queued_cell(&server, policy, client, request).await;
        }
    });
    if let Either::Left((_, queued_cells)) = select(waits, queued_cells).await {
        queued_cells.await;
    }
    for &(client, held) in &holders {
        // A client also raises its attempt number after a rejection.
        for attempt in [1, 2] {
            let request = Request { attempt, ..new_request() };
            check_cell(&server, policy, Class::New, client, request).await;
        }
        for class in [Class::Repeated, Class::Renewal, Class::Release] {
            if client.can_send(class) {
                check_cell(&server, policy, class, client, held).await;
            }
        }
    }
    server.shut_down().await;
}

#[tokio::test]
async fn each_policy_treats_each_class_alike_on_every_api() {
    for level in LEVEL_SERVING_MIN..=LEVEL_MAX {
        for policy in Policy::ALL {
            Box::pin(check_policy(policy, level)).await;
        }
    }
}

/// The period is shortened past the frontend, as it is on a node other than the one that received the command.
#[tokio::test]
async fn every_api_serves_as_soon_as_the_grace_period_has_ended() {
    let releases = all_clients().filter(|client| client.is_native()).map(|client| (client, Class::Release));
    for (client, class) in all_clients().map(|client| (client, Class::New)).chain(releases) {
        let server = start_server(Policy::GracePeriod, LEVEL_MAX).await;
        let deadline = deadline_after(Duration::from_secs(30));
        server.node.shorten_grace_period(None, Duration::ZERO, deadline).await.unwrap();
        eventually("ready", || server.node.readiness() == Readiness::Ready).await;
        let reply = client.send(&server, class, new_request()).await;
        assert!(reply.is_ok(), "{client:?}, {class:?}: {reply:?}");
        server.shut_down().await;
    }
}

#[tokio::test]
async fn memory_limit_rejects_only_new_sessions() {
    let server = start_server(Policy::Memory, LEVEL_MAX).await;
    server.open_session(1).await;
    with_timeout(bring_into_effect(Policy::Memory, &server)).await;
    let rejected = server.lock_client().open_session(open_session_request(2)).await.unwrap_err();
    assert!(rejected.message().contains("memory-mib"), "{rejected:?}");
    server.open_session(1).await;
}

#[tokio::test]
async fn memory_limit_is_a_health_problem_but_does_not_block_a_restart() {
    let server = start_server(Policy::Memory, LEVEL_MAX).await;
    with_timeout(bring_into_effect(Policy::Memory, &server)).await;
    let problem = server.node.status().await.nodes.remove(0).problem.unwrap_or_default();
    assert!(problem.contains("node 1 is at its memory limit"), "{problem}");
    let metrics = http_get(server.http_addr, "/metrics").await.body;
    assert!(metrics.contains("leasehold_node_problem{problem=\"memory_limit\"} 1"), "{metrics}");
    assert_eq!(http_get(server.http_addr, "/readyz").await.status, 200);
    for (name, is_admitted) in [("stopping", true), ("other", false)] {
        let request = v1::AcquireRequest { namespace: "leasehold".into(), ..acquire_request(name, None) };
        assert_eq!(server.lock_client().acquire(request).await.is_ok(), is_admitted, "{name}");
    }
}
