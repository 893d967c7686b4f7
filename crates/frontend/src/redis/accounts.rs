//! Client accounts, looked up by configured password or by access token.

use std::sync::Arc;

use leasehold_state_machine::{AccessEntry, Principal, REDIS_DATABASE_MAX, RedisSender, TokenHash};
use subtle::{Choice, ConstantTimeEq};

use crate::auth::{PasswordPrincipal, QuotaClass, has_token_prefix};
use crate::calls::context::{CallContext, CallTiming};
use crate::options::{DEFAULT_USER, PASSWORD_BYTES_MAX, RedisOptions};

/// The user and namespace of a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Account {
    pub(super) user: String,
    pub(super) user_hash: u64,
    /// The selected database.
    pub(super) database: i32,
    /// The namespace of the selected database.
    pub(super) namespace: String,
    /// The namespace of database 0.
    default_namespace: String,
    credential: Credential,
}

/// The credential that a client authenticated with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Credential {
    None,
    /// The hash of a password from this node's configuration.
    Password(TokenHash),
    Token(TokenHash),
}

impl Account {
    fn new(user: &str, namespace: &str, credential: Credential) -> Self {
        Self {
            user: user.into(),
            user_hash: RedisSender::hash_user(user),
            database: 0,
            namespace: namespace.into(),
            default_namespace: namespace.into(),
            credential,
        }
    }

    /// Returns the placeholder account for commands that are allowed before authentication.
    pub(super) fn anonymous() -> Self {
        Self::new("", "", Credential::None)
    }

    /// Builds the account for an access token. It uses the node's default Redis namespace if the token covers it, and
    /// otherwise the token's first namespace.
    fn from_token(entry: &AccessEntry, token: TokenHash, default_namespace: &str) -> Self {
        let first = || entry.namespaces.first().map_or(default_namespace, |pattern| pattern.trim_end_matches('*'));
        let namespace = if entry.covers_namespace(default_namespace) { default_namespace } else { first() };
        Self::new(&entry.name, namespace, Credential::Token(token))
    }

    /// Returns this account with `database` selected, or `None` unless this node's state maps the database to a
    /// namespace that the credential covers.
    pub(super) fn with_database(&self, call_context: &CallContext, database: i32) -> Option<Self> {
        if database == 0 {
            return Some(Self::new(&self.user, &self.default_namespace, self.credential));
        }
        let state = call_context.state();
        let namespace = state.redis_namespace(u32::try_from(database).ok()?)?;
        let is_covered = match self.credential {
            Credential::None => true,
            Credential::Password(_) => namespace == self.default_namespace,
            Credential::Token(hash) => state.access_entry(&hash).is_some_and(|entry| entry.covers_namespace(namespace)),
        };
        is_covered.then(|| Self { database, namespace: namespace.to_owned(), ..self.clone() })
    }

    /// Returns this account with each database other than 0 that it can select.
    pub(super) fn mapped_databases(&self, call_context: &CallContext) -> impl Iterator<Item = Self> {
        (1..=REDIS_DATABASE_MAX).filter_map(|database| self.with_database(call_context, database.cast_signed()))
    }

    /// Returns whether this node's state still maps the selected database to this account's namespace.
    pub(super) fn has_current_mapping(&self, call_context: &CallContext) -> bool {
        self.database == 0
            || call_context.state().redis_namespace(self.database.unsigned_abs()) == Some(&self.namespace)
    }

    pub(super) fn quota_class(&self, call_context: &CallContext) -> QuotaClass {
        match self.credential {
            Credential::None => call_context.quota_class(None),
            Credential::Password(hash) if !call_context.passwords().is_registered() => QuotaClass::Token(hash),
            Credential::Password(hash) | Credential::Token(hash) => {
                call_context.quota_class(Some(Principal::Token(hash)))
            }
        }
    }

    /// Returns the principal under which this account's commands are authorized.
    pub(super) async fn principal(&self, call_context: &CallContext, time: CallTiming) -> Option<Principal> {
        match self.credential {
            Credential::None => None,
            Credential::Password(hash) => call_context.passwords().principal(hash, time.deadline()).await,
            Credential::Token(hash) => Some(Principal::Token(hash)),
        }
    }
}

/// Returns the account for an issued access token, or `None` if the token is unknown.
pub(super) async fn find_account_by_token(
    call_context: &CallContext,
    token: &[u8],
    time: CallTiming,
) -> Option<Arc<Account>> {
    let hash = TokenHash::from_token(token);
    let find = || {
        let state = call_context.state();
        let entry = state.access_entry(&hash).filter(|entry| !entry.configured)?;
        Some(Arc::new(Account::from_token(entry, hash, &call_context.options().redis.namespace)))
    };
    if let Some(found) = find() {
        return Some(found);
    }
    if !has_token_prefix(token) {
        return None;
    }
    // This node may not have applied the token's creation yet.
    call_context.read_barrier(time).await.ok()?;
    find()
}

/// The accounts configured on this node.
pub(super) struct Accounts {
    /// The account that all clients use if no passwords are configured.
    default_account: Option<Arc<Account>>,
    by_password: Vec<(PaddedPassword, Arc<Account>)>,
}

