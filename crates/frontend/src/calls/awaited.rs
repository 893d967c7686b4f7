//! Locks that somebody waits for, the longest wait first.

use std::cmp::Reverse;

use leasehold_proto::v1;
use leasehold_state_machine::{AwaitedLock, LISTED_MAX};

use super::pages::{self, Page};
use super::read::{CHUNK, passed, revision};
use super::{CallTime, Calls};
use crate::caller::Caller;
use crate::{CallError, convert, validate};

impl Calls {
    /// A page of the locks of a namespace that somebody waits for.
    pub(super) async fn list_awaited(
        &self,
        message: v1::ListRequest,
        time: CallTime,
        caller: Caller,
    ) -> Result<v1::ListResponse, CallError> {
        let namespace = validate::namespace(message.namespace)?;
        validate::prefix(&message.prefix)?;
        let size = validate::page_size(message.page_size)?;
        let after = start(&message.page_token)?;
        let clock = self.ready_to_read(message.stale, time, &caller, &namespace).await?;
        let found = self.first_awaited(&caller, &namespace, &message.prefix, after.as_ref(), size + 1).await?;
        let mut page = Page::new(size);
        let mut left = found.as_slice();
        while let Some(wanted) = page.wanted(CHUNK) {
            let (chunk, rest) = left.split_at(wanted.min(left.len()));
            let (views, passed, revision) = {
                let state = self.readable(&caller, &namespace)?;
                let views = chunk.iter().filter_map(|lock| state.lock_head(&namespace, &lock.name, LISTED_MAX));
                (views.collect::<Vec<_>>(), passed(&state, clock), revision(&state))
            };
            // The last waiter may have gone since.
            let awaited = views.into_iter().filter(|view| view.waiter_count > 0);
            page.fill(awaited.map(|view| convert::lock(view.later(passed), revision)), !rest.is_empty());
            left = rest;
            tokio::task::consume_budget().await;
        }
        let (mut locks, more) = page.into_parts();
        self.mask_locks(&caller, &mut locks);
        let last = locks.last().map_or(found.last(), |last| found.iter().find(|lock| lock.name == last.name));
        let next = last.filter(|_| more || found.len() > size).map(token);
        Ok(v1::ListResponse { locks, next_page_token: next.unwrap_or_default(), longest_wait_first: true })
    }

    /// The first `most` of the locks after `after`.
    async fn first_awaited(
        &self,
        caller: &Caller,
        namespace: &str,
        prefix: &str,
        after: Option<&AwaitedLock>,
        most: usize,
    ) -> Result<Vec<AwaitedLock>, CallError> {
        let mut first = Vec::new();
        // Once the page is full, a later waiter cannot get into it.
        let mut waiter_max = u64::MAX;
        for part in 0.. {
            let found = self.readable(caller, namespace)?.awaited_in_part(namespace, prefix, after, waiter_max, part);
            let Some(found) = found else { break };
            first.extend(found);
            if first.len() >= 2 * most {
                keep_first(&mut first, most);
                waiter_max = first.get(most - 1).map_or(waiter_max, |last| last.waiter);
            }
            tokio::task::consume_budget().await;
        }
        keep_first(&mut first, most);
        Ok(first)
    }
}

/// Leaves each lock once, and no more than `most`.
fn keep_first(found: &mut Vec<AwaitedLock>, most: usize) {
    // While the tables are read in parts, a waiter can go. Then the next one counts, which has a greater number.
    found.sort_unstable_by(|one, other| (&one.name, Reverse(one.waiter)).cmp(&(&other.name, Reverse(other.waiter))));
    found.dedup_by(|next, kept| next.name == kept.name);
    found.sort_unstable();
    found.truncate(most);
}

/// Says that a token is of this list, and not of that by name.
const BY_WAIT: &str = "w";

/// The token of the page after this lock.
fn token(last: &AwaitedLock) -> String {
    format!("{BY_WAIT}{}", pages::token(&format!("{} {}", last.waiter, last.name)))
}

/// The last lock of the page before. None: the first page is asked for.
fn start(token: &str) -> Result<Option<AwaitedLock>, CallError> {
    if token.is_empty() {
        return Ok(None);
    }
    let last = pages::start(token.strip_prefix(BY_WAIT).ok_or_else(pages::foreign)?)?;
    let last = last.as_deref().and_then(|last| last.split_once(' ')).ok_or_else(pages::foreign)?;
    let waiter = last.0.parse().map_err(|_| pages::foreign())?;
    Ok(Some(AwaitedLock { waiter, name: last.1.to_owned() }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lock(waiter: u64, name: &str) -> AwaitedLock {
        AwaitedLock { waiter, name: name.into() }
    }

    #[test]
    fn page_tokens_lead_back_to_their_lock() {
        for last in [lock(7, "a b"), lock(u64::MAX, "ä"), lock(0, "")] {
            assert_eq!(start(&token(&last)).unwrap(), Some(last));
        }
        assert_eq!(start("").unwrap(), None);
        for foreign in ["w", "x", "w1", &pages::token("a"), &format!("w{}", pages::token("a b"))] {
            let refused = matches!(start(foreign), Err(CallError::Invalid { field, .. }) if field == "page_token");
            assert!(refused, "{foreign}");
        }
    }

    #[test]
    fn each_lock_is_kept_once_with_its_latest_waiter() {
        let mut found = vec![lock(5, "b"), lock(1, "a"), lock(3, "c"), lock(5, "a"), lock(9, "d"), lock(3, "c")];
        keep_first(&mut found, 3);
        assert_eq!(found, [lock(3, "c"), lock(5, "a"), lock(5, "b")]);
    }
}
