//! Token authorization in each API.

use leasehold_frontend::{DaprOptions, DaprStore, FrontendOptions};
use leasehold_proto::v1;
use leasehold_proto::v1::acquire_response::Result as AcquireResult;
use leasehold_proto::v1::lock_service_client::LockServiceClient;
use leasehold_state_machine::{ChangeAccess, Role};
use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use crate::http::client::raw_request;
use crate::server::{
    HttpResponse, Server, acquire_request, code_and_reason, eventually, expect_granted, open_session_request,
    release_request, renew_request, request_id, round_trip, session_acquire_request, session_id, with_timeout,
};
use crate::three_nodes::{LinkState, ThreeNodeCluster};

/// An interceptor that adds a bearer token to each call.
#[derive(Clone)]
struct BearerInterceptor(AsciiMetadataValue);

impl Interceptor for BearerInterceptor {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        request.metadata_mut().insert("authorization", self.0.clone());
        Ok(request)
    }
}

type AuthenticatedClient = LockServiceClient<InterceptedService<Channel, BearerInterceptor>>;

fn client_with_token(server: &Server, token: &str) -> AuthenticatedClient {
    LockServiceClient::with_interceptor(server.channel(), BearerInterceptor(format!("Bearer {token}").parse().unwrap()))
}

fn billing_acquire_request(name: &str) -> v1::AcquireRequest {
    v1::AcquireRequest { namespace: "billing".into(), ..acquire_request(name, None) }
}

fn get_request(namespace: &str, name: &str) -> v1::GetRequest {
    v1::GetRequest { namespace: namespace.into(), name: name.into(), ..Default::default() }
}

fn expected_error(code: Code, reason: &str) -> (Code, String) {
    (code, reason.into())
}

#[tokio::test]
async fn token_grants_access_only_to_its_namespaces() {
    let server = Server::start().await;
    server.grant_access("billing", "lht_billing", Role::Use, &["billing*"]).await;
    server.grant_access("rival", "lht_rival", Role::Use, &["*"]).await;
    server.grant_access("boss", "lht_boss", Role::Admin, &["bill*"]).await;
    let denied = expected_error(Code::PermissionDenied, "ACCESS_DENIED");
    let (mut billing, mut rival) = (client_with_token(&server, "lht_billing"), client_with_token(&server, "lht_rival"));

    let held = expect_granted(billing.acquire(billing_acquire_request("a")).await.unwrap().into_inner());
    let elsewhere = billing.acquire(acquire_request("a", None)).await.unwrap_err();
    assert!(elsewhere.message().contains("billing") && elsewhere.message().contains("default"), "{elsewhere:?}");
    assert_eq!(code_and_reason(Err::<(), _>(elsewhere)), denied);
    assert_eq!(code_and_reason(billing.get(get_request("default", "a")).await), denied);

    let history = |namespace: &str| v1::HistoryRequest { namespace: namespace.into(), name: "a".into(), limit: 0 };
    assert_eq!(code_and_reason(billing.history(history("default")).await), denied);
    assert_eq!(billing.history(history("billing")).await.unwrap().into_inner().entries.len(), 1);

    // A fencing token is public and does not authorize access to the lock.
    let release_request =
        v1::ReleaseRequest { namespace: "billing".into(), ..release_request("a", held.grants[0].token) };
    assert_eq!(code_and_reason(rival.release(release_request.clone()).await), denied);
    let renew = renew_request(vec![v1::RenewLease { lease: held.lease.clone(), ..Default::default() }]);
    assert_eq!(code_and_reason(rival.renew(renew.clone()).await), denied);
    assert!(billing.renew(renew).await.unwrap().into_inner().leases[0].alive);
    assert!(client_with_token(&server, "lht_boss").release(release_request).await.unwrap().into_inner().released);

    let unknown = expected_error(Code::Unauthenticated, "TOKEN_UNKNOWN");
    assert_eq!(
        code_and_reason(client_with_token(&server, "lht_other").acquire(billing_acquire_request("b")).await),
        unknown
    );
    // A bearer token meant for an intermediate proxy is ignored.
    expect_granted(
        client_with_token(&server, "eyJhbGciOiJub25lIn0.e30.")
            .acquire(billing_acquire_request("b"))
            .await
            .unwrap()
            .into_inner(),
    );
}

