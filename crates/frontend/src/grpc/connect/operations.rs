//! Stream operations that need more than submitting a single command and returning its outcome.

use leasehold_proto::v1::answer::Answer as Body;
use leasehold_proto::v1::operation::Operation as Request;

use super::response_queue::PendingResponse;
use crate::auth::ClientContext;
use crate::calls::Calls;
use crate::calls::context::{CallTimer, CallTiming};
use crate::calls::locks::{GuardedResponse, acquire_call_label};
use crate::error::CallError;

/// Maximum number of leases in a renewal whose response counts as small. A larger response counts against the limits on
/// unread bytes.
const SMALL_RENEWAL_LEASES_MAX: usize = 16;

pub(super) fn metric_label(request: &Request) -> &'static str {
    match request {
        Request::Acquire(message) => acquire_call_label(message),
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
    calls: &Calls,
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
    let body = match request {
        Request::Cancel(message) => calls.locks.cancel_acquire(message, time, client).await.map(Body::Cancel),
        Request::Renew(message) => calls.locks.renew(message, time, client).await.map(Body::Renew),
        Request::CloseLease(message) => calls.locks.close_lease(message, time, client).await.map(Body::CloseLease),
        Request::Get(message) => calls.reads.get(message, time, client).await.map(Body::Get),
        Request::List(message) => calls.reads.list(message, time, client).await.map(Body::List),
        Request::OpenSession(message) => calls.locks.open_session(message, time, client).await.map(Body::OpenSession),
        Request::SetValue(message) => calls.locks.set_value(message, time, client).await.map(Body::SetValue),
        Request::ForceRelease(message) => {
            calls.locks.force_release(message, time, client).await.map(Body::ForceRelease)
        }
        Request::CheckToken(message) => calls.reads.check_token(message, time, client).await.map(Body::CheckToken),
        Request::GetSession(message) => calls.reads.get_session(message, time, client).await.map(Body::GetSession),
        Request::ListSessions(message) => {
            calls.reads.list_sessions(message, time, client).await.map(Body::ListSessions)
        }
        Request::Acquire(_) | Request::Release(_) | Request::Watch(_) | Request::StopWatch(_) => {
            unreachable!("the adapter handles these itself")
        }
    };
    let is_large = may_be_large && body.is_ok();
    call.finish(&client, &body);
    let pending = PendingResponse::new(id, body.map(|body| (body, None)));
    if is_large { pending.mark_replaceable() } else { pending }
}

/// Records the result of an acquire and builds its response.
pub(super) fn finish_acquire(
    id: u64,
    call: CallTimer,
    client: &ClientContext,
    priority: i32,
    acquired: Result<GuardedResponse, CallError>,
) -> PendingResponse {
    match &acquired {
        Ok(acquired) => call.finish_with_label(acquired.result_label()),
        Err(error) => call.fail(client, error),
    }
    // A `Busy` or `Deadlock` response may be large, because it lists the holders or the cycle.
    let may_be_large = acquired.as_ref().is_ok_and(GuardedResponse::is_denied);
    let parts = acquired.map(|acquired| acquired.with_priority(priority).into_parts());
    let pending = PendingResponse::new(id, parts.map(|(response, guard)| (Body::Acquire(response), guard)));
    if may_be_large { pending.mark_replaceable() } else { pending }
}
