//! Dapr's conformance requirements for lock components, and the sidecar behavior that its SDKs rely on.

use leasehold_frontend::FrontendOptions;
use leasehold_proto::dapr;
use leasehold_proto::dapr::dapr_client::DaprClient;
use leasehold_proto::dapr::unlock_response::Status;

use super::app::{DaprApp, default_options, grpc_and_http_apps, post_request, wait_until_healthy};
use crate::server::{Server, acquire_request, http_get, round_trip, with_timeout};

const SUCCESS: i32 = Status::Success as i32;
const LOCK_DOES_NOT_EXIST: i32 = Status::LockDoesNotExist as i32;
const LOCK_BELONGS_TO_OTHERS: i32 = Status::LockBelongsToOthers as i32;

/// Retries until the lock is acquired.
async fn lock_when_free(app: &DaprApp, resource: &str, owner: &str) {
    with_timeout(async { while !app.try_lock(resource, owner, 60).await {} }).await;
}

/// Takes more than 5 s, because it waits for a lease to expire over both gRPC and HTTP.
#[tokio::test]
async fn conformance_cases_pass_over_grpc_and_http() {
    let server = Server::start_with(default_options()).await;
    for (number, app) in grpc_and_http_apps(&server).into_iter().enumerate() {
        let (k1, k2) = (format!("k1-{number}"), format!("k2-{number}"));
        assert!(app.try_lock(&k1, "owner-1", 15).await);
        assert!(app.try_lock(&k2, "owner-2", 3).await, "another name is another lock");
        assert!(!app.try_lock(&k1, "owner-1", 15).await, "not even for its owner");
        assert!(!app.try_lock(&k1, "owner-2", 15).await);
        assert_eq!(app.unlock("unknown", "owner-1").await, LOCK_DOES_NOT_EXIST);
        assert_eq!(app.unlock(&k1, "owner-2").await, LOCK_BELONGS_TO_OTHERS);
        assert_eq!(app.unlock(&k1, "owner-1").await, SUCCESS);
        assert_eq!(app.unlock(&k1, "owner-1").await, LOCK_DOES_NOT_EXIST);
        assert!(app.try_lock(&k1, "owner-2", 15).await, "a released lock is free");
        lock_when_free(&app, &k2, "owner-1").await;
        assert_eq!(app.unlock(&k2, "owner-2").await, LOCK_BELONGS_TO_OTHERS, "it expired and has a new owner");
    }
}

#[tokio::test]
async fn both_transports_and_native_api_share_locks() {
    let server = Server::start_with(default_options()).await;
    let [grpc, http] = grpc_and_http_apps(&server);
    assert!(grpc.try_lock("r", "a", 60).await);
    let lock = server.get_lock("lock||default||r").await;
    let holder = &lock.holders[0];
    assert_eq!(holder.owner, "a");
    assert!(holder.left_ms <= 60_000 && holder.left_ms > 50_000, "{holder:?}");
    let metadata = &holder.metadata;
    assert!(metadata.starts_with("dapr-grpc store=lockstore app=default 127.0.0.1:"), "{metadata}");
    assert!(!http.try_lock("r", "b", 60).await);
    assert_eq!(http.unlock("r", "a").await, SUCCESS);
    assert!(http.try_lock("r", "b", 60).await);
    let metadata = server.get_lock("lock||default||r").await.holders[0].metadata.clone();
    assert!(metadata.starts_with("dapr-http store=lockstore app=default 127.0.0.1:"), "{metadata}");

    let taken = server.acquire_now(acquire_request("lock||default||n", None)).await;
    assert!(!grpc.try_lock("n", "a", 60).await, "held through the native API");
    assert_eq!(grpc.unlock("n", "tester").await, SUCCESS, "the owner name is sufficient");
    assert!(server.get_lock("lock||default||n").await.holders.is_empty(), "token {} was released", taken.token);
}

