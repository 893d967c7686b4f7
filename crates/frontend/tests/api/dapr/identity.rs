//! Authentication of Dapr clients, and resolution of their app id.

use leasehold_frontend::{AppIdSource, DaprListener, DaprOptions, DaprStore, DaprToken, KeyPrefix};
use tonic::Code;

use super::app::{CallError, DaprApp, STORE_NAME, grpc_and_http_apps, options_with_dapr, wait_until_healthy};
use crate::server::{Server, http_get};

fn dapr_store(name: &str, change: impl FnOnce(&mut DaprStore)) -> DaprStore {
    let mut store = DaprStore { app_id: None, ..DaprStore::with_dev_defaults(name) };
    change(&mut store);
    store
}

fn dapr_token(token: &str, app_id: Option<&str>) -> DaprToken {
    DaprToken { token: token.into(), app_id: app_id.map(str::to_owned) }
}

fn assert_unauthenticated<T: std::fmt::Debug>(result: Result<T, CallError>) {
    match result.unwrap_err() {
        CallError::Grpc(status) => {
            assert_eq!((status.code(), status.message()), (Code::Unauthenticated, "invalid api token"));
        }
        CallError::Http(status, body) => assert_eq!((status, body.trim_end()), (401, "invalid api token")),
    }
}

/// Returns the owner of a lock, as reported by the native API.
async fn lock_owner(server: &Server, name: &str) -> Option<String> {
    server.get_lock(name).await.holders.first().map(|holder| holder.owner.clone())
}

#[tokio::test]
async fn api_token_is_required_when_configured() {
    let tokens = vec![dapr_token("first-secret", None), dapr_token("second-secret", None)];
    let stores = vec![DaprStore::with_dev_defaults(STORE_NAME)];
    let server = Server::start_with(options_with_dapr(DaprOptions { stores, tokens, ..DaprOptions::default() })).await;
    for (number, app) in grpc_and_http_apps(&server).into_iter().enumerate() {
        let resource = format!("r{number}");
        for wrong in [None, Some(""), Some("first-secre"), Some("first-secret2"), Some("FIRST-SECRET")] {
            let app = wrong.map_or(app.clone(), |wrong| app.with_header("dapr-api-token", wrong));
            assert_unauthenticated(app.try_lock_in_store(STORE_NAME, &resource, "o", 60).await);
            assert_unauthenticated(app.unlock_in_store(STORE_NAME, &resource, "o").await);
            assert_unauthenticated(app.metadata_id().await);
            // The token is checked first.
            assert_unauthenticated(app.try_lock_in_store("nowhere", "", "", 0).await);
        }
        assert_eq!(lock_owner(&server, &format!("lock||default||{resource}")).await, None);
        assert!(app.with_header("dapr-api-token", "second-secret").try_lock(&resource, "o", 60).await);
        assert_eq!(app.with_header("dapr-api-token", "first-secret").unlock(&resource, "o").await, 0);
    }
    // Health checks need no token.
    wait_until_healthy(server.http_addr).await;
    server.hold_lock("native").await;
}

#[tokio::test]
async fn app_id_source_is_configured_per_store() {
    let stores = vec![
        dapr_store("header", |it| it.app_id = Some("fallback".into())),
        dapr_store("token", |it| it.app_id_source = AppIdSource::Token),
        dapr_store("fixed", |it| (it.app_id_source, it.app_id) = (AppIdSource::Fixed, Some("one".into()))),
    ];
    let tokens = vec![
        dapr_token("t-orders", Some("orders")),
        dapr_token("t-billing", Some("billing")),
        dapr_token("t-none", None),
    ];
    let server = Server::start_with(options_with_dapr(DaprOptions { stores, tokens, ..DaprOptions::default() })).await;
    for (number, app) in grpc_and_http_apps(&server).into_iter().enumerate() {
        let r = format!("r{number}");
        let orders = app.with_header("dapr-api-token", "t-orders").with_header("dapr-app-id", "said");
        let billing = app.with_header("dapr-api-token", "t-billing");
        for (app, store, scope) in [
            (&orders, "header", "said"),
            (&billing, "header", "fallback"),
            (&orders, "token", "orders"),
            (&billing, "token", "billing"),
            (&orders, "fixed", "one"),
        ] {
            assert!(app.try_lock_in_store(store, &r, scope, 60).await.unwrap(), "{store}, {scope}");
            assert_eq!(lock_owner(&server, &format!("lock||{scope}||{r}")).await.as_deref(), Some(scope));
        }
        assert!(!billing.try_lock_in_store("fixed", &r, "b", 60).await.unwrap(), "the store has a fixed app id");
        assert_eq!(billing.unlock_in_store("token", &r, "orders").await.unwrap(), 2, "another app's lock is not found");
        let none = app.with_header("dapr-api-token", "t-none").try_lock_in_store("token", &r, "o", 60).await;
        assert!(none.unwrap_err().assert_code(Code::Internal, 500, "ERR_TRY_LOCK").contains("token"));
        assert_eq!(orders.metadata_id().await.unwrap(), "said");
    }
}

