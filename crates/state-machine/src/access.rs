//! Principals, roles and access tokens. [`crate::StateMachine`] authorizes every command against them (RULES.md, M88 to
//! M94).

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use sha2::{Digest, Sha256};

use crate::LogTime;

/// The SHA-256 hash of an access token. The cluster never stores the token itself.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TokenHash(pub [u8; 32]);

impl TokenHash {
    /// Hashes an access token or a password.
    #[must_use]
    pub fn from_token(token: &[u8]) -> Self {
        Self(Sha256::digest(token).into())
    }

    /// Returns the suffix, such as `#1a2b`, that a node appends to the principal name when it registers a config-file
    /// password with this hash.
    #[must_use]
    pub fn password_name_suffix(&self) -> String {
        format!("#{:02x}{:02x}", self.0[0], self.0[1])
    }
}

/// Formats the hash as 64 hexadecimal digits.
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

/// The error returned when a string is not 64 hexadecimal digits.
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
        for (byte, pair) in hash.iter_mut().zip(digits.as_chunks::<2>().0) {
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

/// An authenticated client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Principal {
    /// A client with a certificate signed by the cluster's own CA. Has all permissions.
    ClusterSecret,
    /// A client that presented the access token with this hash.
    Token(TokenHash),
}

impl Principal {
    const SECRET_TEXT: &str = "secret";
    const TOKEN_PREFIX: &str = "token:";

    /// Encodes the principal for [`crate::Command::principal`].
    #[must_use]
    pub fn to_text(&self) -> String {
        match self {
            Self::ClusterSecret => Self::SECRET_TEXT.to_owned(),
            Self::Token(hash) => format!("{}{hash}", Self::TOKEN_PREFIX),
        }
    }

    /// Parses the output of [`Self::to_text`].
    #[must_use]
    pub fn from_text(text: &str) -> Option<Self> {
        if text == Self::SECRET_TEXT {
            return Some(Self::ClusterSecret);
        }
        text.strip_prefix(Self::TOKEN_PREFIX)?.parse().ok().map(Self::Token)
    }
}

/// The permissions of a principal in its namespaces. Each role includes the preceding ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// May read and watch locks.
    Read,
    /// May acquire locks and operate on the locks that it holds.
    Use,
    /// May also release the locks of other principals and set limits.
    Admin,
}

impl Role {
    pub const ALL: [Self; 3] = [Self::Read, Self::Use, Self::Admin];

    /// Returns the user-facing name of the role.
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

/// A registered principal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessEntry {
    /// A unique, human-readable name.
    pub name: String,
    pub role: Role,
    /// The namespaces in which the role applies: exact names, or prefixes followed by `*`. A lone `*` matches every
    /// namespace and also covers the cluster-wide limits.
    pub namespaces: Vec<String>,
    /// The hashes of the principal's access tokens, newest first. There are two during a rotation, and none for a
    /// revoked config-file password.
    pub tokens: Vec<TokenHash>,
    /// Whether the entry is for a password from a config file.
    pub configured: bool,
    /// The log time at which the principal was registered.
    #[serde(rename = "since")]
    pub created_at: LogTime,
}

impl AccessEntry {
    /// Returns the hash of the config-file password, unless it was revoked or rotated out. A password may be guessable,
    /// so this hash must not leave the nodes.
    #[must_use]
    pub fn password_hash(&self) -> Option<TokenHash> {
        self.tokens.last().copied().filter(|hash| self.configured && self.name.ends_with(&hash.password_name_suffix()))
    }

    /// Returns whether any of the entry's patterns matches `namespace`.
    #[must_use]
    pub fn covers_namespace(&self, namespace: &str) -> bool {
        self.namespaces.iter().any(|pattern| match pattern.strip_suffix('*') {
            Some(prefix) => namespace.starts_with(prefix),
            None => pattern == namespace,
        })
    }
}

