//! `leasehold.v1.MutexService`: `Lock`, `Renew` and `Unlock`, which return OK only for yes.

use leasehold_proto::v1;
use leasehold_proto::v1::mutex_service_server::MutexService;
use tonic::{Request, Response, Result};

use super::GrpcHandler;
use super::unary::{begin_call, finish_call};
use crate::accept::call_limits;
use crate::calls::context::LockDeadlines;
use crate::calls::locks::{LockOptions, WaitRoom};

/// Set by a channel that retries a call under its retry policy.
const PREVIOUS_ATTEMPTS_HEADER: &str = "grpc-previous-rpc-attempts";

#[tonic::async_trait]
impl MutexService for GrpcHandler {
    async fn lock(&self, request: Request<v1::MutexLockRequest>) -> Result<Response<v1::MutexLockResponse>> {
        let may_wait = !request.get_ref().try_lock;
        let permit = if may_wait { call_limits::acquire_wait_permit(&request) } else { Ok(None) };
        let deadlines = LockDeadlines::from_metadata(request.metadata());
        let (wait_end, deadline) = deadlines.map(|deadlines| (deadlines.wait_end, deadlines.response)).unzip();
        let is_retry = request.metadata().contains_key(PREVIOUS_ATTEMPTS_HEADER);
        let (call, time, client, message) =
            begin_call(&self.calls, if may_wait { "lock_wait" } else { "try_lock" }, request);
        let options = LockOptions { arrived_at: time.started_at(), wait_end, deadline, is_retry };
        let locked = self.calls.locks.lock_mutex(message, options, WaitRoom::of(&permit), client).await;
        finish_call(call, &client, locked)
    }

    async fn renew(&self, request: Request<v1::MutexRenewRequest>) -> Result<Response<v1::MutexRenewResponse>> {
        let (call, time, client, message) = begin_call(&self.calls, "renew", request);
        finish_call(call, &client, self.calls.locks.renew_mutex(message, time, client).await)
    }

    async fn unlock(&self, request: Request<v1::MutexUnlockRequest>) -> Result<Response<v1::MutexUnlockResponse>> {
        let (call, time, client, message) = begin_call(&self.calls, "unlock", request);
        finish_call(call, &client, self.calls.locks.unlock_mutex(message, time, client).await)
    }
}
