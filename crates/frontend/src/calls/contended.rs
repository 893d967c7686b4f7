//! Lists contended locks, longest wait first.

use leasehold_consensus::ReadPacer;
use leasehold_proto::v1;
use leasehold_state_machine::ContendedLock;

use super::list_scope::ListScope;
use super::lock_page::LockPage;
use super::{CallHandler, CallTiming, pages};
use crate::auth::ClientContext;
use crate::error::CallResult;
use crate::validate;

/// Finding this many contended locks costs about as much as copying one row into a response.
const FOUND_PER_ROW: usize = 4;

impl CallHandler {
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
        let clock = self.prepare_read(message.stale, time, &client, &namespace).await?;
        let scope = ListScope { client, namespace_filter: (!message.all_namespaces).then_some(&namespace) };
        let found = self.scan_contended_locks(scope, &message.prefix, after.as_ref(), size + 1).await?;
        let (page, last) = {
            let state = self.node.state();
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

    /// Returns up to `limit` contended locks that follow `after`, longest wait first.
    pub(super) async fn scan_contended_locks(
        &self,
        scope: ListScope<'_>,
        prefix: &str,
        after: Option<&ContendedLock>,
        limit: usize,
    ) -> CallResult<Vec<ContendedLock>> {
        let (mut longest, mut pacer) = (Vec::new(), ReadPacer::default());
        // Once `limit` locks have been found, locks whose first waiter arrived later can be skipped.
        let mut waiter_id_max = u64::MAX;
        for chunk_index in 0.. {
            let found = {
                let state = self.node.state();
                scope.authorize(&state)?;
                let includes = |namespace: &str| scope.includes(&state, namespace);
                state.contended_locks_in_chunk(includes, prefix, after, waiter_id_max, chunk_index)
            };
            let Some(found) = found else { break };
            pacer.record_rows(found.len() / FOUND_PER_ROW).await;
            longest.extend(found);
            if longest.len() >= 2 * limit {
                dedup_and_truncate(&mut longest, limit);
                waiter_id_max = longest.get(limit - 1).map_or(waiter_id_max, |last| last.oldest_waiter_id);
                pacer.record_rows(limit).await;
            }
            pacer.record_chunk().await;
        }
        dedup_and_truncate(&mut longest, limit);
        Ok(longest)
    }
}

/// Removes duplicate locks, sorts the rest, and keeps the first `limit`.
fn dedup_and_truncate(found: &mut Vec<ContendedLock>, limit: usize) {
    // The state is scanned in chunks, and a waiter can leave in between. If a lock is found twice, keep the entry with
    // the higher `oldest_waiter_id`, which is the more recent one.
    found.sort_unstable_by(|one, other| {
        let by_name = (&one.namespace, &one.name).cmp(&(&other.namespace, &other.name));
        by_name.then(other.oldest_waiter_id.cmp(&one.oldest_waiter_id))
    });
    found.dedup_by(|next, kept| next.name == kept.name && next.namespace == kept.namespace);
    found.sort_unstable();
    found.truncate(limit);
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

    #[test]
    fn duplicate_locks_keep_their_latest_waiter() {
        let mut found = vec![
            contended_lock(5, "b"),
            contended_lock(1, "a"),
            contended_lock(3, "c"),
            contended_lock(5, "a"),
            contended_lock(9, "d"),
            contended_lock(3, "c"),
        ];
        dedup_and_truncate(&mut found, 3);
        assert_eq!(found, [contended_lock(3, "c"), contended_lock(5, "a"), contended_lock(5, "b")]);
    }
}
