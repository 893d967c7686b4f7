//! Access tokens, which authenticate clients to a cluster.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use parking_lot::Mutex;
use rand::Rng as _;
use sha2::{Digest as _, Sha256};

use crate::random;
use crate::settings::{self, CredentialKind};

const PREFIX: &str = CredentialKind::Token.prefix();
const RANDOM_BYTES: usize = 32;
/// The length of a token after the prefix: `RANDOM_BYTES` in unpadded Base64.
const ENCODED_CHARS: usize = 43;

/// An access token. The cluster stores only its hash, and it never appears in errors or logs.
#[derive(Clone, PartialEq, Eq)]
pub struct AccessToken(String);

impl fmt::Debug for AccessToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("AccessToken").finish_non_exhaustive()
    }
}

impl AccessToken {
    /// Generates a random token.
    #[must_use]
    pub fn generate() -> Self {
        let mut bytes = [0; RANDOM_BYTES];
        random::rng().fill_bytes(&mut bytes);
        Self(PREFIX.to_owned() + &URL_SAFE_NO_PAD.encode(bytes))
    }

    /// Returns the plaintext token, which must only be shown to its owner.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.0
    }

    /// Returns the hash by which the cluster identifies the token.
    #[must_use]
    pub fn sha256(&self) -> [u8; 32] {
        Sha256::digest(&self.0).into()
    }

    /// Parses the contents of a token file. Error messages never include the contents.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut found = None;
        for (number, line) in (1..).zip(text.lines()) {
            if line.contains(CredentialKind::Secret.prefix()) {
                return Err("contains a cluster secret, not a token: pass it with --secret-file".to_owned());
            }
            // Allow a `NAME=` prefix, which users sometimes copy along with the token.
            let line = settings::trim_quotes_and_whitespace(line.split_once('=').map_or(line, |(_, value)| value));
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let token = Self::from_line(line).map_err(|reason| format!("line {number} {reason}"))?;
            if found.replace(token).is_some() {
                return Err("contains more than one token: remove all but one".to_owned());
            }
        }
        found.ok_or_else(|| "is empty: it must contain a token from `leasehold access grant`".to_owned())
    }

    fn from_line(line: &str) -> Result<Self, String> {
        let Some(rest) = line.strip_prefix(PREFIX) else {
            return Err(format!("is not a token ({PREFIX}...): create one with `leasehold access grant`"));
        };
        match URL_SAFE_NO_PAD.decode(rest) {
            Ok(bytes) if bytes.len() == RANDOM_BYTES => Ok(Self(line.to_owned())),
            _ => Err(format!(
                "is corrupt or truncated (a token has {} characters, this one has {}): copy it again",
                PREFIX.len() + ENCODED_CHARS,
                line.chars().count()
            )),
        }
    }
}

/// The source of a client's access token. Cheap to clone.
#[derive(Debug, Clone)]
pub struct TokenSource(Arc<TokenSourceInner>);

#[derive(Debug)]
struct TokenSourceInner {
    /// `None` if the token never changes.
    file: Option<PathBuf>,
    last_token: Mutex<AccessToken>,
}

impl From<AccessToken> for TokenSource {
    fn from(token: AccessToken) -> Self {
        Self(Arc::new(TokenSourceInner { file: None, last_token: Mutex::new(token) }))
    }
}

impl TokenSource {
    /// Reads the token from a file and picks up later changes to it. The error message does not start with the path;
    /// the caller adds it.
    pub fn of_file(path: &Path) -> Result<Self, String> {
        Ok(Self::following(path, AccessToken::parse(&settings::read_text(path)?)?))
    }

    /// Like [`Self::of_file`], but takes the token that the caller has already read from the file.
    #[must_use]
    pub fn following(path: &Path, token: AccessToken) -> Self {
        // Use an absolute path, because the working directory may change. A pipe can be read only once, so only regular
        // files are reread.
        let file = std::path::absolute(path).ok().filter(|file| file.is_file());
        Self(Arc::new(TokenSourceInner { file, last_token: Mutex::new(token) }))
    }

    /// Returns the current token. If the file is missing or partially written, returns the last valid one.
    #[must_use]
    pub fn now(&self) -> AccessToken {
        let read = self.0.file.as_ref().filter(|file| file.is_file()).map(|file| settings::read_text(file));
        let read = read.and_then(Result::ok).and_then(|text| AccessToken::parse(&text).ok());
        let mut last = self.0.last_token.lock();
        if let Some(token) = read {
            *last = token;
        }
        last.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_parsed_despite_quotes_comments_and_whitespace() {
        let token = AccessToken::generate();
        let text = token.text().to_owned();
        assert!(text.starts_with(PREFIX) && text.len() == PREFIX.len() + ENCODED_CHARS, "{text}");
        assert_ne!(token, AccessToken::generate());
        for saved in [
            text.clone(),
            format!("{text}\n"),
            format!("\u{feff}{text}\r\n"),
            format!(" \"{text}\" \n\n"),
            format!("# of billing\nLEASEHOLD_ACCESS='{text}'\n"),
        ] {
            assert_eq!(AccessToken::parse(&saved), Ok(token.clone()), "{saved:?}");
        }
        assert!(!format!("{token:?}").contains(&text[4..12]), "{token:?}");
    }

    #[test]
    fn invalid_token_error_gives_reason_without_content() {
        let [one, other] = [AccessToken::generate(), AccessToken::generate()];
        let both = format!("{}\n{}\n", one.text(), other.text());
        for (text, expected) in [
            ("", "is empty"),
            ("# soon\n", "is empty"),
            ("\nsesame", "line 2 is not a token"),
            (&one.text()[..40], "this one has 40"),
            (&both, "more than one"),
            ("leasehold_secret_sesame", "--secret-file"),
        ] {
            let error = AccessToken::parse(text).unwrap_err();
            assert!(error.contains(expected) && !error.contains("sesame"), "{error}");
        }
    }

    #[test]
    fn token_passed_as_path_is_rejected_and_redacted() {
        let token = AccessToken::generate();
        for text in [token.text(), &token.text()[..40], &format!("\"{}", token.text())] {
            let error = TokenSource::of_file(Path::new(text)).unwrap_err();
            assert!(error.contains("write it to a file") && !error.contains(&text[8..20]), "{error}");
        }
    }

    #[test]
    fn token_file_is_reloaded_unless_partial_or_missing() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let [one, other] = [AccessToken::generate(), AccessToken::generate()];
        std::fs::write(file.path(), one.text()).unwrap();
        let source = TokenSource::of_file(file.path()).unwrap();
        assert_eq!(source.now(), one);
        for half in ["", &other.text()[..20]] {
            std::fs::write(file.path(), half).unwrap();
            assert_eq!(source.now(), one);
        }
        std::fs::write(file.path(), other.text()).unwrap();
        assert_eq!(source.now(), other);
        drop(file);
        assert_eq!(source.now(), other);
    }
}
