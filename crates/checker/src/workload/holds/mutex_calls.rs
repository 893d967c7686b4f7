//! The calls of `MutexService`, and their results as mutex.proto classifies them.

use std::time::Duration;

use leasehold_platform::net::AuthChannel;
use leasehold_proto::v1::{self, mutex_service_client::MutexServiceClient};
use tonic::{Code, Status};
use tonic_types::StatusExt;

use super::request::{Grant, Reply, Request, Step};
use crate::history::Mode;

/// Dropping the future cancels the call.
pub(super) async fn call(channel: AuthChannel, request: &Request, step: Step<'_>) -> Reply {
    try_call(MutexServiceClient::new(channel), request, step).await.unwrap_or_else(|status| classify(&status))
}

async fn try_call(
    mut stub: MutexServiceClient<AuthChannel>,
    request: &Request,
    step: Step<'_>,
) -> tonic::Result<Reply> {
    let request_id = request.id.clone().unwrap_or_default();
    match step {
        Step::Acquire { wait_ms } => {
            let mut message = tonic::Request::new(v1::MutexLockRequest {
                name: request.name.clone(),
                request_id,
                ttl_ms: u32::try_from(request.ttl_ms).unwrap_or(u32::MAX),
                try_lock: wait_ms.is_none(),
                owner: request.owner.to_string(),
                shared: request.mode == Mode::Shared,
                limit: if let Mode::Permits { limit, .. } = request.mode { limit } else { 0 },
                ..Default::default()
            });
            if let Some(wait_ms) = wait_ms {
                message.set_timeout(Duration::from_millis(wait_ms));
            }
            let v1::MutexLockResponse { handle, fencing_token: token, valid_for_ms, slot, .. } =
                stub.lock(message).await?.into_inner();
            Ok(Reply::Held(Grant { token, handle, slot, valid_for_ms: valid_for_ms.into() }))
        }
        Step::Renew(held) => {
            let renewed = stub.renew(v1::MutexRenewRequest { handle: held.handle.clone() }).await?.into_inner();
            Ok(Reply::Held(Grant { valid_for_ms: renewed.valid_for_ms.into(), ..held.clone() }))
        }
        Step::Release(held) => {
            let mut unlock = v1::MutexUnlockRequest { request_id, ..Default::default() };
            // Either the id or the handle is enough.
            if let Some(held) = held.filter(|held| request.id.is_none() || held.token.is_multiple_of(2)) {
                unlock = v1::MutexUnlockRequest { handle: held.handle.clone(), ..Default::default() };
            }
            stub.unlock(unlock).await.map(|_| Reply::Released)
        }
    }
}

fn classify(status: &Status) -> Reply {
    match status.code() {
        Code::Aborted => Reply::Busy,
        Code::NotFound => Reply::Lost,
        code @ (Code::InvalidArgument
        | Code::FailedPrecondition
        | Code::ResourceExhausted
        | Code::Unauthenticated
        | Code::PermissionDenied) => {
            let reason = status.get_details_error_info().map_or_else(|| format!("{code:?}"), |info| info.reason);
            Reply::Rejected { reason, message: status.message().to_owned() }
        }
        _ => Reply::Undecided,
    }
}
