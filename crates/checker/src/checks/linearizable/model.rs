//! The sequential specification of a single lock, with no notion of time.

use crate::checks::describe_holders;
use crate::history::{Mode, are_compatible};

/// The index of a token among the observed tokens of its lock, in ascending order.
pub(super) type TokenIndex = u32;
/// A small integer that identifies a lease or session within one lock's history.
pub(super) type LeaseKey = u32;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Operation {
    /// The lock was granted. A conversion replaces an earlier grant.
    Grant {
        token: TokenIndex,
        mode: Mode,
        /// The lease or session that the grant is attached to.
        lease: LeaseKey,
        /// The replaced grant, if this is a conversion.
        replaces: Option<TokenIndex>,
    },
    /// Ends the grant for any reason, unless it has already ended.
    EndGrant(TokenIndex),
    /// A release ended the grant.
    Release(TokenIndex),
    /// The lease or session was closed.
    CloseLease(LeaseKey),
    /// The token was observed to hold the lock.
    ObserveHolder(TokenIndex),
    /// The token was observed to no longer hold the lock.
    ObserveNonHolder(TokenIndex),
    /// A lease that covers only this lock was reported as alive.
    LeaseAlive(LeaseKey),
    /// The lease or session was reported as gone.
    LeaseGone(LeaseKey),
    /// A try-lock in this mode was denied.
    Denied(Mode),
    /// A read returned exactly these holders, in order.
    Read(Vec<TokenIndex>),
}

impl Operation {
    /// Describes the operation using the real fencing tokens instead of their indexes.
    pub(super) fn describe(&self, tokens: &[u64]) -> String {
        let token = |number: &TokenIndex| tokens[*number as usize];
        match self {
            Self::Grant { token: granted, mode, replaces, .. } => {
                let replaces = replaces.map(|old| format!(" in place of {}", token(&old))).unwrap_or_default();
                format!("the grant of token {}{replaces} ({mode:?})", token(granted))
            }
            Self::EndGrant(ended) => format!("the end of token {}", token(ended)),
            Self::Release(released) => format!("the release of token {}", token(released)),
            Self::CloseLease(_) => "the end of a lease".to_owned(),
            Self::ObserveHolder(holder) => format!("the response that token {} held the lock", token(holder)),
            Self::ObserveNonHolder(holder) => format!("the response that token {} had ended", token(holder)),
            Self::LeaseAlive(_) => "a successful renewal".to_owned(),
            Self::LeaseGone(_) => "the response that a lease had ended".to_owned(),
            Self::Denied(mode) => format!("a denied try-lock ({mode:?})"),
            Self::Read(holders) => format!(
                "a read that found the lock {}",
                describe_holders(&holders.iter().map(token).collect::<Vec<_>>())
            ),
        }
    }

    /// Returns the tokens that the operation names.
    pub(super) fn tokens(&self) -> Vec<TokenIndex> {
        match self {
            Self::Grant { token, replaces, .. } => replaces.iter().copied().chain([*token]).collect(),
            Self::EndGrant(token)
            | Self::Release(token)
            | Self::ObserveHolder(token)
            | Self::ObserveNonHolder(token) => vec![*token],
            Self::Read(tokens) => tokens.clone(),
            Self::CloseLease(_) | Self::LeaseAlive(_) | Self::LeaseGone(_) | Self::Denied(_) => Vec::new(),
        }
    }

    /// Returns whether `holder` may have to be removed before this operation can take effect. That includes operations
    /// that would remove the holder themselves, because its own `Release` may have to come first.
    pub(super) fn is_blocked_by(&self, holder: &Holder) -> bool {
        match self {
            Self::Grant { mode, .. } => !matches!((mode, holder.mode), (Mode::Shared, Mode::Shared)),
            Self::Read(shown) => !shown.contains(&holder.token),
            Self::LeaseGone(lease) | Self::CloseLease(lease) => holder.lease == *lease,
            Self::ObserveNonHolder(token) | Self::EndGrant(token) => holder.token == *token,
            Self::Release(_) | Self::ObserveHolder(_) | Self::LeaseAlive(_) | Self::Denied(_) => false,
        }
    }