/// See [`crate::Operation::ChangeAccess`]. Requires [`Principal::ClusterSecret`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChangeAccess {
    /// Registers a principal. Rejected if a different principal already has this name.
    Grant {
        /// See [`AccessEntry::name`].
        name: String,
        token: TokenHash,
        /// See [`AccessEntry::role`].
        role: Role,
        /// See [`AccessEntry::namespaces`].
        namespaces: Vec<String>,
    },
    /// Registers a password from a node's config file, with [`Role::Use`]. Nodes submit this at startup. If the name
    /// already exists, the entry only gains namespaces, and a revoked password stays revoked.
    #[serde(rename = "Configured")]
    RegisterPassword {
        /// Should be derived from the hash, so that a different password gets a different name.
        name: String,
        token: TokenHash,
        /// See [`AccessEntry::namespaces`].
        namespaces: Vec<String>,
    },
    /// Adds a second access token to a principal; both are then valid. Rejected if the principal already has two other
    /// tokens.
    Rotate { name: String, token: TokenHash },
    /// Revokes the older of a principal's two access tokens.
    #[serde(rename = "DropOld")]
    FinishRotation { name: String },
    /// Removes a principal. Its locks last until they expire, and its queued requests are never granted.
    Revoke { name: String },
    /// Sets whether clients must present an access token.
    #[serde(rename = "Require")]
    RequireToken {
        #[serde(rename = "on")]
        enabled: bool,
    },
}

/// The reason why a request was denied. The messages explain how to obtain the missing permission.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum DenialReason {
    /// The cluster requires an access token and the client did not send one.
    #[error(
        "this cluster requires a token: ask its operator for one (`leasehold access grant`) and send it as \
         `authorization: Bearer TOKEN` or as the Redis password"
    )]
    #[serde(rename = "Unnamed")]
    TokenRequired,
    /// The access token is unknown or was revoked.
    #[error("this token is unknown or was revoked: ask the cluster operator for a new one")]
    #[serde(rename = "Unknown")]
    UnknownToken,
    /// The principal lacks the required role in the namespace.
    #[error(
        "{name} does not have the role {needed} in namespace {namespace}: ask the cluster operator for a token \
         with that role"
    )]
    #[serde(rename = "Role")]
    MissingRole {
        /// The minimum role required.
        needed: Role,
        /// The namespace, or `*` for the whole cluster.
        namespace: String,
        /// The name of the principal.
        name: String,
    },
    /// The lock, lease or session belongs to another principal.
    #[error(
        "the lock, lease or session belongs to another principal: only that principal or a namespace admin may do this"
    )]
    NotOwner,
    /// The operation requires the cluster secret.
    #[error(
        "this operation requires the cluster secret: pass it with --secret-file. If the cluster has none, generate \
         one with `leasehold secret`, and restart the nodes with it as in \"Convert a running cluster\" in \
         docs/security.md"
    )]
    #[serde(rename = "SecretNeeded")]
    SecretRequired,
}

/// A denied request, with the details recorded in the audit log. The client receives only its `Display` form.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct Denial {
    pub reason: DenialReason,
    /// The principal's namespace patterns if the request was denied for being outside them. Otherwise empty.
    pub allowed_namespaces: Vec<String>,
    /// The name of the principal, or `None` for an anonymous client.
    pub principal: Option<String>,
    /// The namespace that the request targeted.
    pub namespace: Option<String>,
    /// The lock that the request targeted. For a lease, this is its first lock.
    pub lock: Option<String>,
}

impl Denial {
    /// Describes what the principal lacks, without a remedy. Returns `None` unless the reason is a missing role.
    #[must_use]
    pub fn describe_missing_role(&self) -> Option<String> {
        const PATTERNS_SHOWN_MAX: usize = 5;
        let DenialReason::MissingRole { needed, namespace, name } = &self.reason else { return None };
        let allowed = &self.allowed_namespaces;
        if allowed.is_empty() {
            return Some(format!("{name} does not have the role {needed} in namespace {namespace}"));
        }
        let shown = allowed[..allowed.len().min(PATTERNS_SHOWN_MAX)].join(", ");
        let more = if allowed.len() > PATTERNS_SHOWN_MAX { " and others" } else { "" };
        Some(format!("{name} has no access to namespace {namespace}, only to {shown}{more}"))
    }
}

impl fmt::Display for Denial {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.describe_missing_role() {
            Some(cause) if !self.allowed_namespaces.is_empty() => write!(
                f,
                "{cause}: set the namespace with --namespace or LEASEHOLD_NAMESPACE, or with `namespace` in the request \
                 or the Dapr store"
            ),
            _ => fmt::Display::fmt(&self.reason, f),
        }
    }
}
