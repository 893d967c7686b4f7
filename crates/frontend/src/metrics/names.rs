//! Replaces the names of namespaces and locks that a scraper may not read with opaque labels.
//!
//! The series stay, so every alert fires with or without a token.

use leasehold_consensus::Node;
use leasehold_state_machine::{Principal, Role};
use sha2::{Digest as _, Sha256};

use super::text::label;
use crate::activity::OTHER;

/// Two series with the same labels would be invalid. With 48 bits, that is unlikely among the few thousand of a scrape.
const LABEL_BYTES: usize = 6;

/// The secret input of opaque labels. Without it, a guessed name cannot be checked against a label.
pub(crate) struct LabelKey(pub(crate) [u8; 32]);

/// Writes the labels that contain names, for one scrape.
pub(crate) struct NameFilter<'a> {
    node: &'a Node,
    principal: Option<Principal>,
    /// `None` if tokens are not required.
    key: Option<LabelKey>,
}

impl LabelKey {
    /// Returns the label of a lock or pattern, or of the namespace itself if `name` is empty.
    pub(crate) fn label(&self, namespace: &str, name: &str) -> String {
        // A namespace contains no NUL. Truncating the hash rules out length extension.
        let hash = Sha256::new().chain_update(self.0).chain_update(namespace).chain_update([0]).chain_update(name);
        format!("hidden-{}", hex::encode(&hash.finalize()[..LABEL_BYTES]))
    }
}

impl<'a> NameFilter<'a> {
    pub(crate) fn new(node: &'a Node, principal: Option<Principal>, key: Option<LabelKey>) -> Self {
        Self { node, principal, key }
    }

    /// Returns the label `namespace`. Like all methods, it locks the state, so the caller must not hold that lock.
    pub(super) fn namespace(&self, namespace: &str) -> String {
        label("namespace", self.opaque_label(namespace, "").as_deref().unwrap_or(namespace))
    }

    /// Like `namespace`, for a metric that folds the remaining namespaces into [`OTHER`].
    pub(super) fn namespace_or_other(&self, namespace: &str) -> String {
        if namespace == OTHER { label("namespace", OTHER) } else { self.namespace(namespace) }
    }

    /// Returns the labels `namespace` and `key` of a lock or pattern.
    pub(super) fn lock(&self, namespace: &str, key: &str, name: &str) -> String {
        let name = label(key, self.opaque_label(namespace, name).as_deref().unwrap_or(name));
        format!("{},{name}", self.namespace(namespace))
    }

    fn opaque_label(&self, namespace: &str, name: &str) -> Option<String> {
        let key = self.key.as_ref()?;
        let may_read = self.node.state().check_access(self.principal.as_ref(), Role::Read, namespace).is_ok();
        (!may_read).then(|| key.label(namespace, name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes of different builds must compute the same label.
    #[test]
    fn label_is_the_truncated_hash_of_key_namespace_and_name() {
        assert_eq!(LabelKey([b'k'; 32]).label("billing", "payout"), "hidden-366d636fbab4");
    }
}
