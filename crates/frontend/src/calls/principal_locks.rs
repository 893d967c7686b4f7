//! The locks that one principal holds.

use leasehold_proto::v1;
use leasehold_state_machine::FencingToken;

use super::pages::{self, Page};
use super::read::{CHUNK, passed};
use super::{CallTime, Calls};
use crate::auth::Caller;
use crate::error::CallError;
use crate::{convert, validate};

impl Calls {
    /// A page of the locks that a principal holds, in the order of their fencing tokens.
    pub(crate) async fn list_principal_locks(
        &self,
        message: v1::ListPrincipalLocksRequest,
        time: CallTime,
        caller: Caller,
    ) -> Result<v1::ListPrincipalLocksResponse, CallError> {
        self.check_secret(&caller)?;
        let size = validate::page_size(message.page_size)?;
        let after = pages::start(&message.page_token)?.map(|last| last.parse().map(FencingToken));
        let after = after.transpose().map_err(|_| pages::foreign())?;
        let clock = self.barrier(time).await?;
        if !self.node.state().access_entries().any(|entry| entry.name == message.principal) {
            return Err(CallError::NoCaller(format!("unknown principal {:?}", message.principal)));
        }
        let tokens = self.first_tokens_of(&message.principal, after, size + 1).await;
        let mut page = Page::new(size);
        let mut left = tokens.as_slice();
        while let Some(wanted) = page.wanted(CHUNK) {
            let (chunk, rest) = left.split_at(wanted.min(left.len()));
            {
                let state = self.node.state();
                let grants = chunk.iter().filter_map(|token| state.grant_view(*token));
                page.fill(grants.map(|grant| convert::principal_lock(grant, passed(&state, clock))), !rest.is_empty());
            }
            left = rest;
            tokio::task::consume_budget().await;
        }
        let (locks, more) = page.into_parts();
        // Grants can end while the page is filled, so a short page need not be the last one.
        let last = match locks.last().and_then(|lock: &v1::PrincipalLock| lock.holder.as_ref()) {
            Some(holder) if more => Some(holder.token),
            _ => tokens.get(size).map(|token| token.0),
        };
        let next_page_token = last.map(|last| pages::token(&last.to_string())).unwrap_or_default();
        Ok(v1::ListPrincipalLocksResponse { locks, next_page_token })
    }

    /// The lowest `most` of a principal's tokens after `after`.
    async fn first_tokens_of(&self, principal: &str, after: Option<FencingToken>, most: usize) -> Vec<FencingToken> {
        let mut first = Vec::new();
        for part in 0.. {
            let Some(found) = self.node.state().tokens_of_in_part(principal, part) else { break };
            first.extend(found.into_iter().filter(|token| Some(*token) > after));
            first.sort_unstable();
            first.dedup();
            first.truncate(most);
            tokio::task::consume_budget().await;
        }
        first
    }
}
