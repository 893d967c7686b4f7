//! A host that dies sends no FIN. Its waits must end anyway.

use std::time::Duration;

use leasehold_frontend::{DaprListener, FrontendOptions};
use serde_json::json;
use tokio::time::sleep;

use crate::admission::options;
use crate::http::client::{call_ok, hold_id};
use crate::http2::FrameClient;
use crate::server::{Server, connect, eventually, with_timeout};

/// The kernel's timers run on real time, so this only checks that the first probe is due in time.
#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
async fn every_port_probes_an_idle_host_within_ten_seconds() {
    let any = || Some("127.0.0.1:0".to_owned());
    let mut options: FrontendOptions = options();
    options.dapr.listeners = vec![DaprListener { grpc: any(), http: any(), app_id: None }];
    let server = Server::start_with(options).await;
    let dapr = [server.dapr_addrs[0].grpc.unwrap(), server.dapr_addrs[0].http.unwrap()];
    for address in [server.grpc_addr, server.http_addr, server.redis_addr, server.sentinel_addr].into_iter().chain(dapr)
    {
        let client = connect(address).await;
        let ports = [address, client.local_addr().unwrap()].map(|end| format!(":{:04X}", end.port()));
        // Timer 2 is keepalive. Its time is in hundredths of a second.
        let is_probed_soon = |line: &str| {
            let fields: Vec<_> = line.split_whitespace().collect();
            fields[1].ends_with(&ports[0])
                && fields[2].ends_with(&ports[1])
                && fields[5].strip_prefix("02:").is_some_and(|due| u64::from_str_radix(due, 16).unwrap() <= 1_000)
        };
        let is_probed = || std::fs::read_to_string("/proc/net/tcp").unwrap().lines().any(is_probed_soon);
        eventually(&format!("a probe on {address}"), is_probed).await;
    }
}

#[tokio::test]
async fn silent_http2_waiter_leaves_the_queue_within_forty_seconds() {
    let server = Server::start().await;
    call_ok(&server, "mutex/lock", json!({"name": "a", "ttl_ms": 300_000})).await;
    let mut client = FrameClient::connect(server.http_addr).await;
    // The end of one wait must not make the connection count as idle.
    for body in [json!({"name": "a", "request_id": hold_id(1)}), json!({"name": "a", "wait_ms": 500})] {
        client.post("/v1/mutex/lock", &[], Some(body.to_string().as_bytes())).await;
    }
    with_timeout(client.wait_for_response()).await;
    sleep(Duration::from_secs(20)).await;
    assert_eq!(server.queue_length("a"), 1);
    sleep(Duration::from_secs(19)).await;
    assert_eq!(server.queue_length("a"), 0);
}
