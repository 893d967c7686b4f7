//! Access control administration. All calls require the cluster secret.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use leasehold_proto::v1::access_service_client::AccessServiceClient;
use leasehold_proto::v1::change_access_request::Change;
use leasehold_proto::v1::{
    AccessEntry, ChangeAccessRequest, GetAccessVersionRequest, ListAccessRequest, ListAccessResponse,
    ListPasswordlessRequest, ListPrincipalLocksRequest, PrincipalLock,
};
use tonic::Code;

use super::cluster::{CallKind, call_with_failover};
use crate::connection::backoff::Backoff;
use crate::connection::error_messages::is_from_node;
use crate::error::Error;
use crate::options::ClientOptions;
use crate::runtime::sleep;

const PAGE_SIZE: u32 = 1_000;
/// How often a change is repeated because other changes came first. With backoff, that takes about 20 s.
const CHANGE_RETRIES_MAX: usize = 32;
/// An access version that no cluster reaches.
const UNUSED_VERSION: u64 = u64::MAX;

/// Returns the principals that have a token or a configured password, ordered by name, and the activity of anonymous
/// clients. Endpoints are tried in turn until one responds. The anonymous activity covers only the calls made to that
/// node.
pub async fn access(options: &ClientOptions) -> Result<ListAccessResponse, Error> {
    let mut all = ListAccessResponse::default();
    loop {
        let request = ListAccessRequest { page_size: PAGE_SIZE, page_token: std::mem::take(&mut all.next_page_token) };
        let call = |channel| async { AccessServiceClient::new(channel).list(request.clone()).await };
        let mut page = call_with_failover(options, CallKind::Read, call).await?;
        all.entries.append(&mut page.entries);
        (page.entries, page.unnamed) = (all.entries, all.unnamed.or(page.unnamed));
        all = page;
        if all.next_page_token.is_empty() {
            return Ok(all);
        }
    }
}

/// Returns the locks that a principal holds in all namespaces, oldest first.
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

/// Returns the namespaces in which Redis clients can lock without a password.
pub async fn passwordless_namespaces(options: &ClientOptions) -> Result<Vec<String>, Error> {
    let call =
        |channel| async { AccessServiceClient::new(channel).list_passwordless(ListPasswordlessRequest {}).await };
    Ok(call_with_failover(options, CallKind::Read, call).await?.namespaces)
}

/// Changes access rights, and returns the resulting entry, if any. If the outcome is unknown,
/// it is safe to repeat the change. Endpoints are tried in turn until one responds.
///
/// From format level 9 on, an attempt that the network delays cannot undo a later change.
pub async fn change_access(options: &ClientOptions, change: Change) -> Result<Option<AccessEntry>, Error> {
    let mut request = ChangeAccessRequest { change: Some(change), version: Some(access_version(options).await?) };
    let (mut backoff, mut retries) = (Backoff::new(), 0);
    loop {
        let is_response_missing = AtomicBool::new(false);
        let call = |channel| async {
            let result = AccessServiceClient::new(channel).change(request.clone()).await;
            is_response_missing.fetch_or(result.as_ref().is_err_and(|status| !is_from_node(status)), Relaxed);
            result
        };
        let result = call_with_failover(options, CallKind::Idempotent, call).await;
        // The change may name a newer version only if no attempt was applied. It would otherwise be applied twice, and
        // undo what another operator did in between. A timeout results in `FateUnknown`, but a failed keep-alive or a
        // proxy's 503 does not, although the node may have received the request.
        let may_repeat = retries < CHANGE_RETRIES_MAX && !is_response_missing.into_inner();
        let rejection = match result {
            Err(rejection) if may_repeat && is_failed_precondition(&rejection) => rejection,
            result => return result.map(|response| response.entry),
        };
        sleep(backoff.next_delay()).await;
        match access_version(options).await {
            Ok(version) if Some(version) != request.version => request.version = Some(version),
            _ => return Err(rejection),
        }
        retries += 1;
    }
}

/// Returns the version that a change must name.
async fn access_version(options: &ClientOptions) -> Result<u64, Error> {
    let call = |channel| async {
        match AccessServiceClient::new(channel).get_version(GetAccessVersionRequest {}).await {
            Ok(response) => Ok(response.map(|response| response.version)),
            // Send the change anyway, so that the audit log records what was denied.
            Err(status)
                if is_from_node(&status) && matches!(status.code(), Code::PermissionDenied | Code::Unauthenticated) =>
            {
                Ok(tonic::Response::new(UNUSED_VERSION))
            }
            Err(status) => Err(status),
        }
    };
    call_with_failover(options, CallKind::Read, call).await
}

fn is_failed_precondition(error: &Error) -> bool {
    matches!(error, Error::Refused { reason, .. } if *reason == format!("{:?}", Code::FailedPrecondition))
}
