//! `leasehold.v1.HoldService`: acquires and renews locks by repeating a single call.

use leasehold_proto::v1;
use leasehold_proto::v1::hold_service_server::HoldService;
use tonic::{Request, Response, Status};

use super::GrpcHandler;
use super::unary::{begin_call, finish_call, instrumented_handlers};
use crate::accept::call_limits;
use crate::calls::locks::{WaitRoom, hold_label};

#[tonic::async_trait]
impl HoldService for GrpcHandler {
    async fn hold(&self, request: Request<v1::HoldRequest>) -> Result<Response<v1::HoldResponse>, Status> {
        let may_wait = request.get_ref().wait_ms.is_some_and(|wait_ms| wait_ms > 0);
        let permit = if may_wait { call_limits::acquire_wait_permit(&request) } else { Ok(None) };
        let (call, time, client, message) =
            begin_call(&self.calls, hold_label(may_wait, request.get_ref().token != 0), request);
        finish_call(call, &client, self.calls.locks.hold(message, WaitRoom::of(&permit), time, client).await)
    }

    instrumented_handlers! {
        locks.end_hold(v1::EndHoldRequest) -> v1::EndHoldResponse;
    }
}
