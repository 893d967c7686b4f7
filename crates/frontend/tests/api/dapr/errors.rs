//! Every row of Dapr's error table, over both transports.

use std::time::Duration;

use leasehold_frontend::{AppIdSource, DaprOptions, DaprStore, FrontendOptions};
use tonic::Code;

use super::app::{DaprApp, STORE_NAME, default_options, grpc_and_http_apps, options_with_dapr, post_request};
use crate::server::{Server, round_trip};

/// The arguments of a call, and the substrings that its error message must contain.
struct ErrorCase {
    store: &'static str,
    resource: String,
    owner: String,
    expiry_seconds: i32,
    message_parts: &'static [&'static str],
}

fn error_case(change: impl FnOnce(&mut ErrorCase)) -> ErrorCase {
    let mut case = ErrorCase {
        store: STORE_NAME,
        resource: "r".into(),
        owner: "o".into(),
        expiry_seconds: 60,
        message_parts: &[],
    };
    change(&mut case);
    case
}

async fn assert_try_lock_fails(app: &DaprApp, case: &ErrorCase, grpc: Code, http: u16, code: &str) {
    let error = app.try_lock_in_store(case.store, &case.resource, &case.owner, case.expiry_seconds).await.unwrap_err();
    assert_message_contains(&error.assert_code(grpc, http, code), case);
}

async fn assert_unlock_fails(app: &DaprApp, case: &ErrorCase, grpc: Code, http: u16, code: &str) {
    let error = app.unlock_in_store(case.store, &case.resource, &case.owner).await.unwrap_err();
    assert_message_contains(&error.assert_code(grpc, http, code), case);
}

fn assert_message_contains(message: &str, case: &ErrorCase) {
    for part in case.message_parts {
        assert!(message.contains(part), "{part:?} is missing from {message:?}");
    }
}

#[tokio::test]
async fn invalid_arguments_and_unknown_store_are_client_errors() {
    let server = Server::start_with(default_options()).await;
    for app in grpc_and_http_apps(&server) {
        let malformed = (Code::InvalidArgument, 400, "ERR_MALFORMED_REQUEST");
        for seconds in [0, -1, i32::MIN] {
            // The expiry is validated before any other field.
            let expiry = error_case(|case| {
                (case.expiry_seconds, case.store, case.resource) = (seconds, "nowhere", String::new());
                case.message_parts = &["expiry_in_seconds"];
            });
            let (grpc, http, code) = malformed;
            assert_try_lock_fails(&app, &expiry, grpc, http, code).await;
        }
        let (grpc, http, code) = malformed;
        let resource = error_case(|case| {
            (case.resource, case.owner, case.store) = (String::new(), String::new(), "nowhere");
            case.message_parts = &["resource_id", "nowhere"];
        });
        assert_try_lock_fails(&app, &resource, grpc, http, code).await;
        assert_unlock_fails(&app, &resource, grpc, http, code).await;
        let owner = error_case(|case| {
            (case.owner, case.store) = (String::new(), "nowhere");
            case.message_parts = &["lock_owner", "nowhere"];
        });
        assert_try_lock_fails(&app, &owner, grpc, http, code).await;
        assert_unlock_fails(&app, &owner, grpc, http, code).await;
        let store = error_case(|case| {
            (case.store, case.resource, case.message_parts) = ("nowhere", "a||b".into(), &["nowhere"])
        });
        assert_try_lock_fails(&app, &store, Code::InvalidArgument, 400, "ERR_LOCK_STORE_NOT_FOUND").await;
        assert_unlock_fails(&app, &store, Code::InvalidArgument, 400, "ERR_LOCK_STORE_NOT_FOUND").await;
    }
}

#[tokio::test]
async fn node_without_store_returns_not_configured() {
    let server = Server::start().await;
    for app in grpc_and_http_apps(&server) {
        let empty = error_case(|case| (case.resource, case.owner) = (String::new(), String::new()));
        assert_try_lock_fails(&app, &empty, Code::FailedPrecondition, 500, "ERR_LOCK_STORE_NOT_CONFIGURED").await;
        assert_unlock_fails(&app, &empty, Code::FailedPrecondition, 500, "ERR_LOCK_STORE_NOT_CONFIGURED").await;
        let expiry = error_case(|case| case.expiry_seconds = 0);
        assert_try_lock_fails(&app, &expiry, Code::InvalidArgument, 400, "ERR_MALFORMED_REQUEST").await;
    }
}