#[tokio::test]
async fn key_prefix_and_namespace_are_configured_per_store() {
    let stores = vec![
        dapr_store("named", |it| it.key_prefix = KeyPrefix::StoreName),
        dapr_store("bare", |it| it.key_prefix = KeyPrefix::None),
        dapr_store("text", |it| it.key_prefix = KeyPrefix::Literal("shared".into())),
        dapr_store("apart", |it| (it.key_prefix, it.namespace) = (KeyPrefix::None, "elsewhere".into())),
    ];
    let server = Server::start_with(options_with_dapr(DaprOptions { stores, ..DaprOptions::default() })).await;
    let [grpc, http] = grpc_and_http_apps(&server);
    for (store, name) in [("named", "lock||named||r"), ("bare", "lock||r"), ("text", "lock||shared||r")] {
        assert!(grpc.try_lock_in_store(store, "r", store, 60).await.unwrap());
        assert!(!http.try_lock_in_store(store, "r", store, 60).await.unwrap());
        assert_eq!(lock_owner(&server, name).await.as_deref(), Some(store));
    }
    assert!(http.try_lock_in_store("apart", "r", "o", 60).await.unwrap(), "another namespace is another lock");
    assert_eq!(server.node.state().get_lock("elsewhere", "lock||r").unwrap().holders.len(), 1);
}

#[tokio::test]
async fn dedicated_listeners_serve_only_dapr_with_their_app_id() {
    let any = || Some("127.0.0.1:0".to_owned());
    let listeners = vec![
        DaprListener { grpc: any(), http: any(), app_id: Some("orders".into()) },
        DaprListener { grpc: any(), http: None, app_id: Some("billing".into()) },
    ];
    let stores = vec![dapr_store(STORE_NAME, |it| it.app_id_source = AppIdSource::Listener)];
    let mut server =
        Server::start_with(options_with_dapr(DaprOptions { stores, listeners, ..DaprOptions::default() })).await;
    let grpc = |address| DaprApp::Grpc { address, headers: Vec::new() };
    let http = |address| DaprApp::Http { address, headers: Vec::new() };
    let [orders, billing] = server.dapr_addrs.as_slice() else { panic!("two listeners: {:?}", server.dapr_addrs) };
    let (orders_grpc, orders_http) = (grpc(orders.grpc.unwrap()), http(orders.http.unwrap()));
    let billing_grpc = grpc(billing.grpc.unwrap());
    let orders_port = orders.http.unwrap();
    assert!(orders_grpc.try_lock("r", "o", 60).await);
    assert!(!orders_http.try_lock("r", "o", 60).await, "the same app");
    assert!(billing_grpc.try_lock("r", "b", 60).await, "another app");
    assert_eq!(lock_owner(&server, "lock||orders||r").await.as_deref(), Some("o"));
    assert_eq!(orders_http.metadata_id().await.unwrap(), "orders");
    // The node's main listeners have no app id.
    let without_app_id = grpc_and_http_apps(&server)[0].try_lock_in_store(STORE_NAME, "r", "o", 60).await;
    assert!(without_app_id.unwrap_err().assert_code(Code::Internal, 500, "").contains("listener"));

    wait_until_healthy(orders_port).await;
    assert_eq!(http_get(orders_port, "/metrics").await.status, 404, "only Dapr is served");
    let channel = tonic::transport::Endpoint::from_shared(format!("http://{}", orders.grpc.unwrap())).unwrap();
    let mut native = leasehold_proto::v1::lock_service_client::LockServiceClient::new(channel.connect_lazy());
    let rejected = native.list(leasehold_proto::v1::ListRequest::default()).await.unwrap_err();
    assert_eq!(rejected.code(), Code::Unimplemented);
    server.stop_frontend().await;
    assert!(tokio::net::TcpStream::connect(orders_port).await.is_err(), "it stops with the node");
}
