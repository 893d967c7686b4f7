//! A node must respond to arbitrary request bodies and keep running.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::time::timeout;

use super::client::{call_ok, raw_request};
use crate::server::{Server, connect};

const SEED_BODIES: [&str; 8] = [
    r#"{"id":"9f86d081884c7d650000000000000001","lock":"a","ttl_ms":300,"wait_ms":1,"send":2}"#,
    r#"{"id":"9f86d081-884c-7d65-0000-000000000002","locks":["a",{"name":"b","mode":"shared"}],"ttl_ms":"300"}"#,
    r#"{"id":"9f86d081884c7d650000000000000003","locks":[{"name":"c","permits":1,"limit":5}],"token":"12","ttl_ms":300}"#,
    r#"{"id":"9f86d081884c7d650000000000000001"}"#,
    r#"{"namespace":"default","prefix":"a","longest_wait_first":true,"page_size":5,"page_token":"161"}"#,
    r#"{"name":"a","after":"12.0"}"#,
    r#"{"name":"a","token":12,"reason":"test","namespace":""}"#,
    r#"{"session":"00000000000000010000000000000001"}"#,
];
const ENDPOINTS: [&str; 14] = [
    "hold",
    "hold",
    "release",
    "locks",
    "lock",
    "history",
    "tracked",
    "top",
    "trends",
    "sessions",
    "events",
    "cluster",
    "force-release",
    "session/close",
];
const JSON_FRAGMENTS: [&str; 14] = [
    "null",
    "-1",
    "1e400",
    "18446744073709551616",
    "\"\"",
    "[]",
    "{}",
    "\"\\u0000\"",
    "\"\\ud800\"",
    "true",
    "\u{feff}",
    "0.5",
    "\"\u{10ffff}\"",
    ",",
];

/// Returns a valid body with up to three random mutations.
fn mutated_body(random: &mut StdRng) -> Vec<u8> {
    let mut body = SEED_BODIES.choose(random).unwrap().as_bytes().to_vec();
    for _ in 0..random.random_range(0..4) {
        let (one, other) = (random.random_range(0..=body.len()), random.random_range(0..=body.len()));
        let (from, to) = (one.min(other), one.max(other));
        match random.random_range(0..4) {
            0 => body.splice(from..from, JSON_FRAGMENTS.choose(random).unwrap().bytes()).for_each(drop),
            1 => body.drain(from..to.min(from + 8)).for_each(drop),
            2 => body.splice(from..from, body[from..to].to_vec()).for_each(drop),
            _ if from < body.len() => body[from] = random.random(),
            _ => {}
        }
    }
    body
}

#[tokio::test]
async fn mutated_bodies_never_cause_internal_error() {
    let server = Server::start().await;
    for seed in [1, rand::random()] {
        let mut random = StdRng::seed_from_u64(seed);
        for _ in 0..1_000 {
            let (call, body) = (*ENDPOINTS.choose(&mut random).unwrap(), mutated_body(&mut random));
            let mut stream = connect(server.http_addr).await;
            stream.write_all(&raw_request(&format!("POST /v1/{call}"), "", &body)).await.unwrap();
            let mut line = String::new();
            // Some bodies request a long wait, so give up after a short timeout.
            let Ok(read) = timeout(Duration::from_millis(200), BufReader::new(stream).read_line(&mut line)).await
            else {
                continue;
            };
            let status = line.split(' ').nth(1).unwrap_or_default();
            let shown = String::from_utf8_lossy(&body);
            assert!(read.is_ok() && !["", "500"].contains(&status), "seed {seed}: {call} {shown}: {line:?}");
        }
    }
    call_ok(&server, "cluster", json!({})).await;
}
