//! The secret of a cluster: one line of text, from which each node makes its certificates.

use std::fmt;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};

use crate::settings::{self, CredentialKind};

const PREFIX: &str = CredentialKind::Secret.prefix();
/// The private key and the public one. Both are there, because the library cannot compute the public one.
const KEY_BYTES: usize = 96;
/// While a secret is replaced, a file has the old one and the new one.
const SECRETS_MAX: usize = 2;

// The parts of a P-256 key in the form of PKCS #8 that are the same in each (RFC 5208, RFC 5915).
const PKCS8_PRIVATE_KEY_PREFIX: [u8; 36] = [
    0x30, 0x81, 0x87, 0x02, 0x01, 0x00, 0x30, 0x13, 0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01, 0x06, 0x08,
    0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07, 0x04, 0x6d, 0x30, 0x6b, 0x02, 0x01, 0x01, 0x04, 0x20,
];
const PKCS8_PUBLIC_KEY_PREFIX: [u8; 6] = [0xa1, 0x44, 0x03, 0x42, 0x00, 0x04];

/// The key of a cluster's own authority for certificates. Who has it can be a node, so it is never shown in errors or
/// logs.
#[derive(Clone, PartialEq, Eq)]
pub struct ClusterSecret([u8; KEY_BYTES]);

impl fmt::Debug for ClusterSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ClusterSecret").field(&self.name()).finish()
    }
}

impl ClusterSecret {
    /// Returns a new secret.
    ///
    /// # Errors
    /// If the system gives no randomness.
    pub fn generate() -> Result<Self, String> {
        let pair = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(|error| error.to_string())?;
        Self::from_pkcs8(&pair.serialize_der()).ok_or_else(|| "the generated key has an unexpected format".to_owned())
    }

    /// Returns the line for the file.
    #[must_use]
    pub fn line(&self) -> String {
        PREFIX.to_owned() + &URL_SAFE_NO_PAD.encode(self.0)
    }

    /// Returns a public name of the secret, which certificates and errors have in them.
    #[must_use]
    pub fn name(&self) -> String {
        let public = self.0.iter().skip(32).take(6);
        public.map(|byte| format!("{byte:02x}")).collect()
    }

    pub(super) fn key_pair(&self) -> Result<KeyPair, rcgen::Error> {
        let (private, public) = self.0.split_at(32);
        KeyPair::try_from([&PKCS8_PRIVATE_KEY_PREFIX[..], private, &PKCS8_PUBLIC_KEY_PREFIX, public].concat())
    }

    fn from_pkcs8(key: &[u8]) -> Option<Self> {
        let (private, rest) = key.strip_prefix(&PKCS8_PRIVATE_KEY_PREFIX)?.split_at_checked(32)?;
        let public = rest.strip_prefix(&PKCS8_PUBLIC_KEY_PREFIX)?;
        [private, public].concat().try_into().ok().map(Self)
    }

    fn from_line(line: &str) -> Result<Self, String> {
        let Some(text) = line.strip_prefix(PREFIX) else {
            return Err(format!("is not a cluster secret: expected the output of `leasehold secret` ({PREFIX}...)"));
        };
        let corrupt = || {
            format!(
                "is corrupt or truncated (a secret has {} characters, this one has {}): copy it again",
                PREFIX.len() + KEY_BYTES / 3 * 4,
                line.len()
            )
        };
        let key = URL_SAFE_NO_PAD.decode(text).ok().and_then(|key| key.try_into().ok()).ok_or_else(corrupt)?;
        let secret = Self(key);
        // The public key belongs to the private one only if no character has changed.
        secret.key_pair().map(|_| secret.clone()).map_err(|_| corrupt())
    }
}

/// Reads the file of a secret. The first secret in it is used, and all are trusted. An error gives the reason in words,
/// without the path.
///
/// Some set the variable to the secret itself. It is taken, because an error would show it in logs.
pub fn read_secrets(path: &Path) -> Result<Vec<ClusterSecret>, String> {
    let is_secret = CredentialKind::find_in_path(path) == Some(CredentialKind::Secret) && !path.exists();
    match path.to_str().and_then(|text| text.find(PREFIX).map(|at| &text[at..])).filter(|_| is_secret) {
        // `leasehold lock` tells its command whole paths, so a folder may stand in front of it.
        Some(text) => parse_secrets(text),
        None => parse_secrets(&settings::read_text(path)?),
    }
}

