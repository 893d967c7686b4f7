//! Which replicated settings a client can list.

use leasehold_proto::v1;
use leasehold_proto::v1::setting::Kind;
use leasehold_state_machine::Role;
use tracing_subscriber::filter::LevelFilter;

use super::client::Client;
use super::probes::redis_move_request;
use crate::log_capture::LogCapture;
use crate::server::Server;

#[tokio::test]
async fn reader_lists_only_settings_of_its_namespace() {
    let server = Server::start().await;
    let root = Client::with_new_token(&server, "root", Role::Admin, "*").await;
    let reader = Client::with_new_token(&server, "reader", Role::Read, "billing").await;
    let pattern = v1::TrackedPattern { pattern: "job".into(), since_unix_ms: 1, ..Default::default() };
    let tracked =
        |namespace: &str| Kind::Tracked(v1::TrackedPattern { namespace: namespace.into(), ..pattern.clone() });
    let rate_limit = Kind::RateLimit(v1::RateLimit { principal: "reader".into(), per_second: 1 });
    for kind in [tracked("billing"), tracked("payroll"), rate_limit] {
        let change = Some(v1::change_setting_request::Change::Set(v1::Setting { kind: Some(kind) }));
        root.call_grpc::<_, ()>("ClusterService/ChangeSetting", v1::ChangeSettingRequest { change }).await.unwrap();
    }
    let all: v1::ListSettingsResponse = root.call_grpc("ClusterService/ListSettings", ()).await.unwrap();
    assert_eq!(all.settings.len(), 3);
    let own: v1::ListSettingsResponse = reader.call_grpc("ClusterService/ListSettings", ()).await.unwrap();
    let [v1::Setting { kind: Some(Kind::Tracked(listed)) }] = &own.settings[..] else { panic!("{own:?}") };
    assert_eq!(listed.namespace, "billing");
    assert_ne!(listed.since_unix_ms, pattern.since_unix_ms, "the node sets the time");
}

#[tokio::test]
async fn move_is_audited_with_its_minimum_token() {
    let log = LogCapture::install(LevelFilter::INFO);
    let server = Server::start().await;
    let admin = Client::with_new_token(&server, "mover", Role::Admin, "*").await;
    let request = v1::SetRedisMoveRequest { token_min: 4_711, ..redis_move_request() };
    admin.call_grpc::<_, ()>("ClusterService/SetRedisMove", request).await.unwrap();
    assert_eq!(log.audit_lines_with("token_min=4711").len(), 1);
}