#[tokio::test]
async fn contended_locks_are_listed_across_readable_namespaces() {
    let server = Server::start().await;
    server.grant_access("viewer", "lht_viewer", Role::Read, &["billing*"]).await;
    server.grant_access("worker", "lht_worker", Role::Use, &["*"]).await;
    server.change_access(ChangeAccess::RequireToken { enabled: true }).await;
    // The locks have the same name, so only the namespace distinguishes them.
    for namespace in ["billing-us", "stock", "billing-eu", "billing-ap"] {
        let mut worker = client_with_token(&server, "lht_worker");
        let request = |wait_ms| v1::AcquireRequest { namespace: namespace.into(), ..acquire_request("a", wait_ms) };
        expect_granted(worker.acquire(request(None)).await.unwrap().into_inner());
        let wait = request(Some(30_000));
        leasehold_consensus::runtime::spawn(async move { worker.acquire(wait).await });
        eventually("queued", || server.node.state().waiter_count(namespace, "a") == 1).await;
    }
    let all = v1::ListRequest { all_namespaces: true, longest_wait_first: true, page_size: 2, ..Default::default() };
    let mut viewer = client_with_token(&server, "lht_viewer");
    let first = viewer.list(all.clone()).await.unwrap().into_inner();
    let next = v1::ListRequest { page_token: first.next_page_token.clone(), ..all.clone() };
    let last = viewer.list(next).await.unwrap().into_inner();
    let listed: Vec<_> = first.locks.iter().chain(&last.locks).map(|lock| lock.namespace.as_str()).collect();
    assert_eq!((listed, &*last.next_page_token), (vec!["billing-us", "billing-eu", "billing-ap"], ""));

    assert_eq!(
        code_and_reason(server.lock_client().list(all).await),
        expected_error(Code::Unauthenticated, "TOKEN_NEEDED")
    );
}

#[tokio::test]
async fn all_locks_are_paged_by_name_across_readable_namespaces() {
    let server = Server::start().await;
    for namespace in ["stock", "billing-us", "audit", "billing"] {
        for name in ["job/2", "job/1", "other"] {
            let request = v1::AcquireRequest { namespace: namespace.into(), ..acquire_request(name, None) };
            expect_granted(server.lock_client().acquire(request).await.unwrap().into_inner());
        }
    }
    server.grant_access("viewer", "lht_viewer", Role::Read, &["billing*"]).await;
    server.change_access(ChangeAccess::RequireToken { enabled: true }).await;
    let mut viewer = client_with_token(&server, "lht_viewer");
    let mut request = v1::ListRequest { all_namespaces: true, prefix: "job/".into(), ..Default::default() };
    for page_size in 1..=5 {
        let mut listed = Vec::new();
        loop {
            let page = viewer.list(v1::ListRequest { page_size, ..request.clone() }).await.unwrap().into_inner();
            assert!(page.all_namespaces && page.locks.len() <= page_size as usize, "{page:?}");
            listed.extend(page.locks.iter().map(|lock| format!("{} {}", lock.namespace, lock.name)));
            request.page_token = page.next_page_token;
            if request.page_token.is_empty() {
                break;
            }
        }
        assert_eq!(listed, ["billing job/1", "billing job/2", "billing-us job/1", "billing-us job/2"], "{page_size}");
    }
    let anonymous = server.lock_client().list(request).await;
    assert_eq!(code_and_reason(anonymous), expected_error(Code::Unauthenticated, "TOKEN_NEEDED"));
}

