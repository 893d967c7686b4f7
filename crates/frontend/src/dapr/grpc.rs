//! `dapr.proto.runtime.v1.Dapr` over gRPC.

use std::sync::Arc;

use leasehold_proto::dapr;
use leasehold_proto::dapr::dapr_server::{Dapr, DaprServer};
use leasehold_proto::dapr::unlock_response::Status as Unlock;
use leasehold_state_machine::Principal;
use tonic::{Request, Response, Status};

use super::Locks;
use super::caller::{APP_ID_HEADER, Caller, UNAUTHENTICATED};
use super::counted_call::CountedCall;
use super::error::DaprError;
use super::locks::Authenticated;
use crate::accept::call_limits::{self, REQUEST_BYTES_MAX};
use crate::auth::{self, TOKEN_HEADER, bearer_token};
use crate::calls::{CallTime, Unlocked};
use crate::metrics::Door;

pub(crate) struct Service {
    locks: Arc<Locks>,
    listener_app: Option<Arc<str>>,
}

/// The service on one port. `listener_app`: the application that connects there, if the port has one.
pub(crate) fn grpc_service(locks: Arc<Locks>, listener_app: Option<Arc<str>>) -> DaprServer<Service> {
    DaprServer::new(Service { locks, listener_app }).max_decoding_message_size(REQUEST_BYTES_MAX)
}

impl Service {
    async fn begin<T>(&self, request: &Request<T>, call: &'static str) -> Result<(CountedCall, CallTime), Status> {
        let metadata = request.metadata();
        let time = CallTime::of_unary(metadata, self.locks.calls().options());
        let bytes = |name| metadata.get(name).map(|value| value.as_encoded_bytes());
        let token = bytes(TOKEN_HEADER).or_else(|| bytes("authorization").and_then(bearer_token));
        let mut allowed = self.locks.authenticate(token, time).await;
        if call_limits::proves_secret(request) {
            allowed.get_or_insert_default().principal = Some(Principal::Secret);
        }
        let is_allowed = allowed.is_some();
        let Authenticated { principal, app } = allowed.unwrap_or_default();
        let caller = Caller {
            who: auth::Caller { door: Door::DaprGrpc, address: call_limits::address(request), principal },
            token_app: app,
            listener_app: self.listener_app.clone(),
            header_app: bytes(APP_ID_HEADER).map(<[u8]>::to_vec),
        };
        let counted = CountedCall::begin(caller, call);
        if !is_allowed {
            counted.deny(token.is_some());
            return Err(Status::unauthenticated(UNAUTHENTICATED));
        }
        Ok((counted, time))
    }
}

fn fail<T>(counted: CountedCall, error: &DaprError) -> Result<Response<T>, Status> {
    counted.fail(error);
    Err(error.status())
}

/// The result of an unlock, as Dapr numbers it.
pub(super) fn unlock_status(unlocked: Unlocked) -> Unlock {
    match unlocked {
        Unlocked::Released => Unlock::Success,
        Unlocked::NotHeld => Unlock::LockDoesNotExist,
        Unlocked::HeldByOther => Unlock::LockBelongsToOthers,
    }
}

/// The result of an unlock, for a counter.
pub(super) fn unlock_result(unlocked: Unlocked) -> &'static str {
    match unlocked {
        Unlocked::Released => "ok",
        Unlocked::NotHeld => "not_held",
        Unlocked::HeldByOther => "held_by_other",
    }
}

/// The result of a try, for a counter.
pub(super) fn try_result(success: bool) -> &'static str {
    if success { "ok" } else { "held" }
}

#[tonic::async_trait]
impl Dapr for Service {
    async fn try_lock_alpha1(
        &self,
        request: Request<dapr::TryLockRequest>,
    ) -> Result<Response<dapr::TryLockResponse>, Status> {
        let (counted, time) = self.begin(&request, "try_lock").await?;
        match self.locks.try_lock(counted.caller(), request.into_inner(), time).await {
            Ok(answer) => {
                counted.end(try_result(answer.success()));
                Ok(Response::new(dapr::TryLockResponse { success: answer.hand_out() }))
            }
            Err(error) => fail(counted, &error),
        }
    }

    async fn unlock_alpha1(
        &self,
        request: Request<dapr::UnlockRequest>,
    ) -> Result<Response<dapr::UnlockResponse>, Status> {
        let (counted, time) = self.begin(&request, "unlock").await?;
        match self.locks.unlock(counted.caller(), request.into_inner(), time).await {
            Ok(unlocked) => {
                counted.end(unlock_result(unlocked));
                Ok(Response::new(dapr::UnlockResponse { status: unlock_status(unlocked).into() }))
            }
            Err(error) => fail(counted, &error),
        }
    }

    async fn get_metadata(
        &self,
        request: Request<dapr::GetMetadataRequest>,
    ) -> Result<Response<dapr::GetMetadataResponse>, Status> {
        let (counted, _) = self.begin(&request, "get_metadata").await?;
        let metadata = self.locks.metadata(counted.caller());
        counted.end("ok");
        Ok(Response::new(metadata))
    }
}
