//! `leasehold.v1.AccessService`: who may use the cluster, and what for.

use std::sync::Arc;

use leasehold_proto::v1;
use leasehold_proto::v1::access_service_server::AccessService;
use tonic::{Request, Response, Status};

use crate::caller::Caller;
use crate::calls::{CallTime, Calls};
use crate::metrics::Door;
use crate::status;

pub(super) struct AccessHandler {
    calls: Arc<Calls>,
}

impl AccessHandler {
    pub(super) fn new(calls: Arc<Calls>) -> Self {
        Self { calls }
    }
}

#[tonic::async_trait]
impl AccessService for AccessHandler {
    async fn list(&self, request: Request<v1::ListAccessRequest>) -> Result<Response<v1::ListAccessResponse>, Status> {
        let time = CallTime::of_unary(request.metadata(), self.calls.options());
        let caller = Caller::of(Door::Grpc, &request, &self.calls);
        let listed = self.calls.list_access(request.into_inner(), time, caller).await;
        let listed = listed.inspect_err(|error| caller.note(error, "list_access"));
        listed.map(Response::new).map_err(|error| status::status(&error))
    }

    async fn list_locks(
        &self,
        request: Request<v1::ListPrincipalLocksRequest>,
    ) -> Result<Response<v1::ListPrincipalLocksResponse>, Status> {
        let time = CallTime::of_unary(request.metadata(), self.calls.options());
        let caller = Caller::of(Door::Grpc, &request, &self.calls);
        let listed = self.calls.list_principal_locks(request.into_inner(), time, caller).await;
        let listed = listed.inspect_err(|error| caller.note(error, "list_principal_locks"));
        listed.map(Response::new).map_err(|error| status::status(&error))
    }

    async fn change(
        &self,
        request: Request<v1::ChangeAccessRequest>,
    ) -> Result<Response<v1::ChangeAccessResponse>, Status> {
        let time = CallTime::of_unary(request.metadata(), self.calls.options());
        let caller = Caller::of(Door::Grpc, &request, &self.calls);
        let changed = self.calls.change_access(request.into_inner(), time, caller).await;
        changed.map(Response::new).map_err(|error| status::status(&error))
    }
}
