//! The gRPC health service, with a `Watch` that follows the specification: watching an unknown service reports
//! `SERVICE_UNKNOWN` and keeps the stream open. tonic's implementation would end the call.

use std::future::ready;
use std::pin::Pin;

use futures_util::{Stream, StreamExt, stream};
use tonic::{Code, Request, Response, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse, health_server};
use tonic_health::server::HealthService;

/// Wraps tonic's health service and overrides `Watch`.
pub(super) struct HealthHandler(pub(super) HealthService);

#[tonic::async_trait]
impl health_server::Health for HealthHandler {
    type WatchStream = Pin<Box<dyn Stream<Item = Result<HealthCheckResponse, Status>> + Send>>;

    async fn check(&self, request: Request<HealthCheckRequest>) -> Result<Response<HealthCheckResponse>, Status> {
        health_server::Health::check(&self.0, request).await
    }

    async fn watch(&self, request: Request<HealthCheckRequest>) -> Result<Response<Self::WatchStream>, Status> {
        match health_server::Health::watch(&self.0, request).await {
            Ok(updates) => Ok(updates.map(|updates| updates.boxed())),
            Err(status) if status.code() == Code::NotFound => {
                // Services are never added later, so nothing more is sent. The stream ends when the node's overall
                // health stream does.
                let node_health = Request::new(HealthCheckRequest::default());
                let node_health = health_server::Health::watch(&self.0, node_health).await?.into_inner();
                let unknown = HealthCheckResponse { status: ServingStatus::ServiceUnknown.into() };
                let messages = stream::once(ready(Ok(unknown))).chain(node_health.filter(|_| ready(false)));
                Ok(Response::new(messages.boxed()))
            }
            Err(status) => Err(status),
        }
    }
}
