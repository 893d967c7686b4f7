//! Health, version, metrics and reflection endpoints, as used by load balancers, probes and grpcurl.

use std::time::Duration;

use leasehold_consensus::RestoreOptions;
use leasehold_frontend::FrontendOptions;
use leasehold_proto::v1;
use leasehold_proto::v1::mutex_service_client::MutexServiceClient;
use tonic::Code;
use tonic_health::ServingStatus;
use tonic_health::pb::health_check_response::ServingStatus as PbStatus;
use tonic_health::pb::health_client::HealthClient;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;

use crate::server::{Server, ServerConfig, code_and_reason, eventually, http_get, round_trip, with_timeout};

fn health_request(service: &str) -> HealthCheckRequest {
    HealthCheckRequest { service: service.into() }
}

fn has_status(response: &HealthCheckResponse, status: ServingStatus) -> bool {
    response.status == i32::try_from(status as u32).unwrap()
}

#[tokio::test]
async fn ready_node_reports_healthy_over_grpc_and_http() {
    let server = Server::start().await;
    let mut health = HealthClient::new(server.channel());
    for service in ["", "leasehold.v1.LockService", "leasehold.v1.ClusterService", "dapr.proto.runtime.v1.Dapr"] {
        let mut watch = health.watch(health_request(service)).await.unwrap().into_inner();
        while !has_status(&with_timeout(watch.message()).await.unwrap().unwrap(), ServingStatus::Serving) {}
    }
    assert_eq!(health.check(health_request("nonsense")).await.unwrap_err().code(), Code::NotFound);
    let mut unknown = health.watch(health_request("nonsense")).await.unwrap().into_inner();
    assert_eq!(unknown.message().await.unwrap().unwrap().status, i32::from(PbStatus::ServiceUnknown));
    assert_eq!(http_get(server.http_addr, "/readyz").await.status, 200);
    assert_eq!(http_get(server.http_addr, "/livez").await.status, 200);
    let version = http_get(server.http_addr, "/version").await.body;
    assert!(version.contains(r#""name":"leasehold""#) && version.contains(env!("CARGO_PKG_VERSION")), "{version}");
    assert_eq!(http_get(server.http_addr, "/nonsense").await.status, 404);
}

#[tokio::test]
async fn leaderless_node_is_live_but_not_ready() {
    let server = Server::start_without_quorum(FrontendOptions::default()).await;
    let response =
        with_timeout(HealthClient::new(server.channel()).check(health_request(""))).await.unwrap().into_inner();
    assert!(has_status(&response, ServingStatus::NotServing));
    assert_eq!(http_get(server.http_addr, "/livez").await.status, 200);
    let readyz = http_get(server.http_addr, "/readyz").await;
    assert!(readyz.status == 503 && readyz.body.contains("not ready"), "{readyz:?}");
}

/// HAProxy's default check is `OPTIONS` over HTTP/1.0, without a host header.
#[tokio::test]
async fn health_endpoints_accept_get_head_and_options() {
    let server = Server::start_without_quorum(FrontendOptions::default()).await;
    for method in ["GET", "HEAD", "OPTIONS"] {
        for (path, status) in [("/livez", 200), ("/readyz", 503), ("/v1.0/healthz", 500)] {
            let response = round_trip(server.http_addr, format!("{method} {path} HTTP/1.0\r\n\r\n").as_bytes()).await;
            assert_eq!(response.status, status, "{method} {path}: {response:?}");
        }
    }
}

#[tokio::test]
async fn idle_single_node_cluster_stays_ready() {
    let server = Server::start().await;
    let mut leader = server.node.watch_leader();
    // Two seconds is longer than a leader may go without responses from a quorum before it steps down.
    let lost = tokio::time::timeout(Duration::from_secs(2), leader.wait_for(Option::is_none)).await.is_ok();
    assert!(!lost, "a single-node cluster lost its leader");
    server.hold_lock("a").await;
}

#[tokio::test]
async fn reflection_v1_and_v1alpha_list_services() {
    let server = Server::start().await;
    let expected = [
        "dapr.proto.runtime.v1.Dapr",
        "grpc.health.v1.Health",
        "leasehold.v1.ClusterService",
        "leasehold.v1.LockService",
    ];
    macro_rules! assert_lists_services {
        ($version:ident) => {{
            use tonic_reflection::pb::$version as pb;
            let request = pb::ServerReflectionRequest {
                host: String::new(),
                message_request: Some(pb::server_reflection_request::MessageRequest::ListServices(String::new())),
            };
            let mut client = pb::server_reflection_client::ServerReflectionClient::new(server.channel());
            let mut answers = client.server_reflection_info(tokio_stream::iter([request])).await.unwrap().into_inner();
            let answer = with_timeout(answers.message()).await.unwrap().unwrap().message_response;
            let Some(pb::server_reflection_response::MessageResponse::ListServicesResponse(list)) = answer else {
                panic!("no list: {answer:?}");
            };
            let names: Vec<String> = list.service.into_iter().map(|service| service.name).collect();
            assert!(expected.iter().all(|name| names.iter().any(|n| n == name)), "{names:?}");
        }};
    }
    assert_lists_services!(v1);
    assert_lists_services!(v1alpha);
}

#[tokio::test]
async fn open_health_and_reflection_streams_do_not_delay_shutdown() {
    // Longer than `stop_frontend` waits.
    let shutdown_timeout = Duration::from_secs(3_600);
    let mut server = Server::start_with(FrontendOptions { shutdown_timeout, ..FrontendOptions::default() }).await;
    let mut health = HealthClient::new(server.channel());
    let mut watch = health.watch(health_request("")).await.unwrap().into_inner();
    while !has_status(&with_timeout(watch.message()).await.unwrap().unwrap(), ServingStatus::Serving) {}
    let _unknown = health.watch(health_request("nonsense")).await.unwrap();
    let mut reflection = ServerReflectionClient::new(server.channel());
    let _reflection = reflection.server_reflection_info(tokio_stream::pending()).await.unwrap();
    server.stop_frontend().await;
    assert!(has_status(&watch.message().await.unwrap().unwrap(), ServingStatus::NotServing));
    assert_eq!(code_and_reason(watch.message().await), (Code::Unavailable, "STOPPING".into()));
    eventually("port closed", || std::net::TcpStream::connect(server.grpc_addr).is_err()).await;
}

/// A channel with health checks would otherwise fail its calls without sending them.
#[tokio::test]
async fn mutex_service_is_serving_during_a_grace_period_and_reports_it() {
    let restore = Some(RestoreOptions { backup: None, grace_period: Some(Duration::from_secs(3_600)) });
    let server = ServerConfig { restore, ..ServerConfig::default() }.launch().await;
    let mut health = HealthClient::new(server.channel());
    let mut watch = health.watch(health_request("leasehold.v1.MutexService")).await.unwrap().into_inner();
    while !has_status(&with_timeout(watch.message()).await.unwrap().unwrap(), ServingStatus::Serving) {}
    assert!(has_status(health.check(health_request("")).await.unwrap().get_ref(), ServingStatus::NotServing));
    let request = v1::MutexLockRequest { name: "a".into(), ..Default::default() };
    let status = MutexServiceClient::new(server.channel()).lock(request).await.unwrap_err();
    assert!(status.message().contains("was restored"), "{status:?}");
}
