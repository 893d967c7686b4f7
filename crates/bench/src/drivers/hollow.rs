//! A gRPC server that answers acquires and releases at once, without a log, tables or checks. It shows what unary calls
//! of these messages cost, and so the most that any service can do with them.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::Stream;
use leasehold_cli::exit::{Exit, Failure};
use leasehold_proto::v1::acquire_response::Result as Told;
use leasehold_proto::v1::lock_service_server::{LockService, LockServiceServer};
use leasehold_proto::v1::{self, AcquireRequest, AcquireResponse, Grant, Granted, ReleaseRequest, ReleaseResponse};
use tonic::transport::Server;
use tonic::{Request, Response, Status, Streaming};

#[derive(Debug, clap::Args)]
pub struct HollowArgs {
    #[arg(long, value_name = "HOST:PORT")]
    listen: SocketAddr,
}

/// Serves until it is killed.
pub(crate) async fn run(args: HollowArgs) -> Result<Exit, Failure> {
    let served = Server::builder().add_service(LockServiceServer::new(Hollow::default())).serve(args.listen).await;
    served.map(|()| Exit::Ok).map_err(|error| Failure::internal(error.to_string()))
}

#[derive(Debug, Default)]
struct Hollow {
    token: AtomicU64,
}

type Answered<T> = Result<Response<T>, Status>;

fn not_here<T>() -> Answered<T> {
    Err(Status::unimplemented("this server only supports acquire and release"))
}

#[tonic::async_trait]
impl LockService for Hollow {
    type ConnectStream = Pin<Box<dyn Stream<Item = Result<v1::ConnectResponse, Status>> + Send>>;
    type WatchStream = Pin<Box<dyn Stream<Item = Result<v1::WatchResponse, Status>> + Send>>;

    async fn acquire(&self, request: Request<AcquireRequest>) -> Answered<AcquireResponse> {
        let AcquireRequest { locks, ttl_ms, .. } = request.into_inner();
        let token = self.token.fetch_add(1, Ordering::Relaxed) + 1;
        let grants = locks.into_iter().map(|lock| Grant { name: lock.name, token, ..Grant::default() }).collect();
        let granted = Granted { lease: format!("{token:032x}"), grants, ttl_ms, ..Granted::default() };
        Ok(Response::new(AcquireResponse { result: Some(Told::Granted(granted)) }))
    }

    async fn release(&self, _: Request<ReleaseRequest>) -> Answered<ReleaseResponse> {
        Ok(Response::new(ReleaseResponse { released: true, ..ReleaseResponse::default() }))
    }

    async fn connect(&self, _: Request<Streaming<v1::ConnectRequest>>) -> Answered<Self::ConnectStream> {
        not_here()
    }

    async fn watch(&self, _: Request<v1::WatchRequest>) -> Answered<Self::WatchStream> {
        not_here()
    }

    async fn cancel_acquire(&self, _: Request<v1::CancelAcquireRequest>) -> Answered<v1::CancelAcquireResponse> {
        not_here()
    }

    async fn renew(&self, _: Request<v1::RenewRequest>) -> Answered<v1::RenewResponse> {
        not_here()
    }

    async fn close_lease(&self, _: Request<v1::CloseLeaseRequest>) -> Answered<v1::CloseLeaseResponse> {
        not_here()
    }

    async fn open_session(&self, _: Request<v1::OpenSessionRequest>) -> Answered<v1::OpenSessionResponse> {
        not_here()
    }

    async fn set_value(&self, _: Request<v1::SetValueRequest>) -> Answered<v1::SetValueResponse> {
        not_here()
    }

    async fn force_release(&self, _: Request<v1::ForceReleaseRequest>) -> Answered<v1::ForceReleaseResponse> {
        not_here()
    }

    async fn get(&self, _: Request<v1::GetRequest>) -> Answered<v1::GetResponse> {
        not_here()
    }

    async fn list(&self, _: Request<v1::ListRequest>) -> Answered<v1::ListResponse> {
        not_here()
    }

    async fn history(&self, _: Request<v1::HistoryRequest>) -> Answered<v1::HistoryResponse> {
        not_here()
    }

    async fn check_token(&self, _: Request<v1::CheckTokenRequest>) -> Answered<v1::CheckTokenResponse> {
        not_here()
    }

    async fn get_session(&self, _: Request<v1::GetSessionRequest>) -> Answered<v1::GetSessionResponse> {
        not_here()
    }

    async fn list_sessions(&self, _: Request<v1::ListSessionsRequest>) -> Answered<v1::ListSessionsResponse> {
        not_here()
    }
}
