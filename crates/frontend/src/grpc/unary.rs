//! Setup and teardown of unary calls, shared by all services.
//!
//! `#[tonic::async_trait]` does not rewrite macro output, so the macros here spell out the signature that it would
//! generate for an `async fn`.

use futures_util::future::BoxFuture;
use leasehold_state_machine::Principal;
use tonic::{Request, Response, Result};

use crate::accept::call_limits;
use crate::auth::{ClientContext, bearer_token, principal_for_token};
use crate::calls::Calls;
use crate::calls::context::{CallTimer, CallTiming};
use crate::error::{CallError, status};
use crate::metrics::Api;

/// The future that a unary handler returns.
pub(super) type ResponseFuture<'f, T> = BoxFuture<'f, Result<Response<T>>>;

/// Identifies the client of a gRPC call.
pub(super) fn authenticate<T>(api: Api, request: &Request<T>, calls: &Calls) -> ClientContext {
    let authorization = request.metadata().get("authorization").map(|value| value.as_encoded_bytes());
    let principal = match authorization.and_then(bearer_token) {
        _ if call_limits::has_cluster_secret(request) => Some(Principal::ClusterSecret),
        Some(token) => principal_for_token(token, &calls.context.state()),
        None => None,
    };
    ClientContext::new(api, call_limits::remote_address(request), principal)
}

/// Authenticates the client and starts counting and timing the call.
pub(super) fn begin_call<T>(
    calls: &Calls,
    name: &'static str,
    request: Request<T>,
) -> (CallTimer, CallTiming, ClientContext, T) {
    let client = authenticate(Api::Grpc, &request, calls);
    client.count_if_anonymous();
    let time = CallTiming::from_metadata(request.metadata(), calls.context.options());
    (CallTimer::start(Api::Grpc, name), time, client, request.into_inner())
}

/// Records the result of a call and converts it to a gRPC response.
pub(super) fn finish_call<T>(
    call: CallTimer,
    client: &ClientContext,
    result: Result<T, CallError>,
) -> Result<Response<T>> {
    call.finish(client, &result);
    result.map(Response::new).map_err(|error| status::to_status(&error))
}

/// Defines handlers that forward to the method of the same name in one job of [`Calls`], and count the call under that name.
macro_rules! instrumented_handlers {
    ($($job:ident.$name:ident($request:ty) -> $response:ty;)+) => {$(
        fn $name<'a, 'f>(&'a self, request: tonic::Request<$request>) -> $crate::grpc::unary::ResponseFuture<'f, $response>
        where
            'a: 'f,
            Self: 'f,
        {
            Box::pin(async move {
                let (call, time, caller, message) = $crate::grpc::unary::begin_call(&self.calls, stringify!($name), request);
                $crate::grpc::unary::finish_call(call, &caller, self.calls.$job.$name(message, time, caller).await)
            })
        }
    )+};
}

/// Defines handlers that forward to the job and method named after the `=`, and do not count the call. With
/// `audit_denial_as`, the handler writes a denial to the audit log under that name.
macro_rules! admin_handlers {
    ($($name:ident($request:ty) -> $response:ty = $job:ident.$method:ident $(, audit_denial_as $audited:literal)?;)+) => {$(
        fn $name<'a, 'f>(&'a self, request: tonic::Request<$request>) -> $crate::grpc::unary::ResponseFuture<'f, $response>
        where
            'a: 'f,
            Self: 'f,
        {
            Box::pin(async move {
                let time = $crate::calls::context::CallTiming::from_metadata(request.metadata(), self.calls.context.options());
                let caller = $crate::grpc::unary::authenticate($crate::metrics::Api::Grpc, &request, &self.calls);
                let result = self.calls.$job.$method(request.into_inner(), time, caller).await;
                $(let result = result.inspect_err(|error| caller.audit_if_denied(error, $audited));)?
                result.map(tonic::Response::new).map_err(|error| $crate::error::status::to_status(&error))
            })
        }
    )+};
}

pub(super) use {admin_handlers, instrumented_handlers};
