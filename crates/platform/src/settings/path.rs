//! Paths that a shell should have completed.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use super::{Credential, clean_address, hidden_in, trimmed};

/// A path that leads to another place than it seems to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Misplaced {
    path: PathBuf,
    cause: Cause,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Cause {
    Credential(Credential),
    Empty,
    Home,
    Variable,
    /// It has quotes or blanks around it. This is the path that is meant.
    Around(String),
    Hidden(char),
}

impl fmt::Display for Misplaced {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = &self.path;
        match &self.cause {
            Cause::Credential(credential) => write!(f, "is {credential}, not a path"),
            Cause::Empty => f.write_str("is empty: specify a directory, such as /var/lib/leasehold"),
            Cause::Home => write!(
                f,
                "{path:?} begins with ~, which was not expanded (shells do so only at the start of a word): use the \
                 full path, such as /home/me/leasehold"
            ),
            Cause::Variable => {
                write!(f, "{path:?} contains a $, but variables are not expanded here: use the full path")
            }
            Cause::Around(meant) => {
                write!(
                    f,
                    "{path:?} is surrounded by quotes or spaces, which would become part of the name: write {meant}"
                )
            }
            Cause::Hidden(hidden) => {
                write!(f, "{path:?} contains an invisible character (U+{:04X}): retype it", u32::from(*hidden))
            }
        }
    }
}

impl std::error::Error for Misplaced {}

/// Refuses a path that begins with `~`, or has quotes or blanks around it, because it would lead to another place from
/// each folder in which the program is started. So does a secret or a token in place of a path.
pub fn check_path(path: &Path) -> Result<(), Misplaced> {
    // A person does not type what is not UTF-8.
    let Some(text) = path.to_str() else { return Ok(()) };
    let meant = clean_address(text);
    let cause = if let Some(credential) = Credential::in_path(path) {
        Cause::Credential(credential)
    } else if text.is_empty() {
        Cause::Empty
    } else if meant.starts_with('~') {
        Cause::Home
    } else if text.contains('$') {
        Cause::Variable
    } else if trimmed(text) != text || text.starts_with(['"', '\'', '“', '‘', '„']) || text.ends_with(['"', '\''])
    {
        Cause::Around(meant.to_owned())
    } else if let Some(hidden) = hidden_in(text) {
        Cause::Hidden(hidden)
    } else {
        return Ok(());
    };
    Err(Misplaced { path: path.to_owned(), cause })
}

/// Returns why a file cannot be read. Mostly its path is the reason.
pub(super) fn why_not_read(path: &Path, error: &io::Error) -> String {
    let is_there = !matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::InvalidFilename);
    match check_path(path) {
        Err(Misplaced { cause: Cause::Credential(credential), .. }) if !is_there => {
            format!("is {credential}: write it to a file, and pass the file's path")
        }
        Err(misplaced) if !is_there => format!("cannot be read: {error}. {misplaced}"),
        _ => format!("cannot be read: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_that_a_shell_was_to_complete_is_refused_with_the_way_out() {
        for (path, way) in [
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
            let refusal = check_path(Path::new(path)).unwrap_err().to_string();
            assert!(refusal.contains(way), "{path:?}: {refusal}");
        }
        for path in ["/srv/lh", "lh", "./~/lh", "/srv/bob's data", "/srv/a~b", "/srv/ünï code"] {
            assert_eq!(check_path(Path::new(path)), Ok(()));
        }
    }
}
