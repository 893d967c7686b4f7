//! `leasehold.v1.ClusterService`: cluster status, format level, limits, settings, leadership and lock activity.

use leasehold_proto::v1;
use leasehold_proto::v1::cluster_service_server::ClusterService;
use tonic::{Request, Response, Status, Streaming};

use super::GrpcHandler;
use super::unary::{admin_handlers, authenticate};
use crate::accept::call_limits;
use crate::calls::context::CallTiming;
use crate::error::status;
use crate::metrics::Api;
use crate::quota::WaitNeed;

#[tonic::async_trait]
impl ClusterService for GrpcHandler {
    async fn status(&self, request: Request<v1::StatusRequest>) -> Result<Response<v1::StatusResponse>, Status> {
        let client = authenticate(Api::Grpc, &request, &self.calls);
        if self.calls.admin.authorize_status(&client).is_err() {
            return Ok(Response::new(self.calls.admin.public_status(request.into_inner().known_addresses)));
        }
        let permit = call_limits::try_acquire_status_wait_permit(&request).filter(|_| request.get_ref().wait_ms > 0);
        let memory = &self.calls.context.quotas().call_memory;
        let permit =
            permit.and_then(|permit| Some((permit, memory.try_reserve_wait(Api::Grpc, WaitNeed::Optional).ok()?)));
        if permit.is_some() {
            let changed = self.calls.admin.wait_for_address_change(request.get_ref());
            let _stopped = self.stop.run_until_cancelled(changed).await;
        }
        let status = if request.get_ref().with_redis_rejections {
            self.calls.admin.status_with_api_reports(&client).await
        } else {
            self.calls.admin.cluster_status().await
        };
        Ok(Response::new(v1::StatusResponse { waits: permit.is_some(), ..status }))
    }

    async fn init(&self, request: Request<Streaming<v1::InitRequest>>) -> Result<Response<v1::InitResponse>, Status> {
        let time = CallTiming::from_metadata(request.metadata(), self.calls.context.options());
        let client = authenticate(Api::Grpc, &request, &self.calls);
        let result = self.calls.admin.init(request.into_inner(), time, client).await;
        result.map(Response::new).map_err(|error| status::to_status(&error))
    }

    admin_handlers! {
        raise_level(v1::RaiseLevelRequest) -> v1::RaiseLevelResponse = admin.raise_level;
        transfer_leader(v1::TransferLeaderRequest) -> v1::TransferLeaderResponse = admin.transfer_leader;
        get_limits(v1::GetLimitsRequest) -> v1::GetLimitsResponse = admin.get_limits, audit_denial_as "get_limits";
        set_limits(v1::SetLimitsRequest) -> v1::SetLimitsResponse = admin.set_limits;
        remove_node(v1::RemoveNodeRequest) -> v1::RemoveNodeResponse = admin.remove_node;
        shorten_grace_period(v1::ShortenGracePeriodRequest) -> v1::ShortenGracePeriodResponse = admin.shorten_grace_period;
        list_settings(v1::ListSettingsRequest) -> v1::ListSettingsResponse = admin.list_settings,
            audit_denial_as "list_settings";
        change_setting(v1::ChangeSettingRequest) -> v1::ChangeSettingResponse = admin.change_setting;
        list_redis_moves(v1::ListRedisMovesRequest) -> v1::ListRedisMovesResponse = admin.list_redis_moves,
            audit_denial_as "list_redis_moves";
        set_redis_move(v1::SetRedisMoveRequest) -> v1::SetRedisMoveResponse = admin.set_redis_move;
        finish_redis_move(v1::SetRedisMoveRequest) -> v1::SetRedisMoveResponse = admin.finish_redis_move;
        list_tracked(v1::ListTrackedRequest) -> v1::ListTrackedResponse = statistics.list_tracked,
            audit_denial_as "list_tracked";
        list_metrics_labels(v1::ListMetricsLabelsRequest) -> v1::ListMetricsLabelsResponse = statistics.list_metrics_labels,
            audit_denial_as "list_metrics_labels";
        top(v1::TopRequest) -> v1::TopResponse = statistics.top, audit_denial_as "top";
        trends(v1::TrendsRequest) -> v1::TrendsResponse = statistics.trends, audit_denial_as "trends";
        latency(v1::LatencyRequest) -> v1::LatencyResponse = statistics.latency, audit_denial_as "latency";
    }

    async fn backup(&self, request: Request<v1::BackupRequest>) -> Result<Response<v1::BackupResponse>, Status> {
        let time = CallTiming::from_metadata(request.metadata(), self.calls.context.options());
        let client = authenticate(Api::Grpc, &request, &self.calls);
        let result =
            self.calls.admin.backup(time, client).await.inspect_err(|error| client.audit_if_denied(error, "backup"));
        result.map(Response::new).map_err(|error| status::to_status(&error))
    }
}
