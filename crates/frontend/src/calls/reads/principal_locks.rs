//! Lists the locks that a principal holds.
//!
//! Grants are not indexed by principal, because every acquire would pay for the index. The first page of a listing
//! therefore scans the owners of all leases, and keeps the result for the pages that follow.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use leasehold_consensus::{Node, ReadPacer};
use leasehold_proto::v1;
use leasehold_state_machine::FencingToken;
use parking_lot::Mutex;

use super::ReadCalls;
use crate::auth::ClientContext;
use crate::calls::context::{CallTiming, state_lag_ms};
use crate::calls::listing::pages;
use crate::calls::listing::pages::Page;
use crate::error::{CallError, CallResult};
use crate::{convert, validate};

/// Sorting this many tokens costs about as much as copying one row into a response.
const TOKENS_PER_ROW: usize = 8;

/// The scan of the most recent listing that has further pages.
#[derive(Debug, Default)]
pub(super) struct PrincipalScanCache(Mutex<Option<Arc<PrincipalScan>>>);

/// The fencing tokens of a principal's grants that existed throughout a scan.
///
/// Tokens only increase, and a grant never changes its principal. However old the scan is, it therefore lacks no current
/// grant below its highest token.
#[derive(Debug)]
struct PrincipalScan {
    principal: String,
    /// After a change of access, the name may belong to another principal.
    access_version: u64,
    tokens: BTreeSet<FencingToken>,
}

impl ReadCalls {
    /// Returns a page of the locks that a principal holds, ordered by fencing token.
    pub(crate) async fn list_principal_locks(
        &self,
        message: v1::ListPrincipalLocksRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::ListPrincipalLocksResponse> {
        self.context.check_secret(&client)?;
        let size = validate::page_size(message.page_size)?;
        let after = pages::decode_token(&message.page_token)?.map(|last| last.parse().map(FencingToken));
        let after = after.transpose().map_err(|_| pages::invalid_token_error())?;
        let clock = self.context.read_barrier(time).await?;
        if self.context.state().access_entry_by_name(&message.principal).is_none() {
            return Err(CallError::UnknownPrincipal(format!("unknown principal {:?}", message.principal)));
        }
        let access_version = self.context.state().access_version();
        let scan = PrincipalScan::run(self.context.node(), &message.principal);
        let tokens = self.principal_scans.tokens_for_page(&message.principal, access_version, after, size, scan).await;
        let read = |token: FencingToken| {
            let state = self.context.state();
            state.grant_view(token).map(|grant| convert::principal_lock(&state, grant, state_lag_ms(&state, clock)))
        };
        let mut page = Page::new(size);
        // Grants can end while the page is filled, so a short page need not be the last one.
        let last = page.fill(&tokens, |token| std::future::ready(Ok(read(*token)))).await?.or(tokens.get(size));
        let next_page_token = last.map(|last| pages::encode_token(&last.0.to_string())).unwrap_or_default();
        Ok(v1::ListPrincipalLocksResponse { locks: page.into_items(), next_page_token })
    }
}

impl PrincipalScanCache {
    /// Returns the lowest `size + 1` tokens after `after`. Runs `scan` for the first page of a listing, and for its last
    /// page, which must include the grants since the first.
    async fn tokens_for_page(
        &self,
        principal: &str,
        access_version: u64,
        after: Option<FencingToken>,
        size: usize,
        scan: impl Future<Output = PrincipalScan>,
    ) -> Vec<FencingToken> {
        let tokens_in = |scan: &PrincipalScan| -> Vec<FencingToken> {
            let from = after.map_or(Bound::Unbounded, Bound::Excluded);
            scan.tokens.range((from, Bound::Unbounded)).take(size + 1).copied().collect()
        };
        let is_reusable = |cached: &Arc<PrincipalScan>| {
            after.is_some() && cached.principal == principal && cached.access_version == access_version
        };
        let cached = self.0.lock().clone().filter(is_reusable).map(|cached| tokens_in(&cached));
        if let Some(tokens) = cached.filter(|tokens| tokens.len() > size) {
            return tokens;
        }
        let scan = scan.await;
        let tokens = tokens_in(&scan);
        *self.0.lock() = (tokens.len() > size).then(|| Arc::new(scan));
        tokens
    }
}

impl PrincipalScan {
    async fn run(node: &Node, principal: &str) -> Self {
        let (access_version, next_token) = {
            let state = node.state();
            (state.access_version(), state.next_token())
        };
        let (mut tokens, mut pacer) = (BTreeSet::new(), ReadPacer::default());
        for chunk_index in 0.. {
            let Some(found) = node.state().principal_tokens_in_chunk(principal, chunk_index) else { break };
            for batch in found.chunks(TOKENS_PER_ROW) {
                // The scan finds only some of the grants that are made meanwhile. Keeping them would leave gaps.
                tokens.extend(batch.iter().filter(|token| **token < next_token));
                pacer.record_rows(1).await;
            }
            pacer.record_chunk().await;
        }
        Self { principal: principal.to_owned(), access_version, tokens }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn listing_scans_only_for_its_first_and_last_page() {
        let (cache, scan_count) = (PrincipalScanCache::default(), Cell::new(0));
        // The principal holds the tokens from 1 to `highest`.
        let page = async |principal: &str, access_version, after: Option<u64>, highest| {
            let scan = async {
                scan_count.set(scan_count.get() + 1);
                let tokens = (1..=highest).map(FencingToken).collect();
                PrincipalScan { principal: principal.to_owned(), access_version, tokens }
            };
            let tokens = cache.tokens_for_page(principal, access_version, after.map(FencingToken), 2, scan).await;
            (tokens.iter().map(|token| token.0).collect::<Vec<_>>(), scan_count.take())
        };
        assert_eq!(page("a", 1, None, 8).await, (vec![1, 2, 3], 1));
        assert_eq!(page("a", 1, Some(2), 8).await, (vec![3, 4, 5], 0));
        assert_eq!(page("a", 1, Some(4), 9).await, (vec![5, 6, 7], 0));
        assert_eq!(page("a", 1, Some(6), 9).await, (vec![7, 8, 9], 1), "includes the new grant");
        assert_eq!(page("a", 1, None, 9).await.1, 1, "another listing");
        assert_eq!(page("b", 1, Some(2), 9).await.1, 1, "another principal");
        assert_eq!(page("b", 2, Some(2), 9).await.1, 1, "the name was granted again");
        assert_eq!(page("b", 2, Some(8), 9).await, (vec![9], 1));
        assert!(cache.0.lock().is_none(), "the last page frees the scan");
    }
}
