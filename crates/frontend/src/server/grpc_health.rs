//! The gRPC health service. tonic's implementation would keep a `Watch` open through a shutdown, and would end that of
//! an unknown service, which the specification keeps open.

use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use leasehold_consensus::Readiness;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse, health_server};

use crate::calls::context::NodeHealth;
use crate::error::CallError;
use crate::error::status::to_status;

const MUTEX_SERVICE: &str = "leasehold.v1.MutexService";
/// The services that have a health status. "" is the node as a whole.
const SERVICES: [&str; 7] = [
    "",
    MUTEX_SERVICE,
    "leasehold.v1.LockService",
    "leasehold.v1.HoldService",
    "leasehold.v1.ClusterService",
    "leasehold.v1.AccessService",
    "dapr.proto.runtime.v1.Dapr",
];

#[derive(Clone)]
pub(super) struct HealthHandler {
    pub(super) health: NodeHealth,
    pub(super) stop: CancellationToken,
}

impl HealthHandler {
    fn status(&self, service: &str) -> ServingStatus {
        if self.stop.is_cancelled() {
            return serving_status(service, &Readiness::NotReady(String::new()), false);
        }
        serving_status(service, &self.health.readiness(), self.health.is_cluster_unavailable())
    }
}

#[tonic::async_trait]
impl health_server::Health for HealthHandler {
    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    async fn check(&self, request: Request<HealthCheckRequest>) -> Result<Response<HealthCheckResponse>, Status> {
        match self.status(&request.get_ref().service) {
            ServingStatus::ServiceUnknown => Err(Status::not_found("service not registered")),
            status => Ok(Response::new(HealthCheckResponse { status: status.into() })),
        }
    }

    async fn watch(&self, request: Request<HealthCheckRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let (mut handler, service) = (self.clone(), request.into_inner().service);
        let updates = async_stream::stream! {
            let (mut reported, mut is_running) = (None, true);
            loop {
                let status = handler.status(&service);
                if reported.replace(status) != Some(status) {
                    yield Ok(HealthCheckResponse { status: status.into() });
                }
                if !is_running {
                    break;
                }
                is_running = handler.stop.run_until_cancelled(handler.health.changed()).await == Some(true);
            }
            yield Err(to_status(&CallError::Stopping));
        };
        Ok(Response::new(updates.boxed()))
    }
}

/// A channel with health checks sends nothing to a node that is not serving, and fails its calls with an error of its
/// own. `MutexService` therefore serves as long as holders can renew, or no other node would do better: its callers
/// then get the reason.
fn serving_status(service: &str, readiness: &Readiness, is_cluster_unavailable: bool) -> ServingStatus {
    match readiness {
        _ if !SERVICES.contains(&service) => ServingStatus::ServiceUnknown,
        Readiness::Ready => ServingStatus::Serving,
        Readiness::NoNewGrants(_) if service == MUTEX_SERVICE => ServingStatus::Serving,
        Readiness::Unavailable(_) if service == MUTEX_SERVICE && is_cluster_unavailable => ServingStatus::Serving,
        Readiness::NotReady(_) | Readiness::NoNewGrants(_) | Readiness::Unavailable(_) => ServingStatus::NotServing,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn serving_services(readiness: &Readiness) -> Vec<&'static str> {
        let is_serving = |service: &&str| serving_status(service, readiness, false) == ServingStatus::Serving;
        SERVICES.into_iter().filter(is_serving).collect()
    }

    #[test]
    fn only_mutex_service_is_serving_while_no_new_locks_are_granted() {
        let readiness = Readiness::NoNewGrants("node 2 belongs to another cluster".into());
        assert_eq!(serving_services(&readiness), [MUTEX_SERVICE]);
    }

    #[test]
    fn no_service_is_serving_on_a_joining_node() {
        assert!(serving_services(&Readiness::Unavailable("joining".into())).is_empty());
    }
}
