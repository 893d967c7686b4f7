//! Stream operations that need more than submitting a single command and returning its outcome.

use leasehold_proto::v1::answer::Answer as Body;
use leasehold_proto::v1::operation::Operation as Request;

use super::response_queue::PendingResponse;
use crate::auth::ClientContext;
use crate::calls::{self, CallHandler, CallTimer, CallTiming, GuardedResponse};
use crate::error::CallError;

/// The response to a renewal of more leases than this counts as large.
const SMALL_RENEWAL_LEASES_MAX: usize = 16;

pub(super) fn metric_label(request: &Request) -> &'static str {
    match request {
        Request::Acquire(message) => calls::acquire_call_label(message),
        Request::Cancel(_) => "cancel_acquire",
        Request::Release(_) => "release",
        Request::Renew(_) => "renew",
        Request::CloseLease(_) => "close_lease",
        Request::Get(_) => "get",
        Request::List(_) => "list",
        Request::OpenSession(_) => "open_session",
        Request::SetValue(_) => "set_value",
        Request::ForceRelease(_) => "force_release",
        Request::CheckToken(_) => "check_token",
        Request::GetSession(_) => "get_session",
        Request::ListSessions(_) => "list_sessions",
        Request::Watch(_) | Request::StopWatch(_) => "watch",
    }
}

/// Executes any operation other than an acquire, a release or a watch.
pub(super) async fn execute(
    calls: &CallHandler,
    id: u64,
    call: CallTimer,
    request: Request,
    time: CallTiming,
    client: ClientContext,
) -> PendingResponse {
    let may_be_large = match &request {
        Request::Get(_) | Request::List(_) | Request::GetSession(_) | Request::ListSessions(_) => true,
        Request::Renew(renew) => renew.leases.len() > SMALL_RENEWAL_LEASES_MAX,
        _ => false,
    };
    let body = dispatch(calls, request, time, client).await;
    let is_large = may_be_large && body.is_ok();
    call.finish(&client, &body);
    let pending = PendingResponse::new(id, body.map(|body| (body, None)));
    if is_large { pending.mark_replaceable() } else { pending }
}

async fn dispatch(
    calls: &CallHandler,
    request: Request,
    time: CallTiming,
    client: ClientContext,
) -> Result<Body, CallError> {
    Ok(match request {
        Request::Cancel(message) => Body::Cancel(calls.cancel_acquire(message, time, client).await?),
        Request::Renew(message) => Body::Renew(calls.renew(message, time, client).await?),
        Request::CloseLease(message) => Body::CloseLease(calls.close_lease(message, time, client).await?),
        Request::Get(message) => Body::Get(calls.get(message, time, client).await?),
        Request::List(message) => Body::List(calls.list(message, time, client).await?),
        Request::OpenSession(message) => Body::OpenSession(calls.open_session(message, time, client).await?),
        Request::SetValue(message) => Body::SetValue(calls.set_value(message, time, client).await?),
        Request::ForceRelease(message) => Body::ForceRelease(calls.force_release(message, time, client).await?),
        Request::CheckToken(message) => Body::CheckToken(calls.check_token(message, time, client).await?),
        Request::GetSession(message) => Body::GetSession(calls.get_session(message, time, client).await?),
        Request::ListSessions(message) => Body::ListSessions(calls.list_sessions(message, time, client).await?),
        Request::Acquire(_) | Request::Release(_) | Request::Watch(_) | Request::StopWatch(_) => {
            unreachable!("the task of the stream carries these out itself")
        }
    })
}

/// Records the result of an acquire and builds its response.
pub(super) fn finish_acquire(
    id: u64,
    call: CallTimer,
    client: &ClientContext,
    acquired: Result<GuardedResponse, CallError>,
) -> PendingResponse {
    match &acquired {
        Ok(acquired) => call.finish_with_label(acquired.result_label()),
        Err(error) => call.fail(client, error),
    }
    // A denial lists the holders or a deadlock cycle.
    let may_be_large = acquired.as_ref().is_ok_and(GuardedResponse::is_denied);
    let pending = PendingResponse::new(
        id,
        acquired.map(|acquired| {
            let (response, guard) = acquired.into_parts();
            (Body::Acquire(response), guard)
        }),
    );
    if may_be_large { pending.mark_replaceable() } else { pending }
}
