//! Lists the locks that a principal holds.

use leasehold_proto::v1;
use leasehold_state_machine::FencingToken;

use super::pages::{self, Page};
use super::read::{LOCKS_PER_CHUNK, state_lag_ms};
use super::{CallHandler, CallTiming};
use crate::auth::ClientContext;
use crate::error::{CallError, CallResult};
use crate::{convert, validate};

impl CallHandler {
    /// Returns a page of the locks that a principal holds, ordered by fencing token.
    pub(crate) async fn list_principal_locks(
        &self,
        message: v1::ListPrincipalLocksRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::ListPrincipalLocksResponse> {
        self.check_secret(&client)?;
        let size = validate::page_size(message.page_size)?;
        let after = pages::decode_token(&message.page_token)?.map(|last| last.parse().map(FencingToken));
        let after = after.transpose().map_err(|_| pages::invalid_token_error())?;
        let clock = self.read_barrier(time).await?;
        if !self.node.state().access_entries().any(|entry| entry.name == message.principal) {
            return Err(CallError::UnknownPrincipal(format!("unknown principal {:?}", message.principal)));
        }
        let tokens = self.lowest_fencing_tokens(&message.principal, after, size + 1).await;
        let mut page = Page::new(size);
        let mut remaining = tokens.as_slice();
        while let Some(chunk_size) = page.next_chunk_size(LOCKS_PER_CHUNK) {
            let (chunk, rest) = remaining.split_at(chunk_size.min(remaining.len()));
            {
                let state = self.node.state();
                let grants = chunk.iter().filter_map(|token| state.grant_view(*token));
                let locks = grants.map(|grant| convert::principal_lock(&state, grant, state_lag_ms(&state, clock)));
                page.fill(locks, !rest.is_empty());
            }
            remaining = rest;
            tokio::task::consume_budget().await;
        }
        let (locks, more) = page.into_parts();
        // Grants can end while the page is filled, so a short page need not be the last one.
        let last = match locks.last().and_then(|lock: &v1::PrincipalLock| lock.holder.as_ref()) {
            Some(holder) if more => Some(holder.token),
            _ => tokens.get(size).map(|token| token.0),
        };
        let next_page_token = last.map(|last| pages::encode_token(&last.to_string())).unwrap_or_default();
        Ok(v1::ListPrincipalLocksResponse { locks, next_page_token })
    }

    /// Returns the lowest `limit` fencing tokens of a principal that are greater than `after`.
    async fn lowest_fencing_tokens(
        &self,
        principal: &str,
        after: Option<FencingToken>,
        limit: usize,
    ) -> Vec<FencingToken> {
        let mut lowest = Vec::new();
        for chunk_index in 0.. {
            let Some(found) = self.node.state().principal_tokens_in_chunk(principal, chunk_index) else { break };
            lowest.extend(found.into_iter().filter(|token| Some(*token) > after));
            lowest.sort_unstable();
            lowest.dedup();
            lowest.truncate(limit);
            tokio::task::consume_budget().await;
        }
        lowest
    }
}
