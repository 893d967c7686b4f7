//! Requests that deviate from the documented format.

use leasehold_frontend::FrontendOptions;
use leasehold_platform::net::{PlaintextMode, TlsPolicy};
use leasehold_platform::tls::{ClusterSecret, NodeTls};

use super::client::{fetch_json, raw_request};
use crate::server::{Server, round_trip};

#[tokio::test]
async fn nonstandard_request_forms_are_accepted() {
    let server = Server::start().await;
    let form = "content-type: application/x-www-form-urlencoded\r\n";
    for (line, headers, body) in [
        ("POST /v1/locks", form, r#"{"pageSize": "5"}"#),
        ("POST /v1/locks/", "content-type: text/plain\r\n", "\u{feff}{\"PAGE-SIZE\": 5.0}\r\n"),
        ("POST /v1/locks", "", ""),
    ] {
        let response = fetch_json(server.http_addr, &raw_request(line, headers, body.as_bytes())).await;
        assert_eq!(response.status, 200, "{line} {body}: {response:?}");
    }
}

#[tokio::test]
async fn malformed_request_gets_specific_error() {
    let server = Server::start().await;
    let long = format!(r#"{{"name": "{}"}}"#, "a".repeat(300_000));
    for (line, headers, body, status, reason, expected) in [
        ("GET /v1/locks", "", "", 405, "NOT_POST", "use POST"),
        ("PUT /v1/hold", "", "{}", 405, "NOT_POST", "curl -d"),
        ("POST /v1/lokcs", "", "{}", 404, "UNKNOWN_CALL", "/v1/locks"),
        ("POST /v1/locks?prefix=a", "", "{}", 400, "IN_URL", "as JSON in the body"),
        ("POST /v1/locks", "", "prefix=a", 400, "NOT_JSON", "line 1 column 1"),
        ("POST /v1/locks", "", "[]", 400, "NOT_JSON", "it is a list"),
        (
            "POST /v1/locks",
            "",
            r#"{"prefx": "a"}"#,
            400,
            "INVALID_FIELD",
            "prefx: not a known field: did you mean prefix?",
        ),
        (
            "POST /v1/locks",
            "",
            r#"{"page_size": "many"}"#,
            400,
            "INVALID_FIELD",
            r#"page_size: must be a non-negative whole number, not "many""#,
        ),
        ("POST /v1/lock", "", "{}", 400, "INVALID_FIELD", "name: must not be empty"),
        ("POST /v1/lock", "", long.as_str(), 413, "BODY_TOO_LONG", "262144 bytes"),
        ("POST /v1/lock", "content-encoding: gzip\r\n", "x", 415, "BODY_ENCODED", "compressed"),
        ("POST /v1/events", "", r#"{"after": 1.5}"#, 400, "INVALID_FIELD", "after: must be"),
        (
            "POST /v1/events",
            "",
            r#"{"name": "a", "prefix": "b"}"#,
            400,
            "INVALID_FIELD",
            "prefix: cannot be combined with",
        ),
        ("POST /v1/locks", "origin: https://evil.example\r\n", "{}", 403, "FOREIGN_PAGE", "http-origins"),
    ] {
        let response = fetch_json(server.http_addr, &raw_request(line, headers, body.as_bytes())).await;
        assert_eq!((response.status, response.reason()), (status, reason), "{line} {}", &body[..body.len().min(80)]);
        assert!(response.message().contains(expected), "{response:?}");
    }
}

/// A browser sends a preflight request before cross-origin JSON, and exposes the response only if it allows the page's
/// origin.
#[tokio::test]
async fn cors_allows_only_listed_origins() {
    let http_origins = vec!["https://locks.example.org".to_owned()];
    let server = Server::start_with(FrontendOptions { http_origins, ..FrontendOptions::default() }).await;
    let allowed = "access-control-allow-origin: https://locks.example.org";
    let preflight_headers = "origin: https://locks.example.org\r\naccess-control-request-method: POST\r\n";
    let head = round_trip(server.http_addr, &raw_request("OPTIONS /v1/locks", preflight_headers, b"")).await.head;
    assert!(head.starts_with("http/1.1 204") && head.contains(allowed) && head.contains("content-type"), "{head}");
    let post_headers = "origin: https://locks.example.org\r\ncontent-type: application/json\r\n";
    let response = fetch_json(server.http_addr, &raw_request("POST /v1/locks", post_headers, b"{}")).await;
    assert!(response.status == 200 && response.head.contains(allowed), "{response:?}");
    let foreign = preflight_headers.replace("locks", "evil");
    let head = round_trip(server.http_addr, &raw_request("OPTIONS /v1/locks", &foreign, b"")).await.head;
    assert!(head.starts_with("http/1.1 403") && !head.contains("allow-origin"), "{head}");
}

#[tokio::test]
async fn tls_only_port_rejects_plaintext() {
    let tls = NodeTls::from_secrets(&[ClusterSecret::generate().unwrap()], Vec::new()).unwrap();
    let security = Some(TlsPolicy::new(tls, PlaintextMode::Rejected));
    let server = Server::start_with(FrontendOptions { security, ..FrontendOptions::default() }).await;
    let rejected = fetch_json(server.http_addr, &raw_request("POST /v1/locks", "", b"{}")).await;
    assert_eq!((rejected.status, rejected.reason()), (403, "ONLY_TLS"));
}
