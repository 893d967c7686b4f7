//! Makes every call with every credential, and compares the results with the table in docs/reference/permissions.md.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use leasehold_consensus::debug::dump_log;
use leasehold_frontend::{DaprOptions, DaprStore, FrontendOptions};
use leasehold_platform::net::{Dialer, PlaintextMode, TlsPolicy};
use leasehold_platform::tls::{ClientTls, ClusterSecret, NodeTls};
use leasehold_state_machine::{ChangeAccess, Role};
use serde_json::Value;
use tonic::transport::Endpoint;

use super::client::Client;
use super::probes::{Api, Probe, STORE_NAME, map_database_request, next_probe_id, redis_move_request};
use crate::server::{Server, with_timeout};

const PERMISSIONS_DOC: &str = include_str!("../../../../../docs/reference/permissions.md");
const TABLE_HEADER: &str =
    "| Operation | Calls | No valid token | Other namespace | `read` | `use` | `admin` | `admin` for `*` | Secret |";

/// A row of the permission table.
struct PermissionRow {
    operation: &'static str,
    calls: Vec<&'static str>,
    /// For each credential: `yes`, `no`, or `gRPC` for "over gRPC only".
    cells: Vec<&'static str>,
}

fn permission_table() -> Vec<PermissionRow> {
    let lines = PERMISSIONS_DOC
        .lines()
        .skip_while(|line| *line != TABLE_HEADER)
        .skip(2)
        .take_while(|line| line.starts_with('|'));
    let row = |line: &'static str| {
        let cells: Vec<&str> = line.trim_matches('|').split('|').map(str::trim).collect();
        PermissionRow {
            operation: cells[0],
            calls: cells[1].split('`').skip(1).step_by(2).collect(),
            cells: cells[2..].to_vec(),
        }
    };
    let rows: Vec<PermissionRow> = lines.map(row).collect();
    assert!(!rows.is_empty(), "docs/reference/permissions.md has no table that begins with {TABLE_HEADER}");
    rows
}

#[test]
fn permission_table_lists_every_call() {
    let methods = |proto: &'static str| {
        proto.lines().filter_map(|line| Some(line.trim().strip_prefix("rpc ")?.split_once('(')?.0.to_owned()))
    };
    let protos = [
        include_str!("../../../../../proto/leasehold/v1/lock.proto"),
        include_str!("../../../../../proto/leasehold/v1/hold.proto"),
        include_str!("../../../../../proto/leasehold/v1/cluster.proto"),
        include_str!("../../../../../proto/dapr/proto/runtime/v1/dapr.proto"),
    ];
    let access_methods = methods(include_str!("../../../../../proto/leasehold/v1/access.proto"));
    let openapi: Value = serde_json::from_str(include_str!("../../../src/http/v1/openapi.json")).unwrap();
    let calls = protos.into_iter().flat_map(methods).chain(access_methods.map(|method| format!("Access.{method}")));
    let mutex_methods = methods(include_str!("../../../../../proto/leasehold/v1/mutex.proto"));
    let calls = calls.chain(mutex_methods.map(|method| format!("Mutex.{method}")));
    let calls = calls.chain(openapi["paths"].as_object().unwrap().keys().cloned());
    // `Connect` only carries other calls.
    let listed: BTreeSet<&str> = permission_table().into_iter().flat_map(|row| row.calls).chain(["Connect"]).collect();
    let missing: Vec<String> = calls.filter(|call| !listed.contains(call.as_str())).collect();
    assert!(missing.is_empty(), "add {missing:?} to the table in docs/reference/permissions.md, and to probes.rs");
}

