//! Who calls, and what callers may do. [`crate::StateMachine`] checks it for each command (RULES.md, M88 to M94).

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use sha2::{Digest, Sha256};

use crate::LogTime;

/// The SHA-256 of a token. The cluster never sees the token itself.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TokenHash(pub [u8; 32]);

impl TokenHash {
    /// The hash of a token, or of a password.
    #[must_use]
    pub fn from_token(token: &[u8]) -> Self {
        Self(Sha256::digest(token).into())
    }

    /// The suffix of the name under which a node registers a password with this hash.
    #[must_use]
    pub fn name_suffix(&self) -> String {
        format!("#{:02x}{:02x}", self.0[0], self.0[1])
    }
}

/// 64 hexadecimal digits.
impl fmt::Display for TokenHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for TokenHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The text is not 64 hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a token hash must be 64 hexadecimal digits")]
pub struct ParseTokenHashError;

impl FromStr for TokenHash {
    type Err = ParseTokenHashError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let digits = text.as_bytes();
        let mut hash = [0; 32];
        if digits.len() != 2 * hash.len() {
            return Err(ParseTokenHashError);
        }
        let digit = |digit: u8| char::from(digit).to_digit(16).ok_or(ParseTokenHashError);
        for (byte, pair) in hash.iter_mut().zip(digits.chunks_exact(2)) {
            *byte = (digit(pair[0])? << 4 | digit(pair[1])?) as u8;
        }
        Ok(Self(hash))
    }
}

impl Serialize for TokenHash {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() { serializer.collect_str(self) } else { self.0.serialize(serializer) }
    }
}

impl<'de> Deserialize<'de> for TokenHash {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
        } else {
            <[u8; 32]>::deserialize(deserializer).map(Self)
        }
    }
}

/// A caller that has proved who it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Principal {
    /// It has a certificate of the cluster's own authority. It may do everything.
    Secret,
    /// It has the token with this hash.
    Token(TokenHash),
}

impl Principal {
    const SECRET_TEXT: &str = "secret";
    const TOKEN_PREFIX: &str = "token:";

    /// The text in [`crate::Command::principal`].
    #[must_use]
    pub fn to_text(&self) -> String {
        match self {
            Self::Secret => Self::SECRET_TEXT.to_owned(),
            Self::Token(hash) => format!("{}{hash}", Self::TOKEN_PREFIX),
        }
    }

    /// Reads what [`Self::to_text`] wrote.
    #[must_use]
    pub fn from_text(text: &str) -> Option<Self> {
        if text == Self::SECRET_TEXT {
            return Some(Self::Secret);
        }
        text.strip_prefix(Self::TOKEN_PREFIX)?.parse().ok().map(Self::Token)
    }
}

/// What a caller may do in its namespaces. Each role includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Look at locks and watch them.
    Read,
    /// Take locks, and do with them what a holder does.
    Use,
    /// Also end what others hold, and set limits.
    Admin,
}

impl Role {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::Read, Self::Use, Self::Admin];

    /// Its name, as people type it.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Use => "use",
            Self::Admin => "admin",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A caller that the cluster knows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessEntry {
    /// Names it for people. No other entry has this name.
    pub name: String,
    /// What it may do.
    pub role: Role,
    /// Where: names of namespaces, or beginnings of names with a `*`. `*` alone is everything, the limits of the whole
    /// cluster included.
    pub namespaces: Vec<String>,
    /// The hashes of its tokens, newest first. Two while a rotation is not finished. None: it was a password of a
    /// config file, and was revoked.
    pub tokens: Vec<TokenHash>,
    /// It is a password of a config file.
    pub configured: bool,
    /// When it was entered.
    pub since: LogTime,
}

impl AccessEntry {
    /// The hash of its config-file password, unless that was revoked or rotated out. A password may be guessable, so
    /// this hash must not leave the nodes.
    #[must_use]
    pub fn password_hash(&self) -> Option<TokenHash> {
        self.tokens.last().copied().filter(|hash| self.configured && self.name.ends_with(&hash.name_suffix()))
    }

    /// Whether one of its patterns covers a namespace.
    #[must_use]
    pub fn covers(&self, namespace: &str) -> bool {
        self.namespaces.iter().any(|pattern| match pattern.strip_suffix('*') {
            Some(prefix) => namespace.starts_with(prefix),
            None => pattern == namespace,
        })
    }
}

/// See [`crate::Operation::ChangeAccess`]. Only [`Principal::Secret`] may do it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChangeAccess {
    /// Enters a caller. Refused if there is another one of this name.
    Grant {
        /// See [`AccessEntry::name`].
        name: String,
        /// The hash of its token.
        token: TokenHash,
        /// See [`AccessEntry::role`].
        role: Role,
        /// See [`AccessEntry::namespaces`].
        namespaces: Vec<String>,
    },
    /// Enters a password of a node's config file, with [`Role::Use`]. Nodes submit this when they start. If the name is
    /// known, the entry only gains namespaces, and a revoked one stays revoked.
    Configured {
        /// Best made of the hash: then another password has another name.
        name: String,
        /// The hash of the password.
        token: TokenHash,
        /// See [`AccessEntry::namespaces`].
        namespaces: Vec<String>,
    },
    /// Gives a caller one more token. Both work. Refused while it has two others.
    Rotate {
        /// The caller.
        name: String,
        /// The hash of the new token.
        token: TokenHash,
    },
    /// Ends the older one of two tokens.
    DropOld {
        /// The caller.
        name: String,
    },
    /// Removes a caller. What it holds ends by its time, and what it waits for it never gets.
    Revoke {
        /// The caller.
        name: String,
    },
    /// Sets whether nobody may do anything without a token.
    Require {
        /// Whether from now on.
        on: bool,
    },
}

/// Why a caller may not do something. Each text says whom to ask for what.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum DenialReason {
    /// The caller has named no token, and everybody needs one.
    #[error(
        "this cluster requires a token: ask its operator for one (`leasehold access grant`) and send it as \
         `authorization: Bearer TOKEN` or as the Redis password"
    )]
    Unnamed,
    /// Nobody has this token, or it was revoked.
    #[error("this token is unknown or was revoked: ask the cluster operator for a new one")]
    Unknown,
    /// The caller is known, and has no such role there.
    #[error(
        "{name} does not have the role {needed} in namespace {namespace}: ask the cluster operator for a token \
         with that role"
    )]
    Role {
        /// What is needed at least.
        needed: Role,
        /// Where. `*` stands for the whole cluster.
        namespace: String,
        /// Who calls.
        name: String,
    },
    /// The lock, lease or session belongs to another caller.
    #[error(
        "the lock, lease or session belongs to another principal: only that principal or a namespace admin may do this"
    )]
    NotOwner,
    /// Only who has the secret of the cluster may do this.
    #[error("this operation requires the cluster secret: run the command on a node with --secret-file")]
    SecretNeeded,
}

/// A denied request, with what the audit log records about it. Only `why` is returned to the client.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct Denial {
    /// Why it was denied.
    pub reason: DenialReason,
    /// The name of the principal. None: the client is anonymous.
    pub principal: Option<String>,
    /// The namespace that the request was aimed at.
    pub namespace: Option<String>,
    /// The lock that the request was aimed at. For a lease, its first lock.
    pub lock: Option<String>,
}