#[tokio::test]
async fn anonymous_holder_can_renew_and_release_after_tokens_are_required() {
    let server = Server::start().await;
    server.grant_access("viewer", "lht_viewer", Role::Read, &["*"]).await;
    server.grant_access("worker", "lht_worker", Role::Use, &["*"]).await;
    let (grant, lease) = server.hold_lock("old").await;
    server.open_session(1).await;
    let mut worker = client_with_token(&server, "lht_worker");
    let held = expect_granted(worker.acquire(acquire_request("new", None)).await.unwrap().into_inner());
    server.change_access(ChangeAccess::RequireToken { enabled: true }).await;

    let needed = expected_error(Code::Unauthenticated, "TOKEN_NEEDED");
    let mut anonymous = server.lock_client();
    assert_eq!(code_and_reason(anonymous.acquire(acquire_request("free", None)).await), needed);
    assert_eq!(
        code_and_reason(anonymous.acquire(acquire_request("new", None)).await),
        needed,
        "must not reveal that the lock is held"
    );
    assert_eq!(
        code_and_reason(anonymous.acquire(session_acquire_request(1, "free", v1::Mode::Exclusive, None)).await),
        needed
    );
    assert_eq!(code_and_reason(anonymous.get(get_request("", "old")).await), needed);
    assert_eq!(code_and_reason(anonymous.list_sessions(v1::ListSessionsRequest::default()).await), needed);
    assert_eq!(code_and_reason(anonymous.watch(v1::WatchRequest::default()).await), needed);
    let renew = renew_request(vec![v1::RenewLease { lease, ..Default::default() }]);
    assert!(anonymous.renew(renew).await.unwrap().into_inner().leases[0].alive);
    assert!(anonymous.release(release_request("old", grant.token)).await.unwrap().into_inner().released);

    // Other principals can see a lock's owner, but not its lease id.
    let mut viewer = client_with_token(&server, "lht_viewer");
    let read_lock = async |mut locks: AuthenticatedClient| {
        locks.get(get_request("", "new")).await.unwrap().into_inner().lock.unwrap()
    };
    let (own, foreign) = (read_lock(worker.clone()).await, read_lock(viewer.clone()).await);
    assert_eq!((own.holders[0].lease.as_str(), foreign.holders[0].lease.as_str()), (held.lease.as_str(), ""));
    assert_eq!(own.holders[0].owner, foreign.holders[0].owner);
    let sessions = viewer.list_sessions(v1::ListSessionsRequest::default()).await.unwrap().into_inner().sessions;
    assert_eq!(sessions.iter().map(|session| session.session.as_str()).collect::<Vec<_>>(), [""]);
    let tried = client_with_token(&server, "lht_viewer").acquire(acquire_request("new", None)).await;
    assert_eq!(code_and_reason(tried), expected_error(Code::PermissionDenied, "ACCESS_DENIED"), "read-only role");
    server.grant_access("second", "lht_second", Role::Use, &["*"]).await;
    match client_with_token(&server, "lht_second")
        .acquire(acquire_request("new", None))
        .await
        .unwrap()
        .into_inner()
        .result
    {
        Some(AcquireResult::Busy(busy)) => assert_eq!((busy.holders.len(), busy.holders[0].lease.as_str()), (1, "")),
        other => panic!("expected held: {other:?}"),
    }
}

#[tokio::test]
async fn revocation_ends_waits_and_watches() {
    let server = Server::start().await;
    server.grant_access("gone", "lht_gone", Role::Use, &["*"]).await;
    let mut revoked = client_with_token(&server, "lht_gone");
    revoked.open_session(open_session_request(1)).await.unwrap();
    server.hold_lock("a").await;
    let mut watch = revoked.watch(v1::WatchRequest::default()).await.unwrap().into_inner();
    assert!(with_timeout(watch.message()).await.unwrap().unwrap().from.is_some());
    let wait = v1::AcquireRequest { request_id: request_id(1), ..acquire_request("a", Some(30_000)) };
    let waiting = tokio::spawn(async move { revoked.acquire(wait).await.map(tonic::Response::into_inner) });
    with_timeout(async {
        while server.queue_length("a") == 0 {
            tokio::task::yield_now().await
        }
    })
    .await;
    let queued = with_timeout(watch.message()).await.unwrap().unwrap();
    assert_eq!(queued.events[0].name, "a");

    server.change_access(ChangeAccess::Revoke { name: "gone".into() }).await;
    let unknown = expected_error(Code::Unauthenticated, "TOKEN_UNKNOWN");
    assert_eq!(code_and_reason(with_timeout(watch.message()).await), unknown);
    assert_eq!(code_and_reason(with_timeout(waiting).await.unwrap()), unknown, "the waiter is rejected immediately");
    assert_eq!(server.queue_length("a"), 0);
    let session = v1::GetSessionRequest { session: session_id(1), ..Default::default() };
    assert_eq!(code_and_reason(client_with_token(&server, "lht_gone").get_session(session).await), unknown);
}

