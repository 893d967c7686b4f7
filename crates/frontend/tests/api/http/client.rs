//! An HTTP test client that validates responses against the OpenAPI spec.

use std::net::SocketAddr;
use std::sync::LazyLock;

use serde_json::{Value, json};

use super::schema::find_violation;
use crate::server::{Server, round_trip};

pub(crate) static OPENAPI_SPEC: LazyLock<Value> =
    LazyLock::new(|| serde_json::from_str(include_str!("../../../src/http/v1/openapi.json")).unwrap());

#[derive(Debug)]
pub(crate) struct JsonResponse {
    pub(crate) status: u16,
    pub(crate) head: String,
    pub(crate) json: Value,
}

impl JsonResponse {
    pub(crate) fn reason(&self) -> &str {
        self.json["reason"].as_str().unwrap_or_else(|| panic!("no reason: {self:?}"))
    }

    pub(crate) fn message(&self) -> &str {
        self.json["message"].as_str().unwrap_or_else(|| panic!("no message: {self:?}"))
    }
}

/// Builds a raw request with `Connection: close`.
pub(crate) fn raw_request(line: &str, headers: &str, body: &[u8]) -> Vec<u8> {
    let length = body.len();
    let head =
        format!("{line} HTTP/1.1\r\nhost: test\r\nconnection: close\r\ncontent-length: {length}\r\n{headers}\r\n");
    [head.as_bytes(), body].concat()
}

/// Sends a raw request and parses the JSON response.
pub(crate) async fn fetch_json(address: SocketAddr, request: &[u8]) -> JsonResponse {
    let response = round_trip(address, request).await;
    let json = serde_json::from_str(&response.body).unwrap_or_else(|_| panic!("no JSON: {response:?}"));
    JsonResponse { status: response.status, head: response.head, json }
}

/// Calls an endpoint with `token`, or anonymously if it is empty, and validates the response against the spec.
pub(crate) async fn call_with_token(server: &Server, token: &str, name: &str, body: &Value) -> JsonResponse {
    let header = if token.is_empty() { String::new() } else { format!("authorization: Bearer {token}\r\n") };
    let sent = raw_request(&format!("POST /v1/{name}"), &header, body.to_string().as_bytes());
    let response = fetch_json(server.http_addr, &sent).await;
    let post = &OPENAPI_SPEC["paths"][format!("/v1/{name}")]["post"];
    let status_key = if response.status == 200 { "200" } else { "default" };
    let schema = &resolve_ref(&post["responses"][status_key])["content"]["application/json"]["schema"];
    assert_eq!(find_violation(&OPENAPI_SPEC, schema, &response.json, name), None, "{response:?}");
    response
}

pub(crate) fn resolve_ref(value: &'static Value) -> &'static Value {
    match value["$ref"].as_str() {
        Some(pointer) => OPENAPI_SPEC.pointer(pointer.trim_start_matches('#')).unwrap(),
        None => value,
    }
}

pub(crate) async fn call(server: &Server, name: &str, body: Value) -> JsonResponse {
    call_with_token(server, "", name, &body).await
}

/// Calls an endpoint, asserts success and returns the body.
pub(crate) async fn call_ok(server: &Server, name: &str, body: Value) -> Value {
    let response = call(server, name, body).await;
    assert_eq!(response.status, 200, "{response:?}");
    response.json
}

/// Returns a distinct hold id for each number.
pub(crate) fn hold_id(number: u64) -> String {
    format!("9f86d081884c7d65{number:016x}")
}

/// Builds a hold request with a TTL of one minute.
pub(crate) fn hold_body(number: u64, lock: &str) -> Value {
    json!({"id": hold_id(number), "lock": lock, "ttl_ms": 60_000})
}
