//! Selects the namespaces of a listing, and finds their locks by name.

use leasehold_state_machine::{LockName, Role, SearchScope, StateMachine};

use super::pages;
use crate::auth::ClientContext;
use crate::error::CallResult;

/// Separates namespace and name in a page token. Neither can contain a control character.
const SEPARATOR: char = '\0';
/// The number of names that a search examines before it checks whether it has found enough.
const NAMES_PER_STEP: usize = 256;
/// Bounds the work for a page if few of many namespaces have a match. Each namespace costs one or two skipped locks.
const SKIPPED_PER_PAGE_MAX: usize = 4_096;

/// The namespaces that a listing covers.
#[derive(Clone, Copy)]
pub(in crate::calls) struct ListScope<'a> {
    pub(in crate::calls) client: ClientContext,
    /// `None` covers all namespaces that the client may read.
    pub(in crate::calls) namespace_filter: Option<&'a str>,
}

impl ListScope<'_> {
    pub(in crate::calls) fn authorize(&self, state: &StateMachine) -> CallResult<()> {
        match self.namespace_filter {
            Some(namespace) => self.client.check_role(state, Role::Read, namespace),
            None => self.client.check_authenticated(state),
        }
    }

    pub(in crate::calls) fn includes(&self, state: &StateMachine, namespace: &str) -> bool {
        self.namespace_filter
            .map_or_else(|| self.client.check_role(state, Role::Read, namespace).is_ok(), |only| only == namespace)
    }

    /// Finds the locks for a page of `size` that starts after `after`, and at least one more if it exists. Also returns the
    /// position after which the search continues, if it is incomplete.
    ///
    /// The search also ends after [`SKIPPED_PER_PAGE_MAX`], so a page of all namespaces can be short or empty although
    /// more follow.
    pub(in crate::calls) fn search(
        &self,
        state: &StateMachine,
        prefix: &str,
        mut after: Option<LockName>,
        size: usize,
    ) -> (Vec<LockName>, Option<LockName>) {
        let readable = SearchScope::ReadableBy(self.client.principal.as_ref());
        let scope = self.namespace_filter.map_or(readable, SearchScope::Namespace);
        let mut locks = Vec::new();
        let mut skipped_count = 0;
        loop {
            let found = state.search_locks(scope, prefix, after.as_ref(), NAMES_PER_STEP);
            locks.extend(found.locks);
            skipped_count += found.skipped_count;
            after = found.resume_after;
            if after.is_none() || locks.len() > size || skipped_count >= SKIPPED_PER_PAGE_MAX {
                return (locks, after);
            }
        }
    }

    /// Returns the token for the page that follows `last`.
    pub(in crate::calls) fn encode_page_token(&self, last: &LockName) -> String {
        match self.namespace_filter {
            Some(_) => pages::encode_token(&last.name),
            None => pages::encode_token(&format!("{}{SEPARATOR}{}", last.namespace, last.name)),
        }
    }

    /// Returns the lock after which a page starts, or `None` if the token is empty.
    pub(in crate::calls) fn decode_page_token(&self, token: &str) -> CallResult<Option<LockName>> {
        let Some(last) = pages::decode_token(token)? else { return Ok(None) };
        let (namespace, name) = match self.namespace_filter {
            Some(namespace) => (namespace, last.as_str()),
            None => last.split_once(SEPARATOR).ok_or_else(pages::invalid_token_error)?,
        };
        Ok(Some(LockName { namespace: namespace.to_owned(), name: name.to_owned() }))
    }
}
