//! A list of fencing tokens that stores a single token inline. A lock with one holder, or a lease with one lock, needs
//! no allocation.

use crate::FencingToken;

/// Tokens in ascending order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum TokenList {
    #[default]
    Empty,
    One(FencingToken),
    /// Boxed to keep the other variants small.
    #[expect(clippy::box_collection, reason = "saves three words per lock and lease")]
    Many(Box<Vec<FencingToken>>),
}

impl TokenList {
    pub(crate) fn as_slice(&self) -> &[FencingToken] {
        match self {
            Self::Empty => &[],
            Self::One(token) => std::slice::from_ref(token),
            Self::Many(tokens) => tokens,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.as_slice().is_empty()
    }

    /// Adds a token, which must be greater than all others.
    pub(crate) fn push(&mut self, token: FencingToken) {
        assert!(self.as_slice().last().is_none_or(|last| *last < token), "tokens must increase");
        match self {
            Self::Empty => *self = Self::One(token),
            Self::One(first) => *self = Self::Many(Box::new(vec![*first, token])),
            Self::Many(tokens) => tokens.push(token),
        }
    }

    pub(crate) fn remove(&mut self, token: FencingToken) {
        match self {
            Self::One(only) if *only == token => *self = Self::Empty,
            Self::Many(tokens) => {
                if let Ok(index) = tokens.binary_search(&token) {
                    tokens.remove(index);
                }
                if tokens.is_empty() {
                    *self = Self::Empty;
                }
            }
            Self::Empty | Self::One(_) => {}
        }
    }
}
