//! `leasehold.v1.AccessService`: manages principals and their permissions.

use std::sync::Arc;

use leasehold_proto::v1;
use leasehold_proto::v1::access_service_server::AccessService;

use super::unary::admin_handlers;
use crate::calls::CallHandler;

pub(super) struct AccessHandler {
    pub(super) calls: Arc<CallHandler>,
}

#[tonic::async_trait]
impl AccessService for AccessHandler {
    admin_handlers! {
        list(v1::ListAccessRequest) -> v1::ListAccessResponse = list_access, audit_denial_as "list_access";
        list_locks(v1::ListPrincipalLocksRequest) -> v1::ListPrincipalLocksResponse = list_principal_locks,
            audit_denial_as "list_principal_locks";
        change(v1::ChangeAccessRequest) -> v1::ChangeAccessResponse = change_access;
    }
}
