//! Detects paths that the user expected a shell to expand or unquote.

use std::fmt;
use std::io;
use std::path::Path;

use super::{CredentialKind, find_invisible_char, trim_quotes_and_whitespace, trim_whitespace};

/// An error for a path that probably does not refer to the intended location.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InvalidPath(String);

impl fmt::Display for InvalidPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for InvalidPath {}

/// Rejects a path that starts with `~` or is surrounded by quotes or whitespace, because it would resolve relative to
/// the working directory. Also rejects a path that is empty or contains `$`, an invisible character, a secret or a
/// token.
pub fn check_path(path: &Path) -> Result<(), InvalidPath> {
    // A path that is not UTF-8 was not typed by hand.
    let Some(text) = path.to_str() else { return Ok(()) };
    let intended = trim_quotes_and_whitespace(text);
    let has_outer_quote = text.starts_with(['"', '\'', '“', '‘', '„']) || text.ends_with(['"', '\'']);
    let problem = if let Some(credential) = CredentialKind::find_in_path(path) {
        format!("is {credential}, not a path")
    } else if text.is_empty() {
        "is empty: specify a directory, such as /var/lib/leasehold".to_owned()
    } else if intended.starts_with('~') {
        format!(
            "{text:?} begins with ~, which was not expanded (shells do so only at the start of a word): use the full \
             path, such as /home/me/leasehold"
        )
    } else if text.contains('$') {
        format!("{text:?} contains a $, but variables are not expanded here: use the full path")
    } else if trim_whitespace(text) != text || has_outer_quote {
        format!("{text:?} is surrounded by quotes or spaces, which would become part of the name: write {intended}")
    } else if let Some(hidden) = find_invisible_char(text) {
        format!("{text:?} contains an invisible character (U+{:04X}): retype it", u32::from(hidden))
    } else {
        return Ok(());
    };
    Err(InvalidPath(problem))
}

/// Describes a read error, with a hint if the file is missing and its path looks like a mistake.
pub(super) fn describe_read_error(path: &Path, error: &io::Error) -> String {
    let exists = !matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::InvalidFilename);
    match (CredentialKind::find_in_path(path), check_path(path)) {
        (Some(credential), _) if !exists => format!("is {credential}: write it to a file, and pass the file's path"),
        (_, Err(invalid)) if !exists => format!("cannot be read: {error}. {invalid}"),
        _ => format!("cannot be read: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unexpanded_or_quoted_path_is_rejected_with_suggestion() {
        for (path, suggestion) in [
            ("~/lh", "/home/me/leasehold"),
            ("~", "/home/me/leasehold"),
            ("$HOME/lh", "use the full path"),
            ("\"$HOME/lh\"", "use the full path"),
            ("/srv/${NODE}/lh", "use the full path"),
            ("\"/srv/lh\"", "write /srv/lh"),
            ("'lh", "write lh"),
            ("lh\"", "write lh"),
            (" /srv/lh", "write /srv/lh"),
            ("/srv/lh\n", "write /srv/lh"),
            ("/srv/l\u{200b}h", "U+200B"),
            ("", "/var/lib/leasehold"),
        ] {
            let error = check_path(Path::new(path)).unwrap_err().to_string();
            assert!(error.contains(suggestion), "{path:?}: {error}");
        }
        for path in ["/srv/lh", "lh", "./~/lh", "/srv/bob's data", "/srv/a~b", "/srv/ünï code"] {
            assert_eq!(check_path(Path::new(path)), Ok(()));
        }
    }
}