    pub(super) fn is_read_only(&self) -> bool {
        match self {
            Self::Grant { .. } | Self::EndGrant(_) | Self::Release(_) | Self::CloseLease(_) => false,
            Self::ObserveHolder(_)
            | Self::ObserveNonHolder(_)
            | Self::LeaseAlive(_)
            | Self::LeaseGone(_)
            | Self::Denied(_)
            | Self::Read(_) => true,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Holder {
    pub(super) token: TokenIndex,
    mode: Mode,
    pub(super) lease: LeaseKey,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct LockModel {
    /// Sorted by token.
    holders: Vec<Holder>,
    /// The token of the next grant. Tokens are granted in order.
    next_token: TokenIndex,
}

impl LockModel {
    /// Returns the state after `operation`, or `None` if the operation is not possible in this state.
    #[must_use]
    pub(super) fn apply(&self, operation: &Operation) -> Option<Self> {
        match operation {
            Operation::Grant { token, mode, lease, replaces } => {
                if *token != self.next_token || replaces.is_some_and(|replaced| !self.is_held_by(replaced)) {
                    return None;
                }
                let mut after = self.without_holders(|holder| Some(holder.token) == *replaces);
                after.can_grant(*mode).then(|| {
                    after.holders.push(Holder { token: *token, mode: *mode, lease: *lease });
                    after.next_token += 1;
                    after
                })
            }
            Operation::EndGrant(token) => {
                (*token < self.next_token).then(|| self.without_holders(|held| held.token == *token))
            }
            Operation::Release(token) => {
                self.is_held_by(*token).then(|| self.without_holders(|holder| holder.token == *token))
            }
            Operation::CloseLease(lease) => Some(self.without_holders(|holder| holder.lease == *lease)),
            observation => self.is_consistent_with(observation).then(|| self.clone()),
        }
    }

    /// Returns whether a read-only operation matches the current state. Always returns false for other operations.
    pub(super) fn is_consistent_with(&self, observation: &Operation) -> bool {
        match observation {
            Operation::ObserveHolder(token) => self.is_held_by(*token),
            Operation::ObserveNonHolder(token) => self.has_grant_ended(*token),
            Operation::LeaseAlive(lease) => self.holders.iter().any(|holder| holder.lease == *lease),
            Operation::LeaseGone(lease) => self.holders.iter().all(|holder| holder.lease != *lease),
            Operation::Denied(mode) => !self.can_grant(*mode),
            Operation::Read(tokens) => self.tokens().eq(tokens.iter().copied()),
            Operation::Grant { .. } | Operation::EndGrant(_) | Operation::Release(_) | Operation::CloseLease(_) => {
                false
            }
        }
    }

    /// Returns whether the grant was made and has ended, so that ending it again can never have an effect.
    pub(super) fn has_grant_ended(&self, token: TokenIndex) -> bool {
        token < self.next_token && !self.is_held_by(token)
    }

    pub(super) fn holders(&self) -> impl Iterator<Item = &Holder> {
        self.holders.iter()
    }

    pub(super) fn next_token(&self) -> TokenIndex {
        self.next_token
    }

    /// Returns the tokens of the current holders.
    pub(super) fn tokens(&self) -> impl Iterator<Item = TokenIndex> + '_ {
        self.holders.iter().map(|holder| holder.token)
    }

    fn is_held_by(&self, token: TokenIndex) -> bool {
        self.tokens().any(|holder| holder == token)
    }

    fn without_holders(&self, is_removed: impl Fn(&Holder) -> bool) -> Self {
        let holders = self.holders.iter().filter(|holder| !is_removed(holder)).copied().collect();
        Self { holders, next_token: self.next_token }
    }

    /// Returns whether another holder can be added in this mode. The current holders are already compatible with each
    /// other, so they are treated as a single holder of all their permits.
    fn can_grant(&self, mode: Mode) -> bool {
        let holders = self.holders.iter().map(|holder| holder.mode);
        let combined = holders.reduce(|one, other| match (one, other) {
            (Mode::Permits { permits, limit }, Mode::Permits { permits: more, .. }) => {
                Mode::Permits { permits: permits.saturating_add(more), limit }
            }
            _ => one,
        });
        combined.is_none_or(|combined| are_compatible(combined, mode))
    }
}
