//! The beginning and the end of a unary call, the same in all services.
//!
//! `#[tonic::async_trait]` does not rewrite the output of a macro, so the macros here write the signature that it
//! would generate for an `async fn`.

use futures_util::future::BoxFuture;
use leasehold_state_machine::Principal;
use tonic::{Request, Response, Status};

use crate::accept::call_limits;
use crate::auth::{Caller, bearer_token, named_by};
use crate::calls::{Call, CallTime, Calls};
use crate::error::{CallError, status};
use crate::metrics::Door;

/// The future that a unary handler returns.
pub(super) type Reply<'f, T> = BoxFuture<'f, Result<Response<T>, Status>>;

/// The caller of a gRPC call.
pub(super) fn authenticate<T>(door: Door, request: &Request<T>, calls: &Calls) -> Caller {
    let authorization = request.metadata().get("authorization").map(|value| value.as_encoded_bytes());
    let principal = match authorization.and_then(bearer_token) {
        _ if call_limits::proves_secret(request) => Some(Principal::Secret),
        Some(token) => named_by(token, &calls.node().state()),
        None => None,
    };
    Caller { door, address: call_limits::address(request), principal }
}

/// Begins to count and time a call, and finds out who calls.
pub(super) fn begin<T>(calls: &Calls, name: &'static str, request: Request<T>) -> (Call, CallTime, Caller, T) {
    let caller = authenticate(Door::Grpc, &request, calls);
    caller.count();
    let time = CallTime::of_unary(request.metadata(), calls.options());
    (Call::begin(Door::Grpc, name), time, caller, request.into_inner())
}

/// Counts a call that has ended, and makes its response.
pub(super) fn finish<T>(call: Call, caller: &Caller, result: Result<T, CallError>) -> Result<Response<T>, Status> {
    call.finish(caller, &result);
    result.map(Response::new).map_err(|error| status::status(&error))
}

/// Defines handlers that forward to the method of [`Calls`] with the same name, and count the call under that name.
macro_rules! counted_handlers {
    ($($name:ident($request:ty) -> $response:ty;)+) => {$(
        fn $name<'a, 'f>(&'a self, request: tonic::Request<$request>) -> $crate::grpc::unary::Reply<'f, $response>
        where
            'a: 'f,
            Self: 'f,
        {
            Box::pin(async move {
                let (call, time, caller, message) = $crate::grpc::unary::begin(&self.calls, stringify!($name), request);
                $crate::grpc::unary::finish(call, &caller, self.calls.$name(message, time, caller).await)
            })
        }
    )+};
}

/// Defines handlers that forward to the method of [`Calls`] after the `=`, and do not count the call. With
/// `audit_denial_as`, the handler writes a denial to the audit log under that name.
macro_rules! admin_handlers {
    ($($name:ident($request:ty) -> $response:ty = $method:ident $(, audit_denial_as $audited:literal)?;)+) => {$(
        fn $name<'a, 'f>(&'a self, request: tonic::Request<$request>) -> $crate::grpc::unary::Reply<'f, $response>
        where
            'a: 'f,
            Self: 'f,
        {
            Box::pin(async move {
                let time = $crate::calls::CallTime::of_unary(request.metadata(), self.calls.options());
                let caller = $crate::grpc::unary::authenticate($crate::metrics::Door::Grpc, &request, &self.calls);
                let result = self.calls.$method(request.into_inner(), time, caller).await;
                $(let result = result.inspect_err(|error| caller.note(error, $audited));)?
                result.map(tonic::Response::new).map_err(|error| $crate::error::status::status(&error))
            })
        }
    )+};
}

pub(super) use {admin_handlers, counted_handlers};
