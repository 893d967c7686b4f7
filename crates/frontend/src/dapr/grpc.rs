//! `dapr.proto.runtime.v1.Dapr` over gRPC.

use std::sync::Arc;

use leasehold_proto::dapr::dapr_server::{Dapr, DaprServer};
use leasehold_proto::dapr::unlock_response::Status as Unlock;
use leasehold_proto::dapr::{self, GetMetadataRequest, GetMetadataResponse};
use leasehold_state_machine::Principal;
use tonic::{Request, Response, Result, Status};

use super::DaprLocks;
use super::client::{APP_ID_HEADER, DaprClient, UNAUTHENTICATED_MESSAGE};
use super::error::DaprError;
use super::locks::DaprIdentity;
use super::tracked_call::TrackedCall;
use crate::accept::call_limits;
use crate::auth::{self, TOKEN_HEADER, bearer_token};
use crate::calls::context::CallTiming;
use crate::calls::locks::UnlockOutcome;
use crate::metrics::Api;

pub(crate) struct DaprGrpcService {
    locks: Arc<DaprLocks>,
    listener_app_id: Option<Arc<str>>,
}

/// Builds the service for one listener. `listener_app_id` is the app id configured for that listener, if any.
pub(crate) fn grpc_service(locks: Arc<DaprLocks>, listener_app_id: Option<Arc<str>>) -> DaprServer<DaprGrpcService> {
    DaprServer::new(DaprGrpcService { locks, listener_app_id })
}

impl DaprGrpcService {
    async fn begin_call<T>(&self, request: &Request<T>, call: &'static str) -> Result<(TrackedCall, CallTiming)> {
        let metadata = request.metadata();
        let time = CallTiming::from_metadata(metadata, self.locks.context.options());
        let bytes = |name| metadata.get(name).map(|value| value.as_encoded_bytes());
        let token = bytes(TOKEN_HEADER).or_else(|| bytes("authorization").and_then(bearer_token));
        let mut authenticated = self.locks.authenticate(token, time).await;
        if call_limits::has_cluster_secret(request) {
            authenticated.get_or_insert_default().principal = Some(Principal::ClusterSecret);
        }
        let is_authenticated = authenticated.is_some();
        let DaprIdentity { principal, app_id } = authenticated.unwrap_or_default();
        let address = call_limits::remote_address(request);
        let client = DaprClient {
            identity: auth::ClientContext::new(Api::DaprGrpc, address, principal),
            token_app_id: app_id,
            listener_app_id: self.listener_app_id.clone(),
            header_app_id: bytes(APP_ID_HEADER).map(<[u8]>::to_vec),
        };
        let tracked = TrackedCall::begin(client, call);
        if !is_authenticated {
            tracked.deny(token.is_some());
            return Err(Status::unauthenticated(UNAUTHENTICATED_MESSAGE));
        }
        Ok((tracked, time))
    }
}

fn fail_call<T>(tracked: TrackedCall, error: &DaprError) -> Result<Response<T>> {
    tracked.fail(error);
    Err(error.to_grpc_status())
}

/// Converts the result of an unlock to Dapr's status code.
pub(super) fn unlock_status(unlocked: UnlockOutcome) -> Unlock {
    match unlocked {
        UnlockOutcome::Released => Unlock::Success,
        UnlockOutcome::NotHeld => Unlock::LockDoesNotExist,
        UnlockOutcome::HeldByOther => Unlock::LockBelongsToOthers,
    }
}

/// Returns the metric label for the result of an unlock.
pub(super) fn unlock_result_label(unlocked: UnlockOutcome) -> &'static str {
    match unlocked {
        UnlockOutcome::Released => "ok",
        UnlockOutcome::NotHeld => "not_held",
        UnlockOutcome::HeldByOther => "held_by_other",
    }
}

/// Returns the metric label for the result of a try-lock.
pub(super) fn try_lock_result_label(success: bool) -> &'static str {
    if success { "ok" } else { "held" }
}

#[tonic::async_trait]
impl Dapr for DaprGrpcService {
    async fn try_lock_alpha1(&self, request: Request<dapr::TryLockRequest>) -> Result<Response<dapr::TryLockResponse>> {
        let (tracked, time) = self.begin_call(&request, "try_lock").await?;
        match self.locks.try_lock(&tracked.client, request.into_inner(), time).await {
            Ok(outcome) => {
                tracked.finish(try_lock_result_label(outcome.success));
                Ok(Response::new(dapr::TryLockResponse { success: outcome.mark_delivered() }))
            }
            Err(error) => fail_call(tracked, &error),
        }
    }

    async fn unlock_alpha1(&self, request: Request<dapr::UnlockRequest>) -> Result<Response<dapr::UnlockResponse>> {
        let (tracked, time) = self.begin_call(&request, "unlock").await?;
        match self.locks.unlock(&tracked.client, request.into_inner(), time).await {
            Ok(unlocked) => {
                tracked.finish(unlock_result_label(unlocked));
                Ok(Response::new(dapr::UnlockResponse { status: unlock_status(unlocked).into() }))
            }
            Err(error) => fail_call(tracked, &error),
        }
    }

    async fn get_metadata(&self, request: Request<GetMetadataRequest>) -> Result<Response<GetMetadataResponse>> {
        let (tracked, _) = self.begin_call(&request, "get_metadata").await?;
        let metadata = self.locks.metadata(&tracked.client);
        tracked.finish("ok");
        Ok(Response::new(metadata))
    }
}
