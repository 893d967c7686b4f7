//! Distinct types for lease ids, session ids and fencing tokens.

use std::fmt;
use std::str::FromStr;

use leasehold_platform::random;
use rand::RngExt;

use crate::error::Error;

/// A fencing token. It increases with every grant of a lock, and is never reset. Pass it to the resource that the lock
/// protects, and have the resource reject tokens lower than the highest it has seen.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token(pub u64);

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The id of a lease or session, in lower-case hexadecimal digits.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeaseId(pub String);

impl LeaseId {
    /// Returns the id as it is sent to nodes.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for LeaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl From<&str> for LeaseId {
    fn from(text: &str) -> Self {
        Self(text.to_owned())
    }
}

impl From<SessionId> for LeaseId {
    fn from(session: SessionId) -> Self {
        Self(session.to_string())
    }
}

/// A session id: 128 random bits, chosen by the client that opens the session. Anyone who knows the id can use the
/// session.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(u128);

/// The lowest valid session id. Lower ids are reserved for leases that the cluster creates.
const SESSION_ID_MIN: u128 = 1 << 64;

impl SessionId {
    /// Returns a new random id.
    #[must_use]
    pub fn random() -> Self {
        Self(random::rng().random_range(SESSION_ID_MIN..=u128::MAX))
    }
}

impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Debug for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SessionId({self})")
    }
}

impl FromStr for SessionId {
    type Err = Error;

    /// Parses 32 hexadecimal digits. The first 16 must not all be zero.
    fn from_str(text: &str) -> Result<Self, Error> {
        let reject = |problem: String| Err(Error::Options { field: "session", problem });
        if text.len() != 32 || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return reject(format!("{text:?} is not a valid session id: expected 32 hexadecimal digits"));
        }
        match u128::from_str_radix(text, 16) {
            Ok(id) if id >= SESSION_ID_MIN => Ok(Self(id)),
            Ok(_) => reject(format!("{text} is not a valid session id: its first 16 digits are zero")),
            Err(error) => reject(format!("{text:?}: {error}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn session_id_round_trips_through_string() {
        let id = SessionId::random();
        assert_eq!(id.to_string().parse(), Ok(id));
        assert_eq!(LeaseId::from(id).as_str().len(), 32);
    }

    #[test]
    fn invalid_session_id_is_rejected() {
        for text in ["", "7", "+0000000000000010000000000000000", "0000000000000000ffffffffffffffff"] {
            assert!(matches!(text.parse::<SessionId>(), Err(Error::Options { field: "session", .. })), "{text}");
        }
    }
}
