//! Secrets and tokens that were given in place of the file that holds them.

use std::fmt;
use std::path::Path;

/// A text that no error and no log may show.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CredentialKind {
    /// It makes a process a node of its cluster.
    Secret,
    /// A client is known by it.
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
    /// Returns what its text begins with, so that people and scanners for secrets know it.
    pub(crate) const fn prefix(self) -> &'static str {
        match self {
            Self::Secret => "leasehold_secret_",
            Self::Token => "lht_",
        }
    }

    /// Returns how many characters after the prefix make a text one of these. Some may have been lost.
    const fn body_chars_min(self) -> usize {
        match self {
            // Certificates have the public half of the key. With that, the rest can be computed from half a secret.
            Self::Secret => 16,
            Self::Token => 32,
        }
    }

    /// Finds the one that stands in place of a path, whatever is around it.
    pub(crate) fn find_in_path(path: &Path) -> Option<Self> {
        Self::find_in_text(&path.to_string_lossy())
    }

    fn find_in_text(text: &str) -> Option<Self> {
        let is_base64_char = |c: &char| c.is_ascii_alphanumeric() || "-_".contains(*c);
        let is_present = |credential: &Self| {
            let mut after = text.split(credential.prefix()).skip(1);
            after.any(|rest| rest.chars().take_while(is_base64_char).count() >= credential.body_chars_min())
        };
        [Self::Secret, Self::Token].into_iter().find(is_present)
    }
}

/// Returns a path that a person gave, for an error or a log. A secret or a token in its place is not shown.
#[must_use]
pub fn display_path(path: &Path) -> String {
    match CredentialKind::find_in_path(path) {
        Some(_) => "the value given as a path".to_owned(),
        None => path.display().to_string(),
    }
}

/// Returns whether a text has a secret or a token in it.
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