/// Makes every call as `client`, and returns the results that differ from `column` of the table. `other` holds the
/// locks that must belong to another principal.
pub(super) async fn find_mismatches(client: &Client<'_>, column: usize, other: &Client<'_>) -> Vec<String> {
    let mut differences = Vec::new();
    for PermissionRow { operation, calls, cells } in permission_table() {
        let setup_clients = if operation.contains(" own ") { vec![client, other] } else { vec![other] };
        for (call, api) in calls.iter().flat_map(|call| Api::for_call(call).iter().map(move |api| (call, *api))) {
            let is_cluster_wide = operation.contains("cluster");
            let probe = Probe { client, setup_clients: &setup_clients, api, is_cluster_wide, id: next_probe_id() };
            let documented = match cells[column] {
                "yes" => true,
                "no" => false,
                "gRPC" => matches!(api, Api::Grpc | Api::Stream),
                other => panic!("{operation}: {other:?} is not yes, no or gRPC"),
            };
            if probe.succeeds(call).await != documented {
                let credential = TABLE_HEADER.split('|').nth(column + 3).unwrap().trim();
                differences.push(format!("{operation}: {call} over {api:?}, {credential}: not {:?}", cells[column]));
            }
        }
    }
    differences
}

#[tokio::test]
async fn permissions_match_table_and_denied_calls_write_no_log_entry() {
    let secrets = [ClusterSecret::generate().unwrap()];
    let security = Some(TlsPolicy::new(NodeTls::from_secrets(&secrets, Vec::new()).unwrap(), PlaintextMode::Allowed));
    let dapr = DaprOptions { stores: vec![DaprStore::with_dev_defaults(STORE_NAME)], ..DaprOptions::default() };
    let server = Server::start_with(FrontendOptions { security, dapr, ..FrontendOptions::default() }).await;
    let dialer = Dialer::tcp().encrypted(&ClientTls::of_secrets(&secrets).unwrap());
    let channel = with_timeout(dialer.connect(&Endpoint::from_shared(format!("http://{}", server.grpc_addr)).unwrap()))
        .await
        .unwrap();
    let other = Client::with_new_token(&server, "other", Role::Use, "default").await;
    let clients = [
        (0, Client::anonymous(&server)),
        (0, Client::with_new_token(&server, "revoked", Role::Admin, "*").await),
        (1, Client::with_new_token(&server, "elsewhere", Role::Admin, "billing").await),
        (2, Client::with_new_token(&server, "reader", Role::Read, "default").await),
        (3, Client::with_new_token(&server, "user", Role::Use, "default").await),
        (4, Client::with_new_token(&server, "admin", Role::Admin, "default").await),
        (5, Client::with_new_token(&server, "root", Role::Admin, "*").await),
        // Over HTTP and Redis, this client sends the secret as its token.
        (6, Client { server: &server, channel, token: secrets[0].line() }),
    ];
    // The probes of `ListSettings` and `ListRedisMoves` need something to find.
    let [.., (_, operator)] = &clients;
    operator.call_grpc::<_, ()>("ClusterService/ChangeSetting", map_database_request()).await.unwrap();
    operator.call_grpc::<_, ()>("ClusterService/SetRedisMove", redis_move_request()).await.unwrap();
    server.change_access(ChangeAccess::Revoke { name: "revoked".into() }).await;
    server.change_access(ChangeAccess::RequireToken { enabled: true }).await;
    let required_at = *server.node.watch_applied().borrow();

    let found =
        join_all(clients.iter().map(|(column, client)| find_mismatches(client, *column, &other))).await.concat();
    assert!(found.is_empty(), "{}", found.join("\n"));

    drop((clients, other));
    let (dir, mut dump) = (server.shut_down().await, Vec::new());
    dump_log(&dir.path().join("node"), &mut dump).unwrap();
    for line in String::from_utf8(dump).unwrap().lines() {
        let entry: Value = serde_json::from_str(line).unwrap();
        let is_from_leader = |operation: &Value| operation == "Tick" || operation.get("RaiseTokens").is_some();
        let is_anonymous = |command: &Value| command["principal"].is_null() && !is_from_leader(&command["operation"]);
        let has_anonymous = entry["commands"].as_array().unwrap().iter().any(is_anonymous);
        assert!(entry["index"].as_u64() <= Some(required_at) || !has_anonymous, "{line}");
        assert!(!line.contains(r#""Refused":{"Denied""#), "{line}");
    }
}