/// Returns the secrets of one line. Without a line end after the first, a second one may have been added right behind
/// it.
fn split_concatenated_secrets(line: &str) -> Vec<&str> {
    let mut parts = Vec::new();
    let mut rest = line;
    while let Some(at) = rest.rfind(PREFIX).filter(|at| *at > 0) {
        parts.push(&rest[at..]);
        rest = &rest[..at];
    }
    parts.push(rest);
    parts.reverse();
    parts
}

/// Does the same for the text of such a file.
pub fn parse_secrets(text: &str) -> Result<Vec<ClusterSecret>, String> {
    let mut secrets = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        // Some copy the line with the name of a variable in front of it.
        let line = line.split_once('=').map_or(line, |(_, value)| value);
        if settings::trim_quotes_and_whitespace(line).starts_with('#') {
            continue;
        }
        if line.starts_with("-----BEGIN") {
            return Err("contains a PEM certificate or key: use --tls-ca, --tls-cert or --tls-key instead".to_owned());
        }
        for part in split_concatenated_secrets(line)
            .into_iter()
            .map(settings::trim_quotes_and_whitespace)
            .filter(|part| !part.is_empty())
        {
            secrets.push(ClusterSecret::from_line(part).map_err(|reason| format!("line {number} {reason}"))?);
        }
    }
    match secrets.len() {
        0 => Err("is empty: write the output of `leasehold secret` to it".to_owned()),
        1..=SECRETS_MAX => Ok(secrets),
        more => Err(format!("has {more} secrets: keep only the current one and its replacement")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_is_parsed_despite_quotes_comments_and_whitespace() {
        let secret = ClusterSecret::generate().unwrap();
        let line = secret.line();
        assert!(line.starts_with(PREFIX) && line.len() == PREFIX.len() + 128, "{line}");
        for text in [
            line.clone(),
            format!("{line}\n"),
            format!("\u{feff}{line}\r\n"),
            format!(" \"{line}\" \n\n"),
            format!("# of the shop\nLEASEHOLD_SECRET='{line}'\n"),
        ] {
            assert_eq!(parse_secrets(&text).as_deref(), Ok(&[secret.clone()][..]), "{text:?}");
        }
        assert!(!format!("{secret:?}").contains(&line[PREFIX.len()..][..12]), "{secret:?}");
    }

    #[test]
    fn invalid_secret_error_gives_reason_without_content() {
        let line = ClusterSecret::generate().unwrap().line();
        let mut changed = line.clone().into_bytes();
        changed[40] = if changed[40] == b'A' { b'B' } else { b'A' };
        let changed = String::from_utf8(changed).unwrap();
        let three = [line.clone(), line.clone(), line.clone()].join("\n");
        for (text, expected) in [
            ("", "is empty"),
            ("sesame", "line 1 is not a cluster secret"),
            (&line[..100], "this one has 100"),
            (&changed, "line 1 is corrupt"),
            (&three, "has 3 secrets"),
            ("-----BEGIN CERTIFICATE-----", "--tls-ca"),
        ] {
            let error = parse_secrets(text).unwrap_err();
            assert!(error.contains(expected) && !error.contains("sesame"), "{error}");
        }
    }

    #[test]
    fn two_secrets_are_parsed_in_order() {
        let [old, new] = [ClusterSecret::generate().unwrap(), ClusterSecret::generate().unwrap()];
        assert_ne!(old.name(), new.name());
        let (first, second) = (old.line(), new.line());
        let both = Ok(vec![old, new]);
        assert_eq!(parse_secrets(&format!("{first}\n{second}")), both);
        assert_eq!(parse_secrets(&format!("{first}{second}\n")), both, "the file had no last line end");
    }

    #[test]
    fn secret_passed_as_path_is_accepted() {
        let secret = ClusterSecret::generate().unwrap();
        let line = secret.line();
        for text in [line.clone(), format!("/home/me/{line}")] {
            assert_eq!(read_secrets(Path::new(&text)), Ok(vec![secret.clone()]));
        }
        let error = read_secrets(Path::new(&line[..60])).unwrap_err();
        assert!(error.contains("is corrupt") && !error.contains(&line[20..60]), "{error}");
    }
}
