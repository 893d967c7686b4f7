//! A gRPC server that responds to `Lock` and `Unlock` immediately, with no log, state or validation. It isolates the
//! cost of the unary calls themselves, so its throughput is an upper bound for any real service that uses the same
//! messages.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};

use leasehold_command_io::exit::{Exit, Failure};
use leasehold_proto::v1;
use leasehold_proto::v1::mutex_service_server::{MutexService, MutexServiceServer};
use tonic::transport::Server;
use tonic::{Request, Response, Result, Status};

/// The length of a real handle for the benchmark's lock names.
const HANDLE_BYTES: usize = 96;

#[derive(Debug, clap::Args)]
pub struct NoopServerArgs {
    #[arg(long, value_name = "HOST:PORT")]
    listen: SocketAddr,
}

/// Serves until the process is killed.
pub(crate) async fn run(args: NoopServerArgs) -> Result<Exit, Failure> {
    let result =
        Server::builder().add_service(MutexServiceServer::new(NoopMutexService::default())).serve(args.listen).await;
    result.map(|()| Exit::Ok).map_err(|error| Failure::internal(error.to_string()))
}

#[derive(Debug, Default)]
struct NoopMutexService {
    last_token: AtomicU64,
}

#[tonic::async_trait]
impl MutexService for NoopMutexService {
    async fn lock(&self, request: Request<v1::MutexLockRequest>) -> Result<Response<v1::MutexLockResponse>> {
        let ttl_ms = request.into_inner().ttl_ms;
        Ok(Response::new(v1::MutexLockResponse {
            handle: "0".repeat(HANDLE_BYTES),
            priority: 0,
            fencing_token: self.last_token.fetch_add(1, Ordering::Relaxed) + 1,
            renew_after_ms: ttl_ms / 3,
            valid_for_ms: ttl_ms,
            slot: None,
        }))
    }

    async fn renew(&self, _: Request<v1::MutexRenewRequest>) -> Result<Response<v1::MutexRenewResponse>> {
        Err(Status::unimplemented("this server only supports Lock and Unlock"))
    }

    async fn unlock(&self, _: Request<v1::MutexUnlockRequest>) -> Result<Response<v1::MutexUnlockResponse>> {
        Ok(Response::new(v1::MutexUnlockResponse {}))
    }
}