#[tokio::test]
async fn invalid_body_returns_malformed_request() {
    let server = Server::start_with(default_options()).await;
    let long = format!(r#"{{"resourceId":"{}"}}"#, "x".repeat(70_000));
    let wrong_type = r#"{"resourceId":"r","lockOwner":"o","expiryInSeconds":"soon"}"#;
    for (body, expected) in [("{", "EOF"), ("[]", "object"), (wrong_type, "32-bit"), (&long, "65536-byte")] {
        for call in ["lock", "unlock"] {
            if call == "unlock" && body == wrong_type {
                continue;
            }
            let response =
                round_trip(server.http_addr, &post_request(&format!("/v1.0-alpha1/{call}/lockstore"), &[], body)).await;
            let error = super::app::CallError::Http(response.status, response.body);
            let message = error.assert_code(Code::InvalidArgument, 400, "ERR_MALFORMED_REQUEST");
            assert!(message.contains(expected), "{message}");
        }
    }
    // An empty body is parsed as the default message.
    let response = round_trip(server.http_addr, &post_request("/v1.0-alpha1/lock/lockstore", &[], "")).await;
    let error = super::app::CallError::Http(response.status, response.body);
    assert!(error.assert_code(Code::InvalidArgument, 400, "ERR_MALFORMED_REQUEST").contains("expiry_in_seconds"));
}

#[tokio::test]
async fn limit_violation_reports_field_and_limit() {
    let server = Server::start_with(default_options()).await;
    let name = ["resource_id", "512"].as_slice();
    let cases = [
        error_case(|case| (case.resource, case.message_parts) = ("a||b".into(), &["resource_id", "||"])),
        error_case(|case| (case.resource, case.message_parts) = ("x".repeat(600), name)),
        error_case(|case| (case.resource, case.message_parts) = ("a\nb".into(), &["resource_id", "control"])),
        error_case(|case| (case.owner, case.message_parts) = ("x".repeat(300), &["lock_owner", "256"])),
    ];
    for app in grpc_and_http_apps(&server) {
        for bad in &cases {
            assert_try_lock_fails(&app, bad, Code::Internal, 500, "ERR_TRY_LOCK").await;
            assert_unlock_fails(&app, bad, Code::Internal, 500, "ERR_UNLOCK").await;
        }
        for seconds in [86_401, i32::MAX] {
            let expiry = error_case(|case| {
                (case.expiry_seconds, case.message_parts) = (seconds, &["expiry_in_seconds", "86400000"])
            });
            assert_try_lock_fails(&app, &expiry, Code::Internal, 500, "ERR_TRY_LOCK").await;
        }
    }
}

#[tokio::test]
async fn missing_or_invalid_app_id_returns_internal_error() {
    let store = DaprStore { app_id: None, ..DaprStore::with_dev_defaults(STORE_NAME) };
    let server =
        Server::start_with(options_with_dapr(DaprOptions { stores: vec![store], ..DaprOptions::default() })).await;
    for app in grpc_and_http_apps(&server) {
        let without_app_id = error_case(|case| case.message_parts = &["app-id", "header"]);
        assert_try_lock_fails(&app, &without_app_id, Code::Internal, 500, "ERR_TRY_LOCK").await;
        assert_unlock_fails(&app, &without_app_id, Code::Internal, 500, "ERR_UNLOCK").await;
        for app_id in ["a|b".to_owned(), "x".repeat(200)] {
            let invalid_app_id = error_case(|case| case.message_parts = &["app-id from the header"]);
            assert_try_lock_fails(
                &app.with_header("dapr-app-id", &app_id),
                &invalid_app_id,
                Code::Internal,
                500,
                "ERR_TRY_LOCK",
            )
            .await;
        }
        assert_eq!(app.with_header("dapr-app-id", "orders").unlock("r", "o").await, 1);
    }
    assert_eq!(AppIdSource::default(), AppIdSource::Header);
}

#[tokio::test]
async fn node_without_quorum_returns_internal_error() {
    let options = FrontendOptions { default_timeout: Duration::from_millis(300), ..default_options() };
    let server = Server::start_without_quorum(options).await;
    for app in grpc_and_http_apps(&server) {
        let bad = error_case(|case| case.message_parts = &["no leader", "unreachable: node 2 at 127.0.0.1:1"]);
        assert_try_lock_fails(&app, &bad, Code::Internal, 500, "ERR_TRY_LOCK").await;
        assert_unlock_fails(&app, &bad, Code::Internal, 500, "ERR_UNLOCK").await;
    }
}