#[tokio::test]
async fn lagging_node_denies_read_after_revocation() {
    let nodes = ThreeNodeCluster::start(FrontendOptions::default()).await;
    let (leader, follower) = (&nodes.leader.server, &nodes.follower.server);
    nodes.follower.link.send_replace(LinkState::Slow);
    // In nearly every round, the read reaches the follower before the revocation does.
    for round in 0..5 {
        let token = format!("lht_reader_{round}");
        leader.grant_access("reader", &token, Role::Read, &["billing"]).await;
        // This read ensures that the follower has applied the grant.
        follower.get_lock("a").await;
        let mut reader = client_with_token(follower, &token);
        reader.get(get_request("billing", "a")).await.unwrap();

        leader.change_access(ChangeAccess::Revoke { name: "reader".into() }).await;
        let read = reader.get(get_request("billing", "a")).await;
        assert_eq!(code_and_reason(read), expected_error(Code::Unauthenticated, "TOKEN_UNKNOWN"), "round {round}");
    }
}

#[tokio::test]
async fn stream_authorizes_each_operation_as_its_principal() {
    let server = Server::start().await;
    server.grant_access("billing", "lht_billing", Role::Use, &["billing"]).await;
    let operation = |id, request| v1::Operation {
        id,
        operation: Some(v1::operation::Operation::Acquire(request)),
        ..Default::default()
    };
    let operations = vec![operation(1, billing_acquire_request("a")), operation(2, acquire_request("a", None))];
    let (sender, requests) = tokio::sync::mpsc::channel(1);
    sender.send(v1::ConnectRequest { operations }).await.unwrap();
    let requests = tokio_stream::wrappers::ReceiverStream::new(requests);
    let mut responses = client_with_token(&server, "lht_billing").connect(requests).await.unwrap().into_inner();
    let mut received = std::collections::BTreeMap::new();
    while received.len() < 2 {
        let message = with_timeout(responses.message()).await.unwrap().unwrap();
        received.extend(message.answers.into_iter().map(|response| (response.id, response.answer.unwrap())));
    }
    assert!(matches!(&received[&1], v1::answer::Answer::Acquire(_)), "{received:?}");
    assert!(
        matches!(&received[&2], v1::answer::Answer::Error(error) if error.reason == "ACCESS_DENIED"),
        "{received:?}"
    );
}

/// Acquires a lock through Dapr's HTTP API.
async fn lock_over_http(server: &Server, resource: &str, header: &str) -> HttpResponse {
    let body = format!(r#"{{"resourceId":"{resource}","lockOwner":"me","expiryInSeconds":60}}"#);
    round_trip(server.http_addr, &raw_request("POST /v1.0-alpha1/lock/store", header, body.as_bytes())).await
}

#[tokio::test]
async fn dapr_accepts_token_in_dapr_header_or_as_bearer() {
    let dapr = DaprOptions { stores: vec![DaprStore::with_dev_defaults("store")], ..DaprOptions::default() };
    let server = Server::start_with(FrontendOptions { dapr, ..FrontendOptions::default() }).await;
    server.grant_access("app", "lht_app", Role::Use, &["default"]).await;
    server.grant_access("other", "lht_other", Role::Use, &["other"]).await;
    server.change_access(ChangeAccess::RequireToken { enabled: true }).await;
    for (header, status, expected) in [
        ("dapr-api-token: lht_app\r\n", 200, "true"),
        ("authorization: Bearer lht_app\r\n", 200, "false"),
        ("dapr-api-token: lht_other\r\n", 403, "namespace default, only to other"),
        ("dapr-api-token: lht_nobody\r\n", 401, "revoked"),
        ("", 401, "token"),
    ] {
        let response = lock_over_http(&server, "r", header).await;
        assert!(response.status == status && response.body.contains(expected), "{header}: {response:?}");
    }
}
