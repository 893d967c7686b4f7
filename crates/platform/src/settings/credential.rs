//! Detects secrets and tokens that were passed where a file path was expected.

use std::fmt;
use std::path::Path;

/// A kind of credential that must never appear in errors or logs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CredentialKind {
    /// A cluster secret, which authenticates nodes.
    Secret,
    /// An access token, which authenticates a client.
    Token,
}

impl fmt::Display for CredentialKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Secret => "a cluster secret",
            Self::Token => "a token",
        })
    }
}

impl CredentialKind {
    /// Returns the prefix by which users and secret scanners recognize the credential.
    pub(crate) const fn prefix(self) -> &'static str {
        match self {
            Self::Secret => "leasehold_secret_",
            Self::Token => "lht_",
        }
    }

    /// Returns the minimum number of characters after the prefix for text to count as a credential. This is less than
    /// the full length, so truncated credentials are detected too.
    const fn suffix_chars_min(self) -> usize {
        match self {
            // Even a partial secret is sensitive: the rest can be computed from it and the public key in a certificate.
            Self::Secret => 16,
            Self::Token => 32,
        }
    }

    /// Detects a credential anywhere in `path`.
    pub(crate) fn find_in_path(path: &Path) -> Option<Self> {
        Self::find_in_text(&path.to_string_lossy())
    }

    fn find_in_text(text: &str) -> Option<Self> {
        let is_base64_char = |c: &char| c.is_ascii_alphanumeric() || "-_".contains(*c);
        let is_present = |credential: &Self| {
            let mut after = text.split(credential.prefix()).skip(1);
            after.any(|rest| rest.chars().take_while(is_base64_char).count() >= credential.suffix_chars_min())
        };
        [Self::Secret, Self::Token].into_iter().find(is_present)
    }
}

/// Formats a user-supplied path for an error or log message. Returns a placeholder if it contains a secret or token.
#[must_use]
pub fn display_path(path: &Path) -> String {
    match CredentialKind::find_in_path(path) {
        Some(_) => "the value given as a path".to_owned(),
        None => path.display().to_string(),
    }
}

/// Returns whether the text contains a cluster secret or an access token.
#[must_use]
pub fn contains_credential(text: &str) -> bool {
    CredentialKind::find_in_text(text).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn display_path_redacts_credentials_but_not_paths() {
        let characters = "Zm9vYmFyYmF6cXV4Zm9vYmFyYmF6cXV4Zm9vYmFyYmE";
        for text in [
            format!("lht_{characters}"),
            format!("\"lht_{characters}\""),
            format!("/home/me/lht_{}", &characters[..32]),
            format!("leasehold_secret_{characters}"),
            format!("LEASEHOLD_SECRET=leasehold_secret_{}", &characters[..16]),
        ] {
            assert_eq!(display_path(Path::new(&text)), "the value given as a path", "{text}");
        }
        for path in ["/run/lht_billing", "/run/secrets/leasehold_secret", "leasehold_secret_prod", ""] {
            assert_eq!(display_path(Path::new(path)), path);
        }
    }
}
