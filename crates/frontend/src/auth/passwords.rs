//! Registers the passwords in this node's configuration as principals, so that they have names and can be revoked like
//! tokens.
//!
//! Each node registers its passwords at startup, or as soon as the cluster serves. Until then, clients that use
//! them are anonymous. In a cluster without a secret, which has no access control, they stay anonymous.
//!
//! A password is valid only for the API and on the nodes where it is configured. Its token hash is therefore computed
//! from more than the password, so that the password cannot be presented as a token elsewhere.

use std::time::Duration;

use leasehold_consensus::clock::deadline_after;
use leasehold_consensus::{Node, runtime};
use leasehold_state_machine::{ACCESS_NAME_BYTES_MAX, ChangeAccess, Operation, Outcome, Principal, TokenHash};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use self::RegistrationStatus::{Registered, Unknown, Unregistered};
use crate::options::{DaprOptions, FrontendOptions, RedisOptions};

/// Interval for polling the format level and for retrying failed registrations.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
const SUBMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The principal that represents a configured password.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct PasswordPrincipal {
    name: String,
    /// The token hash that identifies clients with this password.
    pub(crate) hash: TokenHash,
    namespaces: Vec<String>,
}

/// Whether this node's passwords are registered in the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RegistrationStatus {
    /// Not determined yet. They may be registered.
    Unknown,
    Unregistered,
    Registered,
}

/// Tracks the registration of this node's passwords.
#[derive(Debug)]
pub(crate) struct PasswordRegistry(watch::Receiver<RegistrationStatus>);

impl PasswordPrincipal {
    /// Creates a principal whose token hash is computed from `parts`. These must include all credentials that the
    /// client presents, and the namespaces that the credentials give access to.
    fn new(label: &str, parts: &[&str], namespaces: Vec<String>) -> Self {
        let hash = TokenHash::from_token(parts.join("\0").as_bytes());
        let suffix = hash.password_name_suffix();
        let mut name = label.to_owned();
        while name.len() + suffix.len() > ACCESS_NAME_BYTES_MAX {
            name.pop();
        }
        Self { name: name + &suffix, hash, namespaces }
    }

    pub(crate) fn from_redis(user: &str, namespace: &str, password: &str) -> Self {
        let parts = ["redis", user, namespace, password];
        Self::new(&format!("redis:{user}@{namespace}"), &parts, vec![namespace.to_owned()])
    }

    /// Creates the principal for a Dapr API token, which gives access to all stores of this node.
    pub(crate) fn from_dapr(app: Option<&str>, token: &str, options: &DaprOptions) -> Self {
        let mut namespaces: Vec<String> = options.stores.iter().map(|store| store.namespace.clone()).collect();
        namespaces.sort_unstable();
        namespaces.dedup();
        let app = app.unwrap_or_default();
        let mut parts = vec!["dapr", app, token];
        parts.extend(namespaces.iter().map(String::as_str));
        Self::new(&format!("dapr:{app}"), &parts, namespaces.clone())
    }

    fn all_from_options(options: &FrontendOptions) -> Vec<Self> {
        let RedisOptions { passwords, namespace, .. } = &options.redis;
        let redis_passwords = passwords.iter().map(|entry| {
            Self::from_redis(entry.user(), entry.namespace.as_ref().unwrap_or(namespace), &entry.password)
        });
        let dapr = &options.dapr;
        let dapr_tokens = dapr.tokens.iter().map(|entry| Self::from_dapr(entry.app_id.as_deref(), &entry.token, dapr));
        redis_passwords.chain(dapr_tokens).filter(|password| !password.namespaces.is_empty()).collect()
    }
}

impl PasswordRegistry {
    /// Registers the passwords in a background task, which ends when `stop` is canceled.
    pub(crate) fn start(node: Node, options: &FrontendOptions, stop: CancellationToken) -> Self {
        // Without a cluster secret, permissions cannot be granted or revoked.
        let passwords =
            if options.security.is_some() { PasswordPrincipal::all_from_options(options) } else { Vec::new() };
        let (sender, status) = watch::channel(if passwords.is_empty() { Unregistered } else { Unknown });
        if !passwords.is_empty() {
            runtime::spawn(
                async move { stop.run_until_cancelled(register_passwords(&node, &passwords, &sender)).await },
            );
        }
        Self(status)
    }

    /// Returns whether this node's passwords are registered, and can therefore be revoked.
    pub(crate) fn is_registered(&self) -> bool {
        *self.0.borrow() == Registered
    }

    /// Returns the principal for a password hash. Waits until the registration status is known, because the password
    /// may have been revoked.
    pub(crate) async fn principal(&self, hash: TokenHash, deadline: Instant) -> Option<Principal> {
        let mut status = *self.0.borrow();
        if status == Unknown {
            let mut receiver = self.0.clone();
            let changed = timeout_at(deadline, receiver.wait_for(|status| *status != Unknown)).await;
            status = changed.ok().and_then(Result::ok).map_or(Unknown, |status| *status);
        }
        (status != Unregistered).then_some(Principal::Token(hash))
    }
}

/// Registers the passwords. Retries until the cluster accepts commands, which one of an old format level does not (M73).
async fn register_passwords(node: &Node, passwords: &[PasswordPrincipal], status: &watch::Sender<RegistrationStatus>) {
    loop {
        if node.read_barrier(deadline_after(SUBMIT_TIMEOUT)).await.is_ok()
            && node.state().cluster().is_some()
            && let Some(all_registered) = register_missing(node, passwords).await
        {
            status.send_replace(if all_registered { Registered } else { Unregistered });
            return;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Registers the passwords that are not registered yet. Returns `None` if the attempt must be retried, and
/// `Some(false)` if a password was rejected.
async fn register_missing(node: &Node, passwords: &[PasswordPrincipal]) -> Option<bool> {
    let missing: Vec<&PasswordPrincipal> = {
        let state = node.state();
        let is_registered = |name: &str| state.access_entry_by_name(name).is_some();
        passwords.iter().filter(|password| !is_registered(&password.name)).collect()
    };
    for PasswordPrincipal { name, hash, namespaces } in missing {
        let change =
            ChangeAccess::RegisterPassword { name: name.clone(), token: *hash, namespaces: namespaces.clone() };
        let (secret, operation) = (Some(Principal::ClusterSecret), Operation::ChangeAccess(change));
        match node.submit_as(secret, operation, deadline_after(SUBMIT_TIMEOUT)).await.ok()?.into_certain().ok()? {
            Outcome::Rejected(refusal) => {
                warn!(name, %refusal, "cannot register a configured password as a principal: clients that use the \
                     password will have no principal name");
                return Some(false);
            }
            _ => info!(name, "registered a configured password as a principal"),
        }
    }
    Some(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn password_principal_is_deterministic_distinct_and_bounded() {
        let password = |user, namespace, password| PasswordPrincipal::from_redis(user, namespace, password);
        let one = password("default", "billing", "sesame");
        assert!(one.name.starts_with("redis:default@billing#") && !one.name.contains("sesame"), "{}", one.name);
        assert_eq!(one, password("default", "billing", "sesame"), "deterministic");
        for other in [password("ann", "billing", "sesame"), password("default", "orders", "sesame")] {
            assert_ne!(other.hash, one.hash);
        }
        assert_ne!(one.hash, TokenHash::from_token(b"sesame"), "not usable as an access token");
        let long = password(&"ä".repeat(128), "billing", "sesame");
        assert!(long.name.len() <= ACCESS_NAME_BYTES_MAX, "{}", long.name);
    }
}
