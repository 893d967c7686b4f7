//! An HTTP test client that validates responses against the OpenAPI spec.

use std::net::SocketAddr;
use std::sync::LazyLock;

use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::schema::find_violation;
use crate::server::{Server, with_timeout};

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

/// Sends raw bytes and reads until EOF.
async fn send_raw(address: SocketAddr, request: &[u8]) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(request).await.unwrap();
    let mut text = String::new();
    with_timeout(stream.read_to_string(&mut text)).await.unwrap();
    text
}

/// Sends a raw request and returns the status line and headers in lowercase.
pub(crate) async fn response_head(address: SocketAddr, request: &[u8]) -> String {
    send_raw(address, request).await.split("\r\n\r\n").next().unwrap().to_lowercase()
}

/// Sends a raw request and parses the JSON response.
pub(crate) async fn round_trip(address: SocketAddr, request: &[u8]) -> JsonResponse {
    let text = send_raw(address, request).await;
    let (head, body) = text.split_once("\r\n\r\n").unwrap_or_else(|| panic!("no response: {text:?}"));
    let status = head.split(' ').nth(1).unwrap().parse().unwrap();
    let json = serde_json::from_str(body).unwrap_or_else(|_| panic!("no JSON: {text:?}"));
    JsonResponse { status, head: head.to_lowercase(), json }
}

/// Calls an endpoint with `token`, or anonymously if it is empty, and validates the response against the spec.
pub(crate) async fn call_with_token(server: &Server, token: &str, name: &str, body: &Value) -> JsonResponse {
    let header = if token.is_empty() { String::new() } else { format!("authorization: Bearer {token}\r\n") };
    let sent = raw_request(&format!("POST /v1/{name}"), &header, body.to_string().as_bytes());
    let response = round_trip(server.http_addr, &sent).await;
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
    format!("{:016x}{number:016x}", 0xB0B_u64)
}

/// Builds a hold request with a TTL of one minute.
pub(crate) fn hold_body(number: u64, lock: &str) -> Value {
    json!({"id": hold_id(number), "lock": lock, "ttl_ms": 60_000})
}