/// A password padded to a fixed length, so that it can be compared in constant time.
struct PaddedPassword {
    bytes: [u8; PASSWORD_BYTES_MAX],
    length: u64,
}

impl PaddedPassword {
    /// Returns `None` if the input exceeds the maximum password length.
    fn new(password: &[u8]) -> Option<Self> {
        let mut bytes = [0; PASSWORD_BYTES_MAX];
        bytes.get_mut(..password.len())?.copy_from_slice(password);
        Some(Self { bytes, length: password.len() as u64 })
    }

    fn constant_time_eq(&self, other: &Self) -> Choice {
        self.bytes.ct_eq(&other.bytes) & self.length.ct_eq(&other.length)
    }
}

impl Accounts {
    pub(super) fn new(options: &RedisOptions) -> Self {
        let account = |user: &str, namespace: &str, credential| Arc::new(Account::new(user, namespace, credential));
        let default_account =
            options.passwords.is_empty().then(|| account(DEFAULT_USER, &options.namespace, Credential::None));
        let by_password = options.passwords.iter().filter_map(|entry| {
            let namespace = entry.namespace.as_ref().unwrap_or(&options.namespace);
            let credential =
                Credential::Password(PasswordPrincipal::from_redis(entry.user(), namespace, &entry.password).hash);
            Some((PaddedPassword::new(entry.password.as_bytes())?, account(entry.user(), namespace, credential)))
        });
        Self { default_account, by_password: by_password.collect() }
    }

    /// Returns the account for a connection that has not authenticated, or `None` if authentication is required.
    pub(super) fn default_account(&self) -> Option<Arc<Account>> {
        self.default_account.clone()
    }

    /// Looks up the account for a user and password. Passwords are compared in constant time.
    pub(super) fn find(&self, user: &[u8], password: &[u8]) -> Option<Arc<Account>> {
        if self.default_account.is_some() {
            // As in Redis, the default user accepts any password if none is configured.
            return self.default_account().filter(|account| account.user.as_bytes() == user);
        }
        let presented = PaddedPassword::new(password)?;
        let mut found = None;
        for (secret, account) in &self.by_password {
            let user_matches = Choice::from(u8::from(account.user.as_bytes() == user));
            if bool::from(secret.constant_time_eq(&presented) & user_matches) {
                found = Some(Arc::clone(account));
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use leasehold_state_machine::{LogTime, Role};

    use super::*;
    use crate::options::RedisPassword;

    #[test]
    fn token_uses_default_namespace_if_covered_else_its_first() {
        let namespace = |patterns: &[&str]| {
            let namespaces = patterns.iter().map(|&pattern| pattern.to_owned()).collect();
            let (tokens, configured, created_at) = (Vec::new(), false, LogTime(0));
            let entry = AccessEntry { name: "a".into(), role: Role::Use, namespaces, tokens, configured, created_at };
            Account::from_token(&entry, TokenHash([0; 32]), "default").namespace
        };
        assert_eq!(namespace(&["*"]), "default");
        assert_eq!(namespace(&["billing", "def*"]), "default");
        assert_eq!(namespace(&["billing*", "orders"]), "billing");
    }

    fn accounts(passwords: &[(&str, Option<&str>, Option<&str>)]) -> Accounts {
        let password = |(password, user, namespace): &(&str, Option<&str>, Option<&str>)| RedisPassword {
            password: (*password).into(),
            user: user.map(Into::into),
            namespace: namespace.map(Into::into),
        };
        let passwords = passwords.iter().map(password).collect();
        Accounts::new(&RedisOptions { namespace: "all".into(), passwords, ..RedisOptions::default() })
    }

    fn namespace(accounts: &Accounts, user: &str, password: &str) -> Option<String> {
        accounts.find(user.as_bytes(), password.as_bytes()).map(|account| account.namespace.clone())
    }

    #[test]
    fn user_and_password_select_namespace() {
        let accounts = accounts(&[("one", None, None), ("two", None, Some("b")), ("two", Some("ann"), Some("c"))]);
        assert_eq!(accounts.default_account(), None);
        assert_eq!(namespace(&accounts, "default", "one").as_deref(), Some("all"));
        assert_eq!(namespace(&accounts, "default", "two").as_deref(), Some("b"));
        assert_eq!(namespace(&accounts, "ann", "two").as_deref(), Some("c"));
        for (user, password) in
            [("ann", "one"), ("default", "on"), ("default", "one\0"), ("default", ""), ("bob", "two")]
        {
            assert_eq!(namespace(&accounts, user, password), None, "{user} {password:?}");
        }
        assert_eq!(namespace(&accounts, "default", &"x".repeat(PASSWORD_BYTES_MAX + 1)), None);
    }

    #[test]
    fn default_user_accepts_any_password_when_none_is_configured() {
        let accounts = accounts(&[]);
        assert_eq!(accounts.default_account().unwrap().namespace, "all");
        assert_eq!(namespace(&accounts, "default", "whatever").as_deref(), Some("all"));
        assert_eq!(namespace(&accounts, "ann", "whatever"), None);
    }
}