#[tokio::test]
async fn body_accepts_all_protobuf_json_forms() {
    let server = Server::start_with(default_options()).await;
    let bodies = [
        r#"{"resourceId":"a","lockOwner":"o","expiryInSeconds":60}"#,
        r#"{"resource_id":"b","lock_owner":"o","expiry_in_seconds":"60"}"#,
        r#"{"resourceId":"c","lockOwner":"o","expiryInSeconds":6e1,"more":{"x":[1]},"storeName":null}"#,
    ];
    for body in bodies {
        let response = round_trip(server.http_addr, &post_request("/v1.0-alpha1/lock/lockstore", &[], body)).await;
        assert_eq!((response.status, response.body.as_str()), (200, r#"{"success":true}"#), "{body}");
    }
    let unlock = post_request("/v1.0-alpha1/unlock/lock%73tore", &[], r#"{"resourceId":"a","lockOwner":"o"}"#);
    assert_eq!(round_trip(server.http_addr, &unlock).await.body, r#"{"status":0}"#);
}

/// An SDK sends repeated slashes if its configured address ends in a slash.
#[tokio::test]
async fn repeated_slashes_in_path_are_collapsed() {
    let server = Server::start_with(default_options()).await;
    wait_until_healthy(server.http_addr).await;
    for path in ["//v1.0/healthz", "//v1.0/healthz/outbound", "/v1.0///healthz//outbound?x=//"] {
        assert_eq!(http_get(server.http_addr, path).await.status, 204, "{path}");
    }
    let (plain, doubled) =
        (http_get(server.http_addr, "/v1.0/metadata").await, http_get(server.http_addr, "//v1.0/metadata").await);
    assert_eq!((doubled.status, doubled.body), (200, plain.body));
    let body = r#"{"resourceId":"a","lockOwner":"o","expiryInSeconds":60}"#;
    for (path, expected) in [
        ("//v1.0-alpha1/lock/lockstore", r#"{"success":true}"#),
        ("/v1.0-alpha1//lock//lockstore", r#"{"success":false}"#),
        ("//v1.0-alpha1/unlock/lockstore", r#"{"status":0}"#),
    ] {
        let response = round_trip(server.http_addr, &post_request(path, &[], body)).await;
        assert_eq!((response.status, response.body.as_str()), (200, expected), "{path}");
    }
    for path in ["//", "//v1.0/nothing", "/v1.0/nothing"] {
        assert_eq!(http_get(server.http_addr, path).await.status, 404, "{path}");
    }
}

#[tokio::test]
async fn health_and_metadata_endpoints_match_sidecar() {
    let server = Server::start_with(default_options()).await;
    wait_until_healthy(server.http_addr).await;
    let metadata = http_get(server.http_addr, "/v1.0/metadata").await;
    let expected = format!(
        r#"{{"id":"default","runtimeVersion":"{}","components":[{{"name":"lockstore","type":"lock.leasehold","version":"v1","capabilities":[]}}],"extended":{{"leaseholdNodeId":"1"}}}}"#,
        env!("CARGO_PKG_VERSION")
    );
    assert_eq!((metadata.status, metadata.body), (200, expected));
    let response =
        DaprClient::new(server.channel()).get_metadata(dapr::GetMetadataRequest {}).await.unwrap().into_inner();
    assert_eq!((response.id.as_str(), response.runtime_version.as_str()), ("default", env!("CARGO_PKG_VERSION")));
    assert_eq!(response.registered_components[0].name, "lockstore");
    assert_eq!(response.extended_metadata["leaseholdNodeId"], "1");
}

#[tokio::test]
async fn unready_node_returns_sidecar_health_errors() {
    let server = Server::start_without_quorum(FrontendOptions::default()).await;
    for (path, code) in
        [("/v1.0/healthz", "ERR_HEALTH_NOT_READY"), ("/v1.0/healthz/outbound", "ERR_OUTBOUND_HEALTH_NOT_READY")]
    {
        let response = http_get(server.http_addr, path).await;
        let error: serde_json::Value = serde_json::from_str(&response.body).unwrap();
        assert_eq!((response.status, error["errorCode"].as_str()), (500, Some(code)));
        assert!(error["message"].as_str().unwrap().contains("not ready"), "{error}");
    }
}
