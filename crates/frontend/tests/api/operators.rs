//! Operations that require the cluster secret, on a node that has one.

use leasehold_frontend::{FrontendOptions, RedisOptions, RedisPassword};
use leasehold_platform::net::{Dialer, PlaintextMode, TlsPolicy};
use leasehold_platform::tls::{ClientTls, ClusterSecret, NodeTls};
use leasehold_proto::v1;
use leasehold_proto::v1::access_service_client::AccessServiceClient;
use leasehold_proto::v1::change_access_request::Change;
use leasehold_proto::v1::cluster_service_client::ClusterServiceClient;
use leasehold_state_machine::TokenHash;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

use crate::server::{Server, code_and_reason, send_raw, with_timeout};

/// Starts a node with a cluster secret and a Redis password. Also returns a channel authenticated with the secret.
async fn start_server(plaintext: PlaintextMode) -> (Server, Channel) {
    let secrets = [ClusterSecret::generate().unwrap()];
    let security = Some(TlsPolicy::new(NodeTls::from_secrets(&secrets, Vec::new()).unwrap(), plaintext));
    let password = RedisPassword { password: "sesame".into(), user: None, namespace: Some("team".into()) };
    let redis = RedisOptions { passwords: vec![password], ..RedisOptions::default() };
    let server = Server::start_with(FrontendOptions { security, redis, ..FrontendOptions::default() }).await;
    let dialer = Dialer::tcp().encrypted(&ClientTls::of_secrets(&secrets).unwrap());
    let endpoint = Endpoint::from_shared(format!("http://{}", server.grpc_addr)).unwrap();
    let channel = with_timeout(dialer.connect(&endpoint)).await.unwrap();
    (server, channel)
}

async fn list_access(channel: &Channel) -> Result<v1::ListAccessResponse, Status> {
    let listed = AccessServiceClient::new(channel.clone()).list(v1::ListAccessRequest::default()).await;
    listed.map(tonic::Response::into_inner)
}

async fn change_access(channel: &Channel, change: Change) -> Result<Option<v1::AccessEntry>, Status> {
    change_access_at(channel, change, None).await
}

async fn change_access_at(
    channel: &Channel,
    change: Change,
    version: Option<u64>,
) -> Result<Option<v1::AccessEntry>, Status> {
    let request = v1::ChangeAccessRequest { change: Some(change), version };
    Ok(AccessServiceClient::new(channel.clone()).change(request).await?.into_inner().entry)
}

fn grant_access(name: &str, token: &str) -> Change {
    let token_sha256 = TokenHash::from_token(token.as_bytes()).0.to_vec();
    let (name, namespaces) = (name.to_owned(), vec!["*".to_owned()]);
    Change::Grant(v1::GrantAccess { name, token_sha256, role: v1::AccessRole::Use.into(), namespaces })
}

fn require_tokens(on: bool, dry_run: bool) -> Change {
    Change::Require(v1::RequireAccess { on, dry_run })
}

/// Authenticates with the configured Redis password and acquires a lock.
async fn set_over_redis(server: &Server, name: &str) -> String {
    let commands = format!("AUTH sesame\r\nSET {name} me NX PX 60000\r\nQUIT\r\n");
    send_raw(server.redis_addr, commands.as_bytes()).await
}

#[tokio::test]
async fn only_a_node_without_a_secret_advises_generating_one() {
    let (with_secret, _operator) = start_server(PlaintextMode::Allowed).await;
    for (server, has_secret) in [(with_secret, true), (Server::start().await, false)] {
        let denied = list_access(&server.channel()).await.unwrap_err();
        assert_eq!(denied.code(), Code::PermissionDenied);
        assert_eq!(denied.message().contains("generate"), !has_secret, "{denied}");
    }
}

