//! Access control administration. All calls require the cluster secret.

use leasehold_proto::v1::access_service_client::AccessServiceClient;
use leasehold_proto::v1::change_access_request::Change;
use leasehold_proto::v1::{
    AccessEntry, ChangeAccessRequest, ListAccessRequest, ListAccessResponse, ListPrincipalLocksRequest, PrincipalLock,
};

use super::cluster::{CallKind, call_with_failover};
use crate::error::Error;
use crate::options::ClientOptions;

const PAGE_SIZE: u32 = 1_000;

/// Returns the principals that have a token or a configured password, ordered by name, and the activity of anonymous
/// clients. Endpoints are tried in turn until one responds. The anonymous activity covers only the calls made to that
/// node.
pub async fn access(options: &ClientOptions) -> Result<ListAccessResponse, Error> {
    let mut all = ListAccessResponse::default();
    loop {
        let request = ListAccessRequest { page_size: PAGE_SIZE, page_token: std::mem::take(&mut all.next_page_token) };
        let call = |channel| async { AccessServiceClient::new(channel).list(request.clone()).await };
        let page = call_with_failover(options, CallKind::Read, call).await?;
        all.entries.extend(page.entries);
        let unnamed = all.unnamed.or(page.unnamed);
        all = ListAccessResponse { entries: all.entries, unnamed, ..page };
        if all.next_page_token.is_empty() {
            return Ok(all);
        }
    }
}

/// Returns the locks that a principal holds in all namespaces, oldest first. Older nodes do not support this call.
pub async fn principal_locks(options: &ClientOptions, principal: &str) -> Result<Vec<PrincipalLock>, Error> {
    let (mut locks, mut page_token) = (Vec::new(), String::new());
    loop {
        let request = ListPrincipalLocksRequest { principal: principal.to_owned(), page_size: PAGE_SIZE, page_token };
        let call = |channel| async { AccessServiceClient::new(channel).list_locks(request.clone()).await };
        let page = call_with_failover(options, CallKind::Read, call).await?;
        locks.extend(page.locks);
        if page.next_page_token.is_empty() {
            return Ok(locks);
        }
        page_token = page.next_page_token;
    }
}

/// Changes access rights, and returns the resulting entry, if any. Requires format level 3. If the outcome is unknown,
/// it is safe to repeat the change. Endpoints are tried in turn until one responds.
pub async fn change_access(options: &ClientOptions, change: Change) -> Result<Option<AccessEntry>, Error> {
    let request = ChangeAccessRequest { change: Some(change) };
    let call = |channel| async { AccessServiceClient::new(channel).change(request.clone()).await };
    Ok(call_with_failover(options, CallKind::Idempotent, call).await?.entry)
}
