//! A gRPC server that responds to acquires and releases immediately, with no log, state or validation. It isolates the
//! cost of the unary calls themselves, so its throughput is an upper bound for any real service that uses the same
//! messages.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::Stream;
use leasehold_cli_support::exit::{Exit, Failure};
use leasehold_proto::v1::acquire_response::Result as AcquireResult;
use leasehold_proto::v1::lock_service_server::{LockService, LockServiceServer};
use leasehold_proto::v1::{self, AcquireRequest, AcquireResponse, Grant, Granted, ReleaseRequest, ReleaseResponse};
use tonic::transport::Server;
use tonic::{Request, Response, Status, Streaming};

#[derive(Debug, clap::Args)]
pub struct NoopServerArgs {
    #[arg(long, value_name = "HOST:PORT")]
    listen: SocketAddr,
}

/// Serves until the process is killed.
pub(crate) async fn run(args: NoopServerArgs) -> Result<Exit, Failure> {
    let result =
        Server::builder().add_service(LockServiceServer::new(NoopLockService::default())).serve(args.listen).await;
    result.map(|()| Exit::Ok).map_err(|error| Failure::internal(error.to_string()))
}

#[derive(Debug, Default)]
struct NoopLockService {
    last_token: AtomicU64,
}

type RpcResult<T> = Result<Response<T>, Status>;

fn unimplemented_rpc<T>() -> RpcResult<T> {
    Err(Status::unimplemented("this server only supports acquire and release"))
}

#[tonic::async_trait]
impl LockService for NoopLockService {
    type ConnectStream = Pin<Box<dyn Stream<Item = Result<v1::ConnectResponse, Status>> + Send>>;
    type WatchStream = Pin<Box<dyn Stream<Item = Result<v1::WatchResponse, Status>> + Send>>;

    async fn acquire(&self, request: Request<AcquireRequest>) -> RpcResult<AcquireResponse> {
        let AcquireRequest { locks, ttl_ms, .. } = request.into_inner();
        let token = self.last_token.fetch_add(1, Ordering::Relaxed) + 1;
        let grants = locks.into_iter().map(|lock| Grant { name: lock.name, token, ..Grant::default() }).collect();
        let granted = Granted { lease: format!("{token:032x}"), grants, ttl_ms, ..Granted::default() };
        Ok(Response::new(AcquireResponse { result: Some(AcquireResult::Granted(granted)) }))
    }

    async fn release(&self, _: Request<ReleaseRequest>) -> RpcResult<ReleaseResponse> {
        Ok(Response::new(ReleaseResponse { released: true, ..ReleaseResponse::default() }))
    }

    async fn connect(&self, _: Request<Streaming<v1::ConnectRequest>>) -> RpcResult<Self::ConnectStream> {
        unimplemented_rpc()
    }

    async fn watch(&self, _: Request<v1::WatchRequest>) -> RpcResult<Self::WatchStream> {
        unimplemented_rpc()
    }

    async fn cancel_acquire(&self, _: Request<v1::CancelAcquireRequest>) -> RpcResult<v1::CancelAcquireResponse> {
        unimplemented_rpc()
    }

    async fn renew(&self, _: Request<v1::RenewRequest>) -> RpcResult<v1::RenewResponse> {
        unimplemented_rpc()
    }

    async fn close_lease(&self, _: Request<v1::CloseLeaseRequest>) -> RpcResult<v1::CloseLeaseResponse> {
        unimplemented_rpc()
    }

    async fn open_session(&self, _: Request<v1::OpenSessionRequest>) -> RpcResult<v1::OpenSessionResponse> {
        unimplemented_rpc()
    }

    async fn set_value(&self, _: Request<v1::SetValueRequest>) -> RpcResult<v1::SetValueResponse> {
        unimplemented_rpc()
    }

    async fn force_release(&self, _: Request<v1::ForceReleaseRequest>) -> RpcResult<v1::ForceReleaseResponse> {
        unimplemented_rpc()
    }

    async fn get(&self, _: Request<v1::GetRequest>) -> RpcResult<v1::GetResponse> {
        unimplemented_rpc()
    }

    async fn list(&self, _: Request<v1::ListRequest>) -> RpcResult<v1::ListResponse> {
        unimplemented_rpc()
    }

    async fn get_leases(&self, _: Request<v1::GetLeasesRequest>) -> RpcResult<v1::GetLeasesResponse> {
        unimplemented_rpc()
    }

    async fn history(&self, _: Request<v1::HistoryRequest>) -> RpcResult<v1::HistoryResponse> {
        unimplemented_rpc()
    }

    async fn check_token(&self, _: Request<v1::CheckTokenRequest>) -> RpcResult<v1::CheckTokenResponse> {
        unimplemented_rpc()
    }

    async fn get_session(&self, _: Request<v1::GetSessionRequest>) -> RpcResult<v1::GetSessionResponse> {
        unimplemented_rpc()
    }

    async fn list_sessions(&self, _: Request<v1::ListSessionsRequest>) -> RpcResult<v1::ListSessionsResponse> {
        unimplemented_rpc()
    }
}