#[tokio::test]
async fn cluster_changes_require_cluster_secret() {
    let (server, operator) = start_server(PlaintextMode::Allowed).await;
    let denied = (Code::PermissionDenied, "ACCESS_DENIED".to_owned());
    let anonymous = server.channel();
    assert_eq!(code_and_reason(list_access(&anonymous).await), denied);
    assert_eq!(code_and_reason(change_access(&anonymous, grant_access("me", "lht_me")).await), denied);
    let change_limit = |namespace: &str| v1::SetLimitsRequest {
        namespace: namespace.into(),
        changes: vec![v1::LimitChange { name: "leases_max".into(), value: Some(1_000) }],
    };
    let mut cluster = ClusterServiceClient::new(anonymous);
    assert_eq!(code_and_reason(cluster.set_limits(change_limit("")).await), denied);
    assert_eq!(code_and_reason(cluster.raise_level(v1::RaiseLevelRequest::default()).await), denied);
    assert_eq!(code_and_reason(cluster.remove_node(v1::RemoveNodeRequest { node: 1, force: false }).await), denied);
    assert_eq!(code_and_reason(cluster.transfer_leader(v1::TransferLeaderRequest::default()).await), denied);
    assert_eq!(code_and_reason(cluster.set_limits(change_limit("team")).await), denied);
    ClusterServiceClient::new(operator.clone()).set_limits(change_limit("")).await.unwrap();

    let entry = change_access(&operator, grant_access("app", "lht_app")).await.unwrap().unwrap();
    assert_eq!((entry.name.as_str(), entry.role(), entry.tokens), ("app", v1::AccessRole::Use, 1));
    let again = change_access(&operator, grant_access("app", "lht_app")).await.expect("a retry should succeed");
    assert_eq!(again.unwrap().tokens, 1);
    let other = change_access(&operator, grant_access("app", "lht_another")).await;
    assert_eq!(code_and_reason(other), (Code::FailedPrecondition, "CALLER_CONFLICT".to_owned()));
    let revoke = Change::Revoke(v1::RevokeAccess { name: "nobody".to_owned() });
    assert_eq!(code_and_reason(change_access(&operator, revoke).await), (Code::NotFound, "NO_CALLER".to_owned()));
    // The node still accepts plaintext, so tokens cannot be required.
    let rejected = change_access(&operator, require_tokens(true, true)).await.unwrap_err();
    assert!(rejected.message().contains("node 1"), "{rejected:?}");
    assert_eq!(code_and_reason(Err::<(), _>(rejected)), (Code::FailedPrecondition, "PEERS_IN_PLAINTEXT".to_owned()));
}

#[tokio::test]
async fn configured_password_can_be_revoked() {
    let (server, operator) = start_server(PlaintextMode::Allowed).await;
    assert_eq!(set_over_redis(&server, "a").await, "+OK\r\n+OK\r\n+OK\r\n");
    let listed = list_access(&operator).await.unwrap();
    let [password] = listed.entries.as_slice() else { panic!("expected one password: {listed:?}") };
    assert!(password.configured && password.name.starts_with("redis:default@team#"), "{password:?}");
    assert_eq!(password.namespaces, ["team"]);
    change_access(&operator, Change::Revoke(v1::RevokeAccess { name: password.name.clone() })).await.unwrap();
    let rejected = set_over_redis(&server, "b").await;
    assert!(rejected.starts_with("+OK\r\n-WRONGPASS"), "{rejected}");
}

#[tokio::test]
async fn tokens_can_be_required_once_all_peers_use_tls() {
    let (server, operator) = start_server(PlaintextMode::Rejected).await;
    change_access(&operator, require_tokens(true, true)).await.unwrap();
    assert!(!list_access(&operator).await.unwrap().required, "only a dry run");
    change_access(&operator, require_tokens(true, false)).await.unwrap();
    let listed = list_access(&operator).await.unwrap();
    assert!(listed.required && listed.unnamed.is_some_and(|unnamed| unnamed.node_id == 1));
    assert!(server.node.state().is_token_required());
}

async fn access_version(channel: &Channel) -> Option<u64> {
    let response = AccessServiceClient::new(channel.clone()).get_version(v1::GetAccessVersionRequest {}).await;
    Some(response.unwrap().into_inner().version)
}

#[tokio::test]
async fn delayed_grant_does_not_revive_a_revoked_token() {
    let (server, operator) = start_server(PlaintextMode::Allowed).await;
    // The node registers its password, which is a change of access too.
    set_over_redis(&server, "a").await;
    let version = access_version(&operator).await;
    let grant = || change_access_at(&operator, grant_access("app", "lht_app"), version);
    grant().await.unwrap();
    assert_eq!(grant().await.expect("a retry should succeed").unwrap().tokens, 1);

    let version = access_version(&operator).await;
    let revoke = || change_access_at(&operator, Change::Revoke(v1::RevokeAccess { name: "app".into() }), version);
    revoke().await.unwrap();
    revoke().await.expect("a retry should succeed");

    assert_eq!(code_and_reason(grant().await), (Code::FailedPrecondition, "ACCESS_OUTDATED".to_owned()));
    assert!(server.node.state().access_entry(&TokenHash::from_token(b"lht_app")).is_none());
}

#[tokio::test]
async fn concurrent_changes_without_a_version_all_succeed() {
    let (_server, operator) = start_server(PlaintextMode::Allowed).await;
    let names: Vec<String> = (0..8).map(|number| format!("app-{number}")).collect();
    let grants = names.iter().map(|name| change_access(&operator, grant_access(name, name)));
    let entries = futures_util::future::try_join_all(grants).await.unwrap();
    assert_eq!(entries.into_iter().flatten().map(|entry| entry.name).collect::<Vec<_>>(), names);
}
