//! Sends the calls over gRPC or HTTP, and classifies their results as mutex.proto and docs/reference/http.md do.

use std::time::Duration;

use anyhow::{Context, Result};
use leasehold_platform::net::{AuthChannel, ByteStream, Dial};
use leasehold_proto::v1::mutex_service_client::MutexServiceClient;
use leasehold_proto::v1::{self, MutexLockResponse, MutexRenewResponse};
use leasehold_state_machine::Mode;
use leasehold_testkit::workload::ConnectionPool;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use tonic::{Code, Request, Status};

use super::call::{LockRequest, Method, Protocol, Reply, Success, Target, Wait};
use crate::clock::HostClock;
use crate::host::{client_options, http_address};
use crate::net::SimNetwork;

const HTTP_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Shares one gRPC connection per node, and opens an HTTP connection for each call.
pub(super) struct Connector {
    grpc: ConnectionPool,
    http: SimNetwork,
}

impl Connector {
    pub(super) fn new() -> Self {
        Self { grpc: ConnectionPool::new(&client_options(HostClock::default())), http: SimNetwork::without_latency() }
    }

    pub(super) async fn connect(&self, protocol: Protocol, node: u64) -> Option<Connection> {
        Some(match protocol {
            Protocol::Grpc => {
                Connection::Grpc(MutexServiceClient::new(self.grpc.channel(node as usize - 1, false).await?))
            }
            Protocol::Http => {
                let stream = timeout(HTTP_CONNECT_TIMEOUT, self.http.dial(http_address(node))).await.ok()?.ok()?;
                Connection::Http(stream, node)
            }
        })
    }

    /// Makes the next gRPC call to a node reconnect.
    pub(super) fn evict(&self, node: u64) {
        self.grpc.evict(node as usize - 1);
    }
}

#[expect(clippy::large_enum_variant, reason = "each of the few workers has one connection per node")]
pub(super) enum Connection {
    Grpc(MutexServiceClient<AuthChannel>),
    /// A connection, and the number of its node.
    Http(Box<dyn ByteStream>, u64),
}

impl Connection {
    /// Makes one call. Dropping the future resets its gRPC stream, or closes its HTTP connection.
    pub(super) async fn call(self, method: Method, request: &LockRequest, target: Target) -> Reply {
        match self {
            Self::Grpc(stub) => {
                Box::pin(call_grpc(stub, method, request, target)).await.map_or_else(classify, Reply::Ok)
            }
            Self::Http(stream, node) => call_http(stream, node, method, request, target)
                .await
                .unwrap_or_else(|error| Reply::Undecided(error.to_string())),
        }
    }
}

fn lock_message(request: &LockRequest) -> v1::MutexLockRequest {
    v1::MutexLockRequest {
        name: request.name.clone(),
        request_id: request.id.clone(),
        ttl_ms: request.ttl_ms,
        try_lock: request.wait == Wait::Try,
        owner: request.owner.clone(),
        shared: request.mode == Mode::Shared,
        limit: if let Mode::Permits { limit, .. } = request.mode { limit } else { 0 },
        ..Default::default()
    }
}

async fn call_grpc(
    mut stub: MutexServiceClient<AuthChannel>,
    method: Method,
    request: &LockRequest,
    Target { request_id, handle }: Target,
) -> tonic::Result<Success> {
    match method {
        Method::Lock => {
            let mut message = Request::new(lock_message(request));
            if let Wait::ForMs(ms) = request.wait {
                message.set_timeout(Duration::from_millis(ms));
            }
            let MutexLockResponse { handle, fencing_token, renew_after_ms, valid_for_ms, .. } =
                stub.lock(message).await?.into_inner();
            Ok(Success { handle, fencing_token, renew_after_ms, valid_for_ms })
        }
        Method::Renew => {
            let MutexRenewResponse { renew_after_ms, valid_for_ms } =
                stub.renew(v1::MutexRenewRequest { handle }).await?.into_inner();
            Ok(Success { renew_after_ms, valid_for_ms, ..Success::default() })
        }
        Method::Unlock => {
            stub.unlock(v1::MutexUnlockRequest { handle, request_id, exit_status: None }).await?;
            Ok(Success::default())
        }
    }
}

fn classify(status: Status) -> Reply {
    let error = format!("{:?}: {}", status.code(), status.message());
    match status.code() {
        Code::Aborted => Reply::Busy,
        Code::NotFound => Reply::Lost,
        Code::InvalidArgument
        | Code::FailedPrecondition
        | Code::ResourceExhausted
        | Code::Unauthenticated
        | Code::PermissionDenied => Reply::Rejected(error),
        _ => Reply::Undecided(error),
    }
}

async fn call_http(
    mut stream: Box<dyn ByteStream>,
    node: u64,
    method: Method,
    request: &LockRequest,
    Target { request_id, handle }: Target,
) -> Result<Reply> {
    let (path, body) = match method {
        Method::Lock => {
            let v1::MutexLockRequest { name, request_id, ttl_ms, try_lock, owner, shared, limit, .. } =
                lock_message(request);
            let mut body = json!({
                "name": name, "ttl_ms": ttl_ms, "try_lock": try_lock, "owner": owner, "shared": shared, "limit": limit,
                "request_id": request_id,
            });
            if let Wait::ForMs(ms) = request.wait {
                body["wait_ms"] = ms.into();
            }
            ("lock", body.to_string())
        }
        Method::Renew => ("renew", json!({ "handle": handle }).to_string()),
        Method::Unlock => ("unlock", json!({ "handle": handle, "request_id": request_id }).to_string()),
    };
    let message = format!(
        "POST /v1/mutex/{path} HTTP/1.1\r\nHost: {}\r\nConnection: close\r\n\
         Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        http_address(node),
        body.len()
    );
    stream.write_all(message.as_bytes()).await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    let (head, body) = response.split_once("\r\n\r\n").context("the connection was closed")?;
    Ok(match head.split(' ').nth(1).context("the response has no status")?.parse()? {
        200_u16 => Reply::Ok(parse_success(&serde_json::from_str(body)?)?),
        409 if body.contains("LOCK_BUSY") => Reply::Busy,
        410 => Reply::Lost,
        400 | 401 | 403 | 409 | 413 | 415 | 429 => Reply::Rejected(body.to_owned()),
        _ => Reply::Undecided(body.to_owned()),
    })
}

fn parse_success(body: &Value) -> Result<Success> {
    let ms = |field: &str| u32::try_from(body[field].as_u64().unwrap_or(0));
    Ok(Success {
        handle: body["handle"].as_str().unwrap_or_default().to_owned(),
        fencing_token: body["fencing_token"].as_str().unwrap_or("0").parse()?,
        renew_after_ms: ms("renew_after_ms")?,
        valid_for_ms: ms("valid_for_ms")?,
    })
}
