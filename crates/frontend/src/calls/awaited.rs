//! Locks that somebody waits for, the longest wait first.

use std::cmp::Reverse;

use leasehold_proto::v1;
use leasehold_state_machine::{AwaitedLock, LISTED_MAX, Role, StateMachine};

use super::pages::{self, Page};
use super::read::{CHUNK, passed, revision};
use super::{CallTime, Calls};
use crate::auth::Caller;
use crate::error::CallError;
use crate::{convert, validate};

impl Calls {
    /// A page of the contended locks of one namespace, or of all that the client may read.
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
        let scope = Scope { caller, only: (!message.all_namespaces).then_some(&namespace) };
        let found = self.first_awaited(scope, &message.prefix, after.as_ref(), size + 1).await?;
        let mut page = Page::new(size);
        let mut left = found.as_slice();
        while let Some(wanted) = page.wanted(CHUNK) {
            let (chunk, rest) = left.split_at(wanted.min(left.len()));
            let (views, passed, revision) = {
                let state = self.node.state();
                scope.check(&state)?;
                let readable = chunk.iter().filter(|lock| scope.includes(&state, &lock.namespace));
                let views = readable.filter_map(|lock| state.lock_head(&lock.namespace, &lock.name, LISTED_MAX));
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
        let is_same =
            |lock: &AwaitedLock, info: &v1::LockInfo| lock.name == info.name && *lock.namespace == info.namespace;
        let last = locks.last().map_or(found.last(), |last| found.iter().find(|lock| is_same(lock, last)));
        let next = last.filter(|_| more || found.len() > size).map(token);
        Ok(v1::ListResponse {
            locks,
            next_page_token: next.unwrap_or_default(),
            longest_wait_first: true,
            all_namespaces: message.all_namespaces,
        })
    }

    /// The first `most` of the locks after `after`.
    async fn first_awaited(
        &self,
        scope: Scope<'_>,
        prefix: &str,
        after: Option<&AwaitedLock>,
        most: usize,
    ) -> Result<Vec<AwaitedLock>, CallError> {
        let mut first = Vec::new();
        // Once the page is full, a later waiter cannot get into it.
        let mut waiter_max = u64::MAX;
        for part in 0.. {
            let found = {
                let state = self.node.state();
                scope.check(&state)?;
                state.awaited_in_part(|namespace| scope.includes(&state, namespace), prefix, after, waiter_max, part)
            };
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

/// The namespaces that a listing covers.
#[derive(Clone, Copy)]
struct Scope<'a> {
    caller: Caller,
    /// None: all that the client may read.
    only: Option<&'a str>,
}

impl Scope<'_> {
    fn check(&self, state: &StateMachine) -> Result<(), CallError> {
        match self.only {
            Some(namespace) => self.caller.check(state, Role::Read, namespace),
            None => self.caller.check_known(state),
        }
    }

    fn includes(&self, state: &StateMachine, namespace: &str) -> bool {
        self.only.map_or_else(|| self.caller.check(state, Role::Read, namespace).is_ok(), |only| only == namespace)
    }
}

/// Leaves each lock once, and no more than `most`.
fn keep_first(found: &mut Vec<AwaitedLock>, most: usize) {
    // While the tables are read in parts, a waiter can go. Then the next one counts, which has a greater number.
    found.sort_unstable_by(|one, other| {
        (&one.namespace, &one.name, Reverse(one.waiter)).cmp(&(&other.namespace, &other.name, Reverse(other.waiter)))
    });
    found.dedup_by(|next, kept| next.name == kept.name && next.namespace == kept.namespace);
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
    Ok(Some(AwaitedLock { waiter, name: last.1.to_owned(), namespace: "".into() }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lock(waiter: u64, name: &str) -> AwaitedLock {
        AwaitedLock { waiter, name: name.into(), namespace: "".into() }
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
