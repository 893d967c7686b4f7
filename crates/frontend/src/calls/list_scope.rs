//! Selects the namespaces of a listing, and iterates over their locks by name.

use leasehold_proto::v1;
use leasehold_state_machine::{LockView, Role, StateMachine};

use super::pages;
use crate::auth::ClientContext;
use crate::error::CallResult;

/// Separates namespace and name in a page token. Neither can contain a control character.
const SEPARATOR: char = '\0';

/// The namespaces that a listing covers.
#[derive(Clone, Copy)]
pub(super) struct ListScope<'a> {
    pub(super) client: ClientContext,
    /// `None` covers all namespaces that the client may read.
    pub(super) namespace_filter: Option<&'a str>,
}

impl ListScope<'_> {
    pub(super) fn authorize(&self, state: &StateMachine) -> CallResult<()> {
        match self.namespace_filter {
            Some(namespace) => self.client.check_role(state, Role::Read, namespace),
            None => self.client.check_authenticated(state),
        }
    }

    pub(super) fn includes(&self, state: &StateMachine, namespace: &str) -> bool {
        self.namespace_filter
            .map_or_else(|| self.client.check_role(state, Role::Read, namespace).is_ok(), |only| only == namespace)
    }
}

/// A position in a listing by namespace and name.
pub(super) struct ListCursor {
    /// Empty before the first namespace.
    namespace: String,
    after: Option<String>,
}

impl ListCursor {
    /// Returns the token for the page that follows `last`.
    pub(super) fn encode(scope: ListScope<'_>, last: &v1::LockInfo) -> String {
        match scope.namespace_filter {
            Some(_) => pages::encode_token(&last.name),
            None => pages::encode_token(&format!("{}{SEPARATOR}{}", last.namespace, last.name)),
        }
    }

    pub(super) fn decode(scope: ListScope<'_>, page_token: &str) -> CallResult<Self> {
        match (scope.namespace_filter, pages::decode_token(page_token)?) {
            (None, Some(last)) => {
                let (namespace, name) = last.split_once(SEPARATOR).ok_or_else(pages::invalid_token_error)?;
                Ok(Self { namespace: namespace.to_owned(), after: Some(name.to_owned()) })
            }
            (namespace, after) => Ok(Self { namespace: namespace.unwrap_or_default().to_owned(), after }),
        }
    }

    /// Returns up to `count` locks, and whether more may follow. Reads only one namespace, so that the state is not
    /// locked for long if the client may read few of them. The last page of a listing can therefore be empty.
    pub(super) fn advance(
        &mut self,
        state: &StateMachine,
        scope: ListScope<'_>,
        prefix: &str,
        count: usize,
    ) -> (Vec<LockView>, bool) {
        let mut views = if scope.includes(state, &self.namespace) {
            // Fetch one extra lock to detect whether more follow.
            state.list_locks(&self.namespace, prefix, self.after.as_deref(), count + 1)
        } else {
            Vec::new()
        };
        if views.len() > count {
            views.truncate(count);
            self.after = views.last().map(|view| view.name.clone());
        } else if scope.namespace_filter.is_none()
            && let Some(namespace) = state.next_namespace_with_locks(Some(&self.namespace))
        {
            *self = Self { namespace, after: None };
        } else {
            return (views, false);
        }
        (views, true)
    }
}
