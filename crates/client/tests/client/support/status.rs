//! The cluster service of a fake node.

use std::sync::{Arc, Mutex};

use leasehold_proto::v1;
use leasehold_proto::v1::cluster_service_server::ClusterService;
use tonic::{Request, Response, Status};

pub(super) struct FakeClusterService(pub(super) Arc<Mutex<v1::StatusResponse>>);

#[tonic::async_trait]
impl ClusterService for FakeClusterService {
    async fn status(&self, _: Request<v1::StatusRequest>) -> Result<Response<v1::StatusResponse>, Status> {
        Ok(Response::new(self.0.lock().unwrap().clone()))
    }

    async fn init(&self, _: Request<tonic::Streaming<v1::InitRequest>>) -> Result<Response<v1::InitResponse>, Status> {
        Err(Status::unimplemented("no test asks for it"))
    }

    async fn raise_level(&self, _: Request<v1::RaiseLevelRequest>) -> Result<Response<v1::RaiseLevelResponse>, Status> {
        Err(Status::unimplemented("no test asks for it"))
    }

    async fn transfer_leader(
        &self,
        _: Request<v1::TransferLeaderRequest>,
    ) -> Result<Response<v1::TransferLeaderResponse>, Status> {
        Err(Status::unimplemented("no test asks for it"))
    }

    async fn shorten_grace_period(
        &self,
        _: Request<v1::ShortenGracePeriodRequest>,
    ) -> Result<Response<v1::ShortenGracePeriodResponse>, Status> {
        Err(Status::unimplemented("no test asks for it"))
    }

    async fn remove_node(&self, _: Request<v1::RemoveNodeRequest>) -> Result<Response<v1::RemoveNodeResponse>, Status> {
        // The `leader` field selects the fake's behavior. If it is set, act as if the removal succeeded and its
        // response was lost. Otherwise, report that the node does not exist, as a retry of that removal would.
        let has_leader = self.0.lock().unwrap().leader.is_some();
        Err(if has_leader {
            Status::deadline_exceeded("timed out")
        } else {
            Status::failed_precondition("no such node")
        })
    }

    async fn get_limits(&self, _: Request<v1::GetLimitsRequest>) -> Result<Response<v1::GetLimitsResponse>, Status> {
        Err(Status::unimplemented("no test asks for it"))
    }

    async fn set_limits(&self, _: Request<v1::SetLimitsRequest>) -> Result<Response<v1::SetLimitsResponse>, Status> {
        Err(Status::unimplemented("no test asks for it"))
    }

    async fn list_settings(
        &self,
        _: Request<v1::ListSettingsRequest>,
    ) -> Result<Response<v1::ListSettingsResponse>, Status> {
        Err(Status::unimplemented("not used by any test"))
    }

    async fn change_setting(
        &self,
        _: Request<v1::ChangeSettingRequest>,
    ) -> Result<Response<v1::ChangeSettingResponse>, Status> {
        Err(Status::unimplemented("not used by any test"))
    }

    async fn list_redis_moves(
        &self,
        _: Request<v1::ListRedisMovesRequest>,
    ) -> Result<Response<v1::ListRedisMovesResponse>, Status> {
        Err(Status::unimplemented("not used by any test"))
    }

    async fn set_redis_move(
        &self,
        _: Request<v1::SetRedisMoveRequest>,
    ) -> Result<Response<v1::SetRedisMoveResponse>, Status> {
        Err(Status::unimplemented("not used by any test"))
    }

    async fn finish_redis_move(
        &self,
        _: Request<v1::SetRedisMoveRequest>,
    ) -> Result<Response<v1::SetRedisMoveResponse>, Status> {
        Err(Status::unimplemented("not used by any test"))
    }

    async fn list_tracked(
        &self,
        _: Request<v1::ListTrackedRequest>,
    ) -> Result<Response<v1::ListTrackedResponse>, Status> {
        Err(Status::unimplemented("not used by any test"))
    }

    async fn list_metrics_labels(
        &self,
        _: Request<v1::ListMetricsLabelsRequest>,
    ) -> Result<Response<v1::ListMetricsLabelsResponse>, Status> {
        Err(Status::unimplemented("not used by any test"))
    }

    async fn top(&self, _: Request<v1::TopRequest>) -> Result<Response<v1::TopResponse>, Status> {
        Err(Status::unimplemented("not used by any test"))
    }

    async fn trends(&self, _: Request<v1::TrendsRequest>) -> Result<Response<v1::TrendsResponse>, Status> {
        Err(Status::unimplemented("not used by any test"))
    }

    async fn latency(&self, _: Request<v1::LatencyRequest>) -> Result<Response<v1::LatencyResponse>, Status> {
        Err(Status::unimplemented("not used by any test"))
    }

    async fn backup(&self, _: Request<v1::BackupRequest>) -> Result<Response<v1::BackupResponse>, Status> {
        Err(Status::unimplemented("no test asks for it"))
    }
}
