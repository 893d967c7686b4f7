//! The contents of `/metrics`, and their coverage in the documentation.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use leasehold_frontend::{FrontendOptions, RedisOptions, SetWithoutTtl};
use leasehold_proto::v1;

use crate::server::{
    HttpResponse, Server, ServerConfig, acquire_request, expect_granted, http_get, open_session_request, send_raw,
    spawn_waiter, wait_until_ready, with_timeout,
};

/// Returns the value of the sample with this name and these labels.
pub(crate) fn sample_value(text: &str, series: &str) -> Option<f64> {
    let line = text.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
    line.map(|value| value.parse().unwrap())
}

#[tokio::test]
async fn metrics_count_calls_by_api_and_result() {
    let server = Server::start().await;
    // All tests in the process share the recorder, so check only that the series exist.
    server.hold_lock("counted").await;
    let rejected = server.lock_client().acquire(acquire_request("counted", None)).await.unwrap();
    assert!(rejected.into_inner().result.is_some());
    server.lock_client().get(v1::GetRequest::default()).await.unwrap_err();
    let HttpResponse { head, body: text, .. } = http_get(server.http_addr, "/metrics").await;
    assert!(head.contains("content-type: text/plain; version=0.0.4"), "{head}");
    for line in [
        r#"leasehold_calls_total{call="acquire",result="ok",api="grpc"}"#,
        r#"leasehold_calls_total{call="acquire",result="held",api="grpc"}"#,
        r#"leasehold_calls_total{call="get",result="INVALID_FIELD",api="grpc"}"#,
        r#"leasehold_call_seconds_bucket{call="acquire",api="grpc",le="0.001"}"#,
    ] {
        assert!(text.contains(line), "no {line} in {text}");
    }
}

#[tokio::test]
async fn metrics_report_checkpoint_deferral() {
    let mut config = ServerConfig::default();
    config.tuning.deferral.random_ids_per_second_min = 0;
    let server = config.start().await;
    let sample = async |series| sample_value(&http_get(server.http_addr, "/metrics").await.body, series).unwrap();
    with_timeout(async { while sample("leasehold_checkpoints_deferred_total").await < 1.0 {} }).await;
    assert!(sample("leasehold_checkpoint_deferring").await > 0.0);
}

#[tokio::test]
async fn metrics_report_cluster_and_lock_state() {
    let server = Server::start().await;
    server.open_session(1).await;
    let (grant, _) = server.hold_lock("a").await;
    let waiting = spawn_waiter(&server, acquire_request("a", Some(30_000))).await;
    wait_until_ready(&server).await;
    let text = http_get(server.http_addr, "/metrics").await.body;
    for (series, expected) in [
        ("leasehold_ready", 1.0),
        ("leasehold_is_leader", 1.0),
        ("leasehold_has_leader", 1.0),
        ("leasehold_voters", 1.0),
        ("leasehold_failures_tolerated", 0.0),
        ("leasehold_locks", 1.0),
        ("leasehold_grants", 1.0),
        ("leasehold_leases", 2.0),
        ("leasehold_sessions", 1.0),
        ("leasehold_waiters", 1.0),
        ("leasehold_states_differ_total", 0.0),
        ("leasehold_checkpoint_deferring", 0.0),
        ("leasehold_checkpoints_deferred_total", 0.0),
        (r#"leasehold_leases_ended_total{reason="released"}"#, 0.0),
        ("leasehold_lock_wait_seconds_count", 0.0),
    ] {
        assert_eq!(sample_value(&text, series), Some(expected), "{series} in {text}");
    }
    for series in [
        "leasehold_term",
        "leasehold_applied_index",
        "leasehold_log_sync_seconds_count",
        "leasehold_commit_seconds_count",
        "leasehold_commit_seconds_sum",
        "leasehold_log_bytes",
        "leasehold_disk_bytes",
        "leasehold_disk_free_bytes",
        "leasehold_memory_bytes",
        r#"leasehold_connections{api="grpc"}"#,
        r#"leasehold_connections{api="http"}"#,
    ] {
        assert!(sample_value(&text, series).is_some_and(|value| value > 0.0), "{series} in {text}");
    }
    // Log time advances while a waiter is queued.
    let wait_for_nonzero_gauge = async {
        while sample_value(&http_get(server.http_addr, "/metrics").await.body, "leasehold_longest_wait_seconds")
            .unwrap()
            <= 0.0
        {}
    };
    with_timeout(wait_for_nonzero_gauge).await;
    let info = format!(r#"leasehold_build_info{{version="{}",level="#, env!("CARGO_PKG_VERSION"));
    assert!(text.contains(&info), "{text}");

    server.release("a", grant.token).await;
    expect_granted(with_timeout(waiting).await.unwrap().unwrap());
    let text = http_get(server.http_addr, "/metrics").await.body;
    assert_eq!(sample_value(&text, r#"leasehold_leases_ended_total{reason="released"}"#), Some(1.0), "{text}");
    assert_eq!(sample_value(&text, r#"leasehold_lock_wait_seconds_bucket{le="+Inf"}"#), Some(1.0), "{text}");
    assert_eq!(sample_value(&text, "leasehold_longest_wait_seconds"), Some(0.0), "{text}");
}

/// A restart replays the log, which must not count its entries again.
#[tokio::test]
async fn replayed_entries_are_not_counted() {
    let server = Server::start().await;
    for _ in 0..5 {
        let (grant, _) = server.hold_lock("a").await;
        server.release("a", grant.token).await;
    }
    let dir = server.crash_image();
    drop(server);
    let again = crate::server::ServerConfig { temp_dir: Arc::clone(&dir), ..Default::default() }.start().await;
    let text = http_get(again.http_addr, "/metrics").await.body;
    assert_eq!(sample_value(&text, r#"leasehold_leases_ended_total{reason="released"}"#), Some(0.0), "{text}");
}

async fn redis_command(address: SocketAddr, command: &str) -> String {
    send_raw(address, format!("{command}\r\nQUIT\r\n").as_bytes()).await
}

/// Returns the metric names and types listed in docs/reference/metrics.md.
pub(crate) fn documented_metrics() -> BTreeSet<(String, String)> {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/metrics.md");
    let page = std::fs::read_to_string(path).unwrap();
    let section = page.split("\n## ").next().unwrap();
    let row = |line: &str| {
        let (name, rest) = line.strip_prefix("| `")?.split_once("` | ")?;
        Some((name.to_owned(), rest.split_once(" |")?.0.to_owned()))
    };
    section.lines().filter_map(row).collect()
}

#[tokio::test]
async fn documented_metrics_match_exported_metrics() {
    let redis_options = RedisOptions { set_without_ttl: SetWithoutTtl::Allow, ..RedisOptions::default() };
    let server = Server::start_with(FrontendOptions { redis: redis_options, ..FrontendOptions::default() }).await;
    // Some metrics are exported only after their first increment.
    server.lock_client().open_session(open_session_request(1)).await.unwrap();
    assert!(redis_command(server.redis_addr, "SET a me NX").await.starts_with("+OK"));
    assert!(redis_command(server.redis_addr, "DEL a").await.starts_with("-"));
    let text = http_get(server.http_addr, "/metrics").await.body;
    let exported = text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '));
    let exported: Vec<(String, String)> = exported.map(|(name, kind)| (name.to_owned(), kind.to_owned())).collect();
    let names: BTreeSet<_> = exported.iter().cloned().collect();
    assert_eq!(names.len(), exported.len(), "each has one type: {exported:?}");
    assert_eq!(names, documented_metrics(), "left: exported, right: docs/reference/metrics.md");
}
