//! What one lock may do, one operation after the other, without time.

use leasehold_reference::are_compatible;
use leasehold_state_machine::Mode;

/// A token's place among those of its lock that anybody has seen, from the smallest.
pub(super) type TokenNumber = u32;
/// A lease or session that held the lock.
pub(super) type LeaseNumber = u32;

/// One operation on one lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Operation {
    /// The lock was granted, in place of another grant where it is a convert.
    Grant {
        /// Its token.
        token: TokenNumber,
        /// How it is held.
        mode: Mode,
        /// What it hangs on.
        lease: LeaseNumber,
        /// The grant that it replaces.
        replaces: Option<TokenNumber>,
    },
    /// The grant may have ended, for whatever reason; it is over afterwards.
    EndGrant(TokenNumber),
    /// A release ended the grant.
    Release(TokenNumber),
    /// The lease or session was closed.
    CloseLease(LeaseNumber),
    /// The token was said to hold the lock.
    IsHolder(TokenNumber),
    /// The token was said not to hold it any more.
    IsNotHolder(TokenNumber),
    /// A lease that hangs on this lock alone was said to live.
    LeaseAlive(LeaseNumber),
    /// The lease or session was said to be gone.
    LeaseGone(LeaseNumber),
    /// A try in this mode was told that the lock is held.
    Denied(Mode),
    /// A read showed these holders, in order, and no others.
    Read(Vec<TokenNumber>),
}

impl Operation {
    /// With the tokens' own numbers.
    pub(super) fn describe(&self, tokens: &[u64]) -> String {
        let token = |number: &TokenNumber| tokens[*number as usize];
        match self {
            Self::Grant { token: granted, mode, replaces, .. } => {
                let replaces =
                    replaces.map(|replaced| format!(" in place of {}", token(&replaced))).unwrap_or_default();
                format!("the grant of token {}{replaces} ({mode:?})", token(granted))
            }
            Self::EndGrant(ended) => format!("the end of token {}", token(ended)),
            Self::Release(released) => format!("the release of token {}", token(released)),
            Self::CloseLease(_) => "the closing of a lease".to_owned(),
            Self::IsHolder(holder) => format!("token {}, which was said to hold it,", token(holder)),
            Self::IsNotHolder(holder) => format!("token {}, which was said not to hold it,", token(holder)),
            Self::LeaseAlive(_) => "a renewal that found its lease alive".to_owned(),
            Self::LeaseGone(_) => "a renewal that found its lease gone".to_owned(),
            Self::Denied(mode) => format!("a refused try ({mode:?})"),
            Self::Read(holders) => format!("a read of tokens {:?}", holders.iter().map(token).collect::<Vec<_>>()),
        }
    }

    /// Whether it may be that it cannot happen while this one holds the lock, or would do what another operation has to
    /// do.
    pub(super) fn is_blocked_by(&self, holder: &Holder) -> bool {
        match self {
            Self::Grant { mode, .. } => !matches!((mode, holder.mode), (Mode::Shared, Mode::Shared)),
            Self::Read(shown) => !shown.contains(&holder.token),
            Self::LeaseGone(lease) | Self::CloseLease(lease) => holder.lease == *lease,
            Self::IsNotHolder(token) | Self::EndGrant(token) => holder.token == *token,
            Self::Release(_) | Self::IsHolder(_) | Self::LeaseAlive(_) | Self::Denied(_) => false,
        }
    }

    /// Whether it only looks.
    pub(super) fn is_read_only(&self) -> bool {
        match self {
            Self::Grant { .. } | Self::EndGrant(_) | Self::Release(_) | Self::CloseLease(_) => false,
            Self::IsHolder(_)
            | Self::IsNotHolder(_)
            | Self::LeaseAlive(_)
            | Self::LeaseGone(_)
            | Self::Denied(_)
            | Self::Read(_) => true,
        }
    }
}

/// Who holds the lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Holder {
    pub(super) token: TokenNumber,
    mode: Mode,
    pub(super) lease: LeaseNumber,
}

/// The lock.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub(super) struct LockModel {
    /// In token order.
    holders: Vec<Holder>,
    /// Tokens come in order: the next one.
    next_token: TokenNumber,
}

impl LockModel {
    /// What the operation makes of the lock; None where it cannot happen now.
    pub(super) fn apply(&self, operation: &Operation) -> Option<Self> {
        match operation {
            Operation::Grant { token, mode, lease, replaces } => {
                if *token != self.next_token || replaces.is_some_and(|replaced| !self.is_held_by(replaced)) {
                    return None;
                }
                let mut after = self.without(|holder| Some(holder.token) == *replaces);
                after.can_grant(*mode).then(|| {
                    after.holders.push(Holder { token: *token, mode: *mode, lease: *lease });
                    after.next_token += 1;
                    after
                })
            }
            Operation::EndGrant(token) => {
                (*token < self.next_token).then(|| self.without(|holder| holder.token == *token))
            }
            Operation::Release(token) => self.is_held_by(*token).then(|| self.without(|holder| holder.token == *token)),
            Operation::CloseLease(lease) => Some(self.without(|holder| holder.lease == *lease)),
            observation => self.is_consistent_with(observation).then(|| self.clone()),
        }
    }

    /// Whether an operation that only looks is right now. (Of others it tells nothing.)
    pub(super) fn is_consistent_with(&self, observation: &Operation) -> bool {
        match observation {
            Operation::IsHolder(token) => self.is_held_by(*token),
            Operation::IsNotHolder(token) => *token < self.next_token && !self.is_held_by(*token),
            Operation::LeaseAlive(lease) => self.holders.iter().any(|holder| holder.lease == *lease),
            Operation::LeaseGone(lease) => self.holders.iter().all(|holder| holder.lease != *lease),
            Operation::Denied(mode) => !self.can_grant(*mode),
            Operation::Read(tokens) => self.tokens().eq(tokens.iter().copied()),
            Operation::Grant { .. } | Operation::EndGrant(_) | Operation::Release(_) | Operation::CloseLease(_) => {
                false
            }
        }
    }

    /// Whether the end of a grant would change nothing, now and later.
    pub(super) fn has_ended(&self, token: TokenNumber) -> bool {
        token < self.next_token && !self.is_held_by(token)
    }

    /// Those who hold it.
    pub(super) fn holders(&self) -> impl Iterator<Item = &Holder> {
        self.holders.iter()
    }

    /// The next token.
    pub(super) fn next_token(&self) -> TokenNumber {
        self.next_token
    }

    /// The tokens of those who hold it.
    pub(super) fn tokens(&self) -> impl Iterator<Item = TokenNumber> + '_ {
        self.holders.iter().map(|holder| holder.token)
    }

    fn is_held_by(&self, token: TokenNumber) -> bool {
        self.tokens().any(|holder| holder == token)
    }

    fn without(&self, is_removed: impl Fn(&Holder) -> bool) -> Self {
        let holders = self.holders.iter().filter(|holder| !is_removed(holder)).copied().collect();
        Self { holders, next_token: self.next_token }
    }

    /// Whether one more may hold it in this mode. The holders go together already, so they count as one holder of all
    /// their permits.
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
