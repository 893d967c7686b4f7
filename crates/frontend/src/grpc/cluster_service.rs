//! `leasehold.v1.ClusterService`: the status of the cluster, its format level, its limits and its leader.

use std::sync::Arc;

use leasehold_proto::v1;
use leasehold_proto::v1::cluster_service_server::ClusterService;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use crate::accept::call_limits;
use crate::caller::Caller;
use crate::calls::{CallTime, Calls};
use crate::metrics::Door;
use crate::status;

pub(super) struct ClusterHandler {
    calls: Arc<Calls>,
    stop: CancellationToken,
}

impl ClusterHandler {
    /// Calls that wait end with `stop`.
    pub(super) fn new(calls: Arc<Calls>, stop: CancellationToken) -> Self {
        Self { calls, stop }
    }
}

#[tonic::async_trait]
impl ClusterService for ClusterHandler {
    async fn status(&self, request: Request<v1::StatusRequest>) -> Result<Response<v1::StatusResponse>, Status> {
        if self.calls.check_status(&Caller::of(Door::Grpc, &request, &self.calls)).is_err() {
            return Ok(Response::new(self.calls.public_status(request.into_inner().known_addresses)));
        }
        let permit = call_limits::permit_status_wait(&request).filter(|_| request.get_ref().wait_ms > 0);
        if permit.is_some() {
            let moved = self.calls.node_has_moved(request.get_ref());
            let _stopped = self.stop.run_until_cancelled(moved).await;
        }
        let status = self.calls.cluster_status().await;
        Ok(Response::new(v1::StatusResponse { waits: permit.is_some(), ..status }))
    }

    async fn raise_level(
        &self,
        request: Request<v1::RaiseLevelRequest>,
    ) -> Result<Response<v1::RaiseLevelResponse>, Status> {
        let time = CallTime::of_unary(request.metadata(), self.calls.options());
        let caller = Caller::of(Door::Grpc, &request, &self.calls);
        let raised = self.calls.raise_level(request.into_inner(), time, caller).await;
        raised.map(Response::new).map_err(|error| status::status(&error))
    }

    async fn transfer_leader(
        &self,
        request: Request<v1::TransferLeaderRequest>,
    ) -> Result<Response<v1::TransferLeaderResponse>, Status> {
        let time = CallTime::of_unary(request.metadata(), self.calls.options());
        let caller = Caller::of(Door::Grpc, &request, &self.calls);
        let transferred = self.calls.transfer_leader(request.into_inner(), time, caller).await;
        transferred.map(Response::new).map_err(|error| status::status(&error))
    }

    async fn get_limits(
        &self,
        request: Request<v1::GetLimitsRequest>,
    ) -> Result<Response<v1::GetLimitsResponse>, Status> {
        let time = CallTime::of_unary(request.metadata(), self.calls.options());
        let caller = Caller::of(Door::Grpc, &request, &self.calls);
        let limits = self.calls.get_limits(request.into_inner(), time, caller).await;
        let limits = limits.inspect_err(|error| caller.note(error, "get_limits"));
        limits.map(Response::new).map_err(|error| status::status(&error))
    }

    async fn set_limits(
        &self,
        request: Request<v1::SetLimitsRequest>,
    ) -> Result<Response<v1::SetLimitsResponse>, Status> {
        let time = CallTime::of_unary(request.metadata(), self.calls.options());
        let caller = Caller::of(Door::Grpc, &request, &self.calls);
        let changed = self.calls.set_limits(request.into_inner(), time, caller).await;
        changed.map(Response::new).map_err(|error| status::status(&error))
    }

    async fn backup(&self, request: Request<v1::BackupRequest>) -> Result<Response<v1::BackupResponse>, Status> {
        let time = CallTime::of_unary(request.metadata(), self.calls.options());
        let caller = Caller::of(Door::Grpc, &request, &self.calls);
        let saved = self.calls.backup(time, caller).await.inspect_err(|error| caller.note(error, "backup"));
        saved.map(Response::new).map_err(|error| status::status(&error))
    }

    async fn remove_node(
        &self,
        request: Request<v1::RemoveNodeRequest>,
    ) -> Result<Response<v1::RemoveNodeResponse>, Status> {
        let time = CallTime::of_unary(request.metadata(), self.calls.options());
        let caller = Caller::of(Door::Grpc, &request, &self.calls);
        let removed = self.calls.remove_node(request.into_inner(), time, caller).await;
        removed.map(Response::new).map_err(|error| status::status(&error))
    }
}
