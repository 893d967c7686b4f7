//! Who may use the cluster, and what for. All of this needs the secret of the cluster.

use leasehold_proto::v1::access_service_client::AccessServiceClient;
use leasehold_proto::v1::change_access_request::Change;
use leasehold_proto::v1::{
    AccessEntry, ChangeAccessRequest, ListAccessRequest, ListAccessResponse, ListPrincipalLocksRequest, PrincipalLock,
};

use super::cluster::{in_turn, of_a_read};
use crate::error::Error;
use crate::options::ClientOptions;

const PAGE_SIZE: u32 = 1_000;

/// Returns who has a token or a configured password, in the order of names, and what callers without one did. The
/// endpoints are asked one after the other, until one answers. It tells of its own such callers only.
pub async fn access(options: &ClientOptions) -> Result<ListAccessResponse, Error> {
    let mut all = ListAccessResponse::default();
    loop {
        let request = ListAccessRequest { page_size: PAGE_SIZE, page_token: std::mem::take(&mut all.next_page_token) };
        let asked = in_turn(options, true, |channel| {
            let request = request.clone();
            async move { AccessServiceClient::new(channel).list(request).await }
        });
        let page = asked.await.map_err(of_a_read)?;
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
        let asked = in_turn(options, true, |channel| {
            let request = request.clone();
            async move { AccessServiceClient::new(channel).list_locks(request).await }
        });
        let page = asked.await.map_err(of_a_read)?;
        locks.extend(page.locks);
        if page.next_page_token.is_empty() {
            return Ok(locks);
        }
        page_token = page.next_page_token;
    }
}

/// Changes who may do what, and returns the entry as it is now, if there is one. This needs format level 3. If the fate
/// is unknown, the same change can be made again. The endpoints are asked one after the other, until one answers.
pub async fn change_access(options: &ClientOptions, change: Change) -> Result<Option<AccessEntry>, Error> {
    let request = ChangeAccessRequest { change: Some(change) };
    let asked = in_turn(options, true, |channel| {
        let request = request.clone();
        async move { AccessServiceClient::new(channel).change(request).await }
    });
    Ok(asked.await?.entry)
}
