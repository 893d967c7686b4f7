//! Sends requests to the Dapr API, which can only lock and unlock.

use anyhow::{Context, Result, bail, ensure};
use leasehold_frontend::{DaprStore, KeyPrefix};
use leasehold_platform::net::Dial;
use leasehold_proto::dapr::dapr_client::DaprClient;
use leasehold_proto::dapr::unlock_response::Status;
use leasehold_proto::dapr::{TryLockRequest, UnlockRequest};
use leasehold_testkit::workload::ConnectionPool;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::call::{Action, Change, OwnerRequest, OwnerResponse};
use crate::clock::HostClock;
use crate::host::{client_options, http_address};
use crate::net::SimNetwork;

/// Dapr adds this prefix to every resource id, so the other clients use it too.
pub(crate) const LOCK_PREFIX: &str = "lock||";
const STORE_NAME: &str = "locks";

pub(crate) fn dapr_store() -> DaprStore {
    DaprStore { key_prefix: KeyPrefix::None, ..DaprStore::with_dev_defaults(STORE_NAME) }
}

pub(super) struct DaprConnections {
    grpc: ConnectionPool,
    http: SimNetwork,
}

impl DaprConnections {
    pub(super) fn new() -> Self {
        Self { grpc: ConnectionPool::new(&client_options(HostClock::default())), http: SimNetwork::without_latency() }
    }

    pub(super) async fn call_grpc(&self, node: u64, request: &OwnerRequest) -> Result<OwnerResponse> {
        let channel = self.grpc.channel(node as usize - 1, false).await.context("the node is unreachable")?;
        let mut client = DaprClient::new(channel);
        let (store_name, resource_id, lock_owner) =
            (STORE_NAME.to_owned(), resource_id(request).to_owned(), request.owner.clone());
        if request.action == Action::Lock {
            let expiry_in_seconds = (request.ttl_ms / 1_000).try_into()?;
            let message = TryLockRequest { store_name, resource_id, lock_owner, expiry_in_seconds };
            return Ok(lock_response(client.try_lock_alpha1(message).await?.get_ref().success));
        }
        let message = UnlockRequest { store_name, resource_id, lock_owner };
        unlock_response(client.unlock_alpha1(message).await?.get_ref().status)
    }

    /// Opens a connection for each request.
    pub(super) async fn call_http(&self, node: u64, request: &OwnerRequest) -> Result<OwnerResponse> {
        let is_lock = request.action == Action::Lock;
        let mut body = json!({ "resourceId": resource_id(request), "lockOwner": request.owner });
        if is_lock {
            body["expiryInSeconds"] = (request.ttl_ms / 1_000).into();
        }
        let (address, path, body) = (http_address(node), if is_lock { "lock" } else { "unlock" }, body.to_string());
        let message = format!(
            "POST /v1.0-alpha1/{path}/{STORE_NAME} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\
             Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let (mut stream, mut response) = (self.http.dial(address).await?, String::new());
        stream.write_all(message.as_bytes()).await?;
        stream.read_to_string(&mut response).await?;
        let (head, body) = response.split_once("\r\n\r\n").context("the connection was closed")?;
        ensure!(head.starts_with("HTTP/1.1 200 "), "{body}");
        let body: Value = serde_json::from_str(body)?;
        if is_lock {
            return Ok(lock_response(body["success"].as_bool().expect("the response has a result")));
        }
        unlock_response(body["status"].as_i64().expect("the response has a status").try_into()?)
    }
}

fn resource_id(request: &OwnerRequest) -> &str {
    request.lock.strip_prefix(LOCK_PREFIX).expect("all locks have the prefix")
}

fn lock_response(success: bool) -> OwnerResponse {
    if success { OwnerResponse::Applied(Change::Locked(1)) } else { OwnerResponse::Denied }
}

fn unlock_response(status: i32) -> Result<OwnerResponse> {
    Ok(match Status::try_from(status)? {
        Status::Success => OwnerResponse::Applied(Change::Unlocked(0)),
        Status::LockDoesNotExist => OwnerResponse::NoHolder,
        Status::LockBelongsToOthers => OwnerResponse::NotHeld,
        Status::InternalError => bail!("internal error"),
    })
}
