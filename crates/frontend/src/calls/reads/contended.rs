//! Lists contended locks, longest wait first.

use leasehold_proto::v1;
use leasehold_state_machine::ContendedLock;

use super::ReadCalls;
use super::lock_page::LockPage;
use crate::auth::ClientContext;
use crate::calls::context::CallTiming;
use crate::calls::listing::{ListScope, pages};
use crate::error::CallResult;
use crate::validate;

impl ReadCalls {
    /// Returns a page of the contended locks in one namespace, or in all namespaces that the client may read.
    pub(super) async fn list_contended(
        &self,
        message: v1::ListRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::ListResponse> {
        let namespace = validate::namespace(message.namespace)?;
        validate::prefix(&message.prefix)?;
        let size = validate::page_size(message.page_size)?;
        let after = decode_page_token(&message.page_token)?;
        let clock = self.context.prepare_read(message.stale, time, &client, &namespace).await?;
        let scope = ListScope { client, namespace_filter: (!message.all_namespaces).then_some(&namespace) };
        let found = scope.scan_contended_locks(self.context.node(), &message.prefix, after.as_ref(), size + 1).await?;
        let (page, last) = {
            let state = self.context.state();
            scope.authorize(&state)?;
            let view = |lock: &ContendedLock| {
                // The last waiter, or the client's access, may have gone since the scan.
                let view = state.listed_lock(&lock.namespace, &lock.name)?;
                (!view.waiters.is_empty() && scope.includes(&state, &lock.namespace)).then_some(view)
            };
            LockPage::read(&state, clock, &client, &found, size, view)
        };
        let last = last.or(found.get(size));
        Ok(v1::ListResponse {
            locks: self.finish_page(page).await?,
            next_page_token: last.map(encode_page_token).unwrap_or_default(),
            longest_wait_first: true,
            all_namespaces: message.all_namespaces,
        })
    }
}

/// Distinguishes page tokens of this listing from those of the listing by name.
const PAGE_TOKEN_PREFIX: &str = "w";

/// Returns the token for the page that follows `last`.
fn encode_page_token(last: &ContendedLock) -> String {
    format!("{PAGE_TOKEN_PREFIX}{}", pages::encode_token(&format!("{} {}", last.oldest_waiter_id, last.name)))
}

/// Returns the last lock of the previous page, or `None` if the token is empty.
fn decode_page_token(token: &str) -> CallResult<Option<ContendedLock>> {
    if token.is_empty() {
        return Ok(None);
    }
    let last = pages::decode_token(token.strip_prefix(PAGE_TOKEN_PREFIX).ok_or_else(pages::invalid_token_error)?)?;
    let last = last.as_deref().and_then(|last| last.split_once(' ')).ok_or_else(pages::invalid_token_error)?;
    let oldest_waiter_id = last.0.parse().map_err(|_| pages::invalid_token_error())?;
    Ok(Some(ContendedLock { oldest_waiter_id, name: last.1.to_owned(), namespace: "".into() }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::CallError;

    fn contended_lock(oldest_waiter_id: u64, name: &str) -> ContendedLock {
        ContendedLock { oldest_waiter_id, name: name.into(), namespace: "".into() }
    }

    #[test]
    fn page_token_round_trips_and_invalid_ones_are_rejected() {
        for last in [contended_lock(7, "a b"), contended_lock(u64::MAX, "ä"), contended_lock(0, "")] {
            assert_eq!(decode_page_token(&encode_page_token(&last)).unwrap(), Some(last));
        }
        assert_eq!(decode_page_token("").unwrap(), None);
        for invalid in ["w", "x", "w1", &pages::encode_token("a"), &format!("w{}", pages::encode_token("a b"))] {
            let is_rejected = matches!(decode_page_token(invalid), Err(CallError::InvalidField { field, .. }) if field == "page_token");
            assert!(is_rejected, "{invalid}");
        }
    }
}
