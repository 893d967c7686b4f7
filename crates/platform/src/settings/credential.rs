//! Secrets and tokens that were given in place of the file that holds them.

use std::fmt;
use std::path::Path;

/// A text that no error and no log may show.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Credential {
    /// It makes a process a node of its cluster.
    Secret,
    /// A client is known by it.
    Token,
}

impl fmt::Display for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Secret => "a cluster secret",
            Self::Token => "a token",
        })
    }
}

impl Credential {
    /// Returns what its text begins with, so that people and scanners for secrets know it.
    pub(crate) const fn prefix(self) -> &'static str {
        match self {
            Self::Secret => "leasehold_secret_",
            Self::Token => "lht_",
        }
    }

    /// Returns how many characters after the prefix make a text one of these. Some may have been lost.
    const fn characters_least(self) -> usize {
        match self {
            // Certificates have the public half of the key. With that, the rest can be computed from half a secret.
            Self::Secret => 16,
            Self::Token => 32,
        }
    }

    /// Finds the one that stands in place of a path, whatever is around it.
    pub(crate) fn in_path(path: &Path) -> Option<Self> {
        Self::in_text(&path.to_string_lossy())
    }

    fn in_text(text: &str) -> Option<Self> {
        let is_of_base64 = |c: &char| c.is_ascii_alphanumeric() || "-_".contains(*c);
        let is_there = |credential: &Self| {
            let mut after = text.split(credential.prefix()).skip(1);
            after.any(|rest| rest.chars().take_while(is_of_base64).count() >= credential.characters_least())
        };
        [Self::Secret, Self::Token].into_iter().find(is_there)
    }
}

/// Returns a path that a person gave, for an error or a log. A secret or a token in its place is not shown.
#[must_use]
pub fn shown_path(path: &Path) -> String {
    match Credential::in_path(path) {
        Some(_) => "the value given as a path".to_owned(),
        None => path.display().to_string(),
    }
}

/// Returns whether a text has a secret or a token in it.
#[must_use]
pub fn holds_credential(text: &str) -> bool {
    Credential::in_text(text).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_shown_and_what_stands_in_its_place_is_not() {
        let characters = "Zm9vYmFyYmF6cXV4Zm9vYmFyYmF6cXV4Zm9vYmFyYmE";
        for text in [
            format!("lht_{characters}"),
            format!("\"lht_{characters}\""),
            format!("/home/me/lht_{}", &characters[..32]),
            format!("leasehold_secret_{characters}"),
            format!("LEASEHOLD_SECRET=leasehold_secret_{}", &characters[..16]),
        ] {
            assert_eq!(shown_path(Path::new(&text)), "the value given as a path", "{text}");
        }
        for path in ["/run/lht_billing", "/run/secrets/leasehold_secret", "leasehold_secret_prod", ""] {
            assert_eq!(shown_path(Path::new(path)), path);
        }
    }
}
