//! The cluster secret: a single line of text from which each node issues its certificates.

use std::fmt;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};

use crate::settings::{self, CredentialKind};

const PREFIX: &str = CredentialKind::Secret.prefix();
/// The size of the private and public keys together. Both are stored because the crypto library cannot derive the
/// public key.
const KEY_BYTES: usize = 96;
/// The maximum number of secrets in a file: the old and the new one during a rotation.
const SECRETS_MAX: usize = 2;

// The constant parts of a P-256 key in PKCS #8 encoding (RFC 5208, RFC 5915).
const PKCS8_PRIVATE_KEY_PREFIX: [u8; 36] = [
    0x30, 0x81, 0x87, 0x02, 0x01, 0x00, 0x30, 0x13, 0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01, 0x06, 0x08,
    0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07, 0x04, 0x6d, 0x30, 0x6b, 0x02, 0x01, 0x01, 0x04, 0x20,
];
const PKCS8_PUBLIC_KEY_PREFIX: [u8; 6] = [0xa1, 0x44, 0x03, 0x42, 0x00, 0x04];

/// The key of the cluster's built-in CA. Anyone with it can act as a node, so it never appears in errors or logs.
#[derive(Clone, PartialEq, Eq)]
pub struct ClusterSecret([u8; KEY_BYTES]);

impl fmt::Debug for ClusterSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ClusterSecret").field(&self.name()).finish()
    }
}

impl ClusterSecret {
    /// Generates a new secret.
    ///
    /// # Errors
    /// If the system's random number generator fails.
    pub fn generate() -> Result<Self, String> {
        let pair = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(|error| error.to_string())?;
        Self::from_pkcs8(&pair.serialize_der()).ok_or_else(|| "the generated key has an unexpected format".to_owned())
    }

    /// Returns the secret as it is written in a secret file.
    #[must_use]
    pub fn line(&self) -> String {
        PREFIX.to_owned() + &URL_SAFE_NO_PAD.encode(self.0)
    }

    /// Returns a public identifier for the secret, which appears in certificates and errors.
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
            let (expected, actual) = (PREFIX.len() + KEY_BYTES / 3 * 4, line.len());
            format!(
                "is corrupt or truncated (a secret has {expected} characters, this one has {actual}): copy it again"
            )
        };
        let key = URL_SAFE_NO_PAD.decode(text).ok().and_then(|key| key.try_into().ok()).ok_or_else(corrupt)?;
        let secret = Self(key);
        // Any altered character makes the public key inconsistent with the private key.
        secret.key_pair().map(|_| secret.clone()).map_err(|_| corrupt())
    }
}

/// Reads a secret file. The first secret issues certificates, and all are trusted. The error message does not start
/// with the path; the caller adds it.
///
/// Some users set `LEASEHOLD_SECRET_FILE` to the secret itself instead of a path. That is accepted, because an error
/// could leak the secret into logs.
pub fn read_secrets(path: &Path) -> Result<Vec<ClusterSecret>, String> {
    let is_secret = CredentialKind::find_in_path(path) == Some(CredentialKind::Secret) && !path.exists();
    match path.to_str().and_then(|text| text.find(PREFIX).map(|at| &text[at..])).filter(|_| is_secret) {
        // `leasehold lock` passes absolute paths to its child process, so a directory may precede the secret.
        Some(text) => parse_secrets(text),
        None => parse_secrets(&settings::read_text(path)?),
    }
}

/// Splits a line into secrets. Appending to a file that has no trailing newline puts two secrets on one line.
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

/// Parses the contents of a secret file.
pub fn parse_secrets(text: &str) -> Result<Vec<ClusterSecret>, String> {
    let mut secrets = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        // Allow a `NAME=` prefix, which users sometimes copy along with the secret.
        let line = line.split_once('=').map_or(line, |(_, value)| value);
        if settings::trim_quotes_and_whitespace(line).starts_with('#') {
            continue;
        }
        if line.starts_with("-----BEGIN") {
            return Err("contains a PEM certificate or key: use --tls-ca, --tls-cert or --tls-key instead".to_owned());
        }
        let parts = split_concatenated_secrets(line).into_iter().map(settings::trim_quotes_and_whitespace);
        for part in parts.filter(|part| !part.is_empty()) {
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
        assert_eq!(parse_secrets(&format!("{first}{second}\n")), both, "no newline between secrets");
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
