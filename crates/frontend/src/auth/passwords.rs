//! The passwords of this node's configuration, as callers of the cluster: they have names there, and can be revoked
//! like tokens.
//!
//! Each node enters its own when it starts, or once the format level allows it. Until then such clients are unnamed
//! callers, as in a cluster without a secret, where nobody has rights.
//!
//! A password counts only at the door, and on the nodes, whose configuration has it. So what stands for it in the
//! cluster is no hash of the password alone: nobody else could send that.

use std::time::Duration;

use leasehold_consensus::clock::deadline_after;
use leasehold_consensus::{Node, runtime};
use leasehold_state_machine::{
    ACCESS_NAME_BYTES_MAX, ChangeAccess, LEVEL_ACCESS, Operation, Outcome, Principal, TokenHash,
};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::options::{DaprOptions, FrontendOptions, RedisOptions};

/// How often a node looks whether the level allows names, and tries again what failed.
const INTERVAL: Duration = Duration::from_millis(500);
const SUBMIT_MAX: Duration = Duration::from_secs(5);

/// A password, as the cluster knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Password {
    name: String,
    /// What its clients are told apart by.
    pub(crate) hash: TokenHash,
    namespaces: Vec<String>,
}

/// Whether the cluster knows the passwords of this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Listed {
    /// It may know them.
    Unclear,
    No,
    Yes,
}

/// See the module.
#[derive(Debug)]
pub(crate) struct Passwords(watch::Receiver<Listed>);

impl Password {
    /// `parts` are all that a client proves and gets with the password.
    fn new(label: &str, parts: &[&str], namespaces: Vec<String>) -> Self {
        let hash = TokenHash::of(parts.join("\0").as_bytes());
        let ending = hash.name_suffix();
        let mut name = label.to_owned();
        while name.len() + ending.len() > ACCESS_NAME_BYTES_MAX {
            name.pop();
        }
        Self { name: name + &ending, hash, namespaces }
    }

    /// The password of a user of Redis.
    pub(crate) fn of_redis(user: &str, namespace: &str, password: &str) -> Self {
        let parts = ["redis", user, namespace, password];
        Self::new(&format!("redis:{user}@{namespace}"), &parts, vec![namespace.to_owned()])
    }

    /// A token of Dapr's API. It leads to all stores of the node.
    pub(crate) fn of_dapr(app: Option<&str>, token: &str, options: &DaprOptions) -> Self {
        let mut namespaces: Vec<String> = options.stores.iter().map(|store| store.namespace.clone()).collect();
        namespaces.sort_unstable();
        namespaces.dedup();
        let app = app.unwrap_or_default();
        let mut parts = vec!["dapr", app, token];
        parts.extend(namespaces.iter().map(String::as_str));
        Self::new(&format!("dapr:{app}"), &parts, namespaces.clone())
    }

    fn all(options: &FrontendOptions) -> Vec<Self> {
        let RedisOptions { passwords, namespace, .. } = &options.redis;
        let of_redis = passwords
            .iter()
            .map(|one| Self::of_redis(one.user(), one.namespace.as_ref().unwrap_or(namespace), &one.password));
        let dapr = &options.dapr;
        let of_dapr = dapr.tokens.iter().map(|one| Self::of_dapr(one.app_id.as_deref(), &one.token, dapr));
        of_redis.chain(of_dapr).filter(|password| !password.namespaces.is_empty()).collect()
    }
}

impl Passwords {
    /// Enters the passwords in the background, until `stop`.
    pub(crate) fn start(node: Node, options: &FrontendOptions, stop: CancellationToken) -> Self {
        // Without a secret, nobody can give or take rights.
        let passwords = if options.security.is_some() { Password::all(options) } else { Vec::new() };
        let (sender, listed) = watch::channel(if passwords.is_empty() { Listed::No } else { Listed::Unclear });
        if !passwords.is_empty() {
            runtime::spawn(async move {
                stop.run_until_cancelled(enter(&node, &passwords, &sender)).await;
            });
        }
        Self(listed)
    }

    /// Whether the cluster knows the passwords of this node, and so can revoke them.
    pub(crate) fn are_listed(&self) -> bool {
        *self.0.borrow() == Listed::Yes
    }

    /// Who comes with a password. Waits until it is clear whether the cluster knows the passwords of this node, because
    /// it may have been revoked.
    pub(crate) async fn principal(&self, hash: TokenHash, deadline: Instant) -> Option<Principal> {
        let mut listed = *self.0.borrow();
        if listed == Listed::Unclear {
            let mut known = self.0.clone();
            let known = timeout_at(deadline, known.wait_for(|listed| *listed != Listed::Unclear)).await;
            listed = known.ok().and_then(Result::ok).map_or(Listed::Unclear, |listed| *listed);
        }
        (listed != Listed::No).then_some(Principal::Token(hash))
    }
}

/// Enters passwords once the format level allows it.
async fn enter(node: &Node, passwords: &[Password], listed: &watch::Sender<Listed>) {
    loop {
        if node.read_barrier(deadline_after(SUBMIT_MAX)).await.is_ok() && node.state().cluster().is_some() {
            if node.state().level() < LEVEL_ACCESS {
                listed.send_replace(Listed::No);
            } else if let Some(all) = enter_missing(node, passwords).await {
                listed.send_replace(if all { Listed::Yes } else { Listed::No });
                return;
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Enters the passwords that the cluster does not know. None: it is to be tried again. False: one was refused.
async fn enter_missing(node: &Node, passwords: &[Password]) -> Option<bool> {
    let missing: Vec<&Password> = {
        let state = node.state();
        let is_known = |password: &&Password| state.access_entries().any(|entry| entry.name == password.name);
        passwords.iter().filter(|password| !is_known(password)).collect()
    };
    for Password { name, hash, namespaces } in missing {
        let change = ChangeAccess::Configured { name: name.clone(), token: *hash, namespaces: namespaces.clone() };
        let (secret, operation) = (Some(Principal::Secret), Operation::ChangeAccess(change));
        match node.submit_for(secret, operation, deadline_after(SUBMIT_MAX)).await.ok()?.certain().ok()? {
            Outcome::Refused(refusal) => {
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
    fn each_password_is_a_caller_of_its_own() {
        let password = |user, namespace, password| Password::of_redis(user, namespace, password);
        let one = password("default", "billing", "sesame");
        assert!(one.name.starts_with("redis:default@billing#") && !one.name.contains("sesame"), "{}", one.name);
        assert_eq!(one, password("default", "billing", "sesame"), "on every node");
        for other in [password("ann", "billing", "sesame"), password("default", "orders", "sesame")] {
            assert_ne!(other.hash, one.hash);
        }
        assert_ne!(one.hash, TokenHash::of(b"sesame"), "it is of no use at another door");
        let long = password(&"ä".repeat(128), "billing", "sesame");
        assert!(long.name.len() <= ACCESS_NAME_BYTES_MAX, "{}", long.name);
    }
}
