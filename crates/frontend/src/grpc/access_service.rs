//! `leasehold.v1.AccessService`: manages principals and their permissions.

use leasehold_proto::v1;
use leasehold_proto::v1::access_service_server::AccessService;

use super::GrpcHandler;
use super::unary::admin_handlers;

#[tonic::async_trait]
impl AccessService for GrpcHandler {
    admin_handlers! {
        list(v1::ListAccessRequest) -> v1::ListAccessResponse = admin.list_access, audit_denial_as "list_access";
        list_locks(v1::ListPrincipalLocksRequest) -> v1::ListPrincipalLocksResponse = reads.list_principal_locks,
            audit_denial_as "list_principal_locks";
        get_version(v1::GetAccessVersionRequest) -> v1::GetAccessVersionResponse = admin.get_access_version;
        list_passwordless(v1::ListPasswordlessRequest) -> v1::ListPasswordlessResponse = admin.list_passwordless,
            audit_denial_as "list_passwordless";
        change(v1::ChangeAccessRequest) -> v1::ChangeAccessResponse = admin.change_access;
    }
}
