//! The metrics that contain names of namespaces, locks and principals.

use std::collections::BTreeSet;
use std::time::Duration;

use leasehold_consensus::Readiness;
use leasehold_consensus::clock::deadline_after;
use leasehold_frontend::FrontendOptions;
use leasehold_proto::v1;
use leasehold_state_machine::{ChangeSetting, Operation, Outcome, Principal, Setting, TrackedPattern};

use crate::metrics::sample_value;
use crate::server::{Server, acquire_request, eventually, expect_granted, http_get, release_request, spawn_waiter};

async fn scrape(server: &Server) -> String {
    eventually("ready", || server.node.readiness() == Readiness::Ready).await;
    http_get(server.http_addr, "/metrics").await.body
}

async fn track(server: &Server, pattern: &str, without_metrics: bool) {
    let (namespace, pattern) = ("default".to_owned(), pattern.to_owned());
    let pattern = TrackedPattern { namespace, pattern, held_max_ms: 1_500, without_metrics, ..Default::default() };
    let change = Operation::ChangeSetting(ChangeSetting::Set(Setting::Tracked(pattern)));
    let deadline = deadline_after(Duration::from_secs(30));
    let changed = server.node.submit_as(Some(Principal::ClusterSecret), change, deadline).await.unwrap();
    assert_eq!(changed.into_certain(), Ok(Outcome::Done));
}

#[tokio::test]
async fn only_tracked_locks_with_metrics_are_exported() {
    let (server, name) = (Server::start().await, r#"cron/"a\"#);
    track(&server, "cron/*", false).await;
    track(&server, "cron/hidden*", true).await;
    for name in [name, "cron/hidden", "hidden"] {
        server.hold_lock(name).await;
    }
    server.lock_client().acquire(acquire_request(name, None)).await.unwrap();
    let _waiter = spawn_waiter(&server, acquire_request(name, Some(30_000))).await;
    let text = scrape(&server).await;
    for (metric, expected) in [
        ("holders", Some(1.0)),
        ("waiters", Some(1.0)),
        ("grants_total", Some(1.0)),
        ("expired_total", Some(0.0)),
        ("failed_tries_total", Some(1.0)),
        ("held_max_seconds", Some(1.5)),
        ("wait_max_seconds", None),
        ("last_release_timestamp_seconds", None),
    ] {
        let series = format!(r#"leasehold_tracked_{metric}{{namespace="default",lock="cron/\"a\\"}}"#);
        assert_eq!(sample_value(&text, &series), expected, "{series} in {text}");
    }
    assert!(text.contains(r#"leasehold_tracked_prefix_full{namespace="default",pattern="cron/*"} 0"#), "{text}");
    assert!(!text.contains("hidden"), "{text}");
}

#[tokio::test]
async fn only_a_release_with_the_exit_status_0_is_a_success() {
    let server = Server::start().await;
    track(&server, "job", false).await;
    for exit_status in [Some(1), None, Some(0)] {
        let token = server.acquire_now(acquire_request("job", None)).await.token;
        server
            .lock_client()
            .release(v1::ReleaseRequest { exit_status, ..release_request("job", token) })
            .await
            .unwrap();
        let text = scrape(&server).await;
        let [release, success, nonfailure] = ["release", "success", "nonfailure"].map(|event| {
            let series =
                format!(r#"leasehold_tracked_last_{event}_timestamp_seconds{{namespace="default",lock="job"}}"#);
            sample_value(&text, &series)
        });
        assert_eq!(success, if exit_status == Some(0) { release } else { Some(0.0) }, "{text}");
        assert_eq!(nonfailure, release.filter(|_| exit_status != Some(1)), "{text}");
        assert!(release > Some(0.0), "{text}");
    }
}

#[tokio::test]
async fn principals_are_exported_only_with_the_setting() {
    for metrics_principals in [false, true] {
        let server = Server::start_with(FrontendOptions { metrics_principals, ..FrontendOptions::default() }).await;
        server.hold_lock("a").await;
        assert_eq!(scrape(&server).await.contains("{principal="), metrics_principals);
    }
}

#[tokio::test]
async fn excess_namespaces_share_a_series_with_the_namespace_named_other() {
    let server = Server::start().await;
    for namespace in std::iter::once("other".to_owned()).chain((1..110).map(|number| format!("n{number}"))) {
        let request = v1::AcquireRequest { namespace: namespace.clone(), ..acquire_request("a", None) };
        let token = expect_granted(server.lock_client().acquire(request).await.unwrap().into_inner()).grants[0].token;
        server.lock_client().release(v1::ReleaseRequest { namespace, ..release_request("a", token) }).await.unwrap();
    }
    let text = scrape(&server).await;
    for (metric, total) in [("leasehold_namespace_hold_seconds_count", 110), ("leasehold_namespace_calls_total", 220)] {
        let samples: Vec<_> = text.lines().filter_map(|line| line.strip_prefix(metric)?.split_once(' ')).collect();
        let labels: BTreeSet<_> = samples.iter().map(|(labels, _)| labels).collect();
        assert!(labels.len() == samples.len() && labels.len() <= 101, "{samples:?}");
        assert_eq!(samples.iter().map(|(_, count)| count.parse::<u64>().unwrap()).sum::<u64>(), total, "{metric}");
    }
}
