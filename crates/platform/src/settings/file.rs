//! Reads hand-written files, regardless of the editor that saved them.

use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use encoding_rs::{UTF_8, UTF_16BE, UTF_16LE};
use rand::Rng as _;

use super::{find_confusable_char, path, unquote};
use crate::random;

/// The largest file that a user can name. It is the size of the largest backup, and far above that of any CA bundle.
const FILE_BYTES_MAX: usize = 16 << 20;

/// An error for a file that is not valid UTF-8 or UTF-16.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EncodingError {
    line: usize,
}

impl fmt::Display for EncodingError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {} is not valid UTF-8: decompress the file if it is compressed, or save it as UTF-8", self.line)
    }
}

impl std::error::Error for EncodingError {}

/// Decodes UTF-8, or UTF-16 as written on Windows, and strips any byte order mark.
pub fn decode_text(bytes: &[u8]) -> Result<String, EncodingError> {
    // UTF-8 text has no zero bytes, so a zero in the first two bytes means UTF-16. Its position gives the byte order.
    let without_bom = match bytes {
        [1..=u8::MAX, 0, ..] => UTF_16LE,
        [0, 1..=u8::MAX, ..] => UTF_16BE,
        _ => UTF_8,
    };
    let (text, encoding, is_malformed) = without_bom.decode(bytes);
    // UTF-32 decodes as UTF-16 with zeros between the characters.
    let zero = if encoding == UTF_8 { None } else { text.find('\0') };
    let replacement = if is_malformed { text.find(char::REPLACEMENT_CHARACTER) } else { None };
    match zero.or(replacement) {
        Some(at) => Err(EncodingError { line: 1 + text[..at].matches('\n').count() }),
        None => Ok(text.trim_start_matches('\u{feff}').to_owned()),
    }
}

/// Reads a user-specified file, pipe or device to its end. Fails as soon as it has read more than `FILE_BYTES_MAX`,
/// because a wrong path may name a database or `/dev/zero`. Only a regular file would reveal its size in advance.
pub fn read_limited(source: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if source.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)? > FILE_BYTES_MAX {
        let problem = format!("it is larger than {} MiB: check that this is the right file", FILE_BYTES_MAX >> 20);
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, problem));
    }
    Ok(bytes)
}

/// Reads a user-specified file. The error message does not start with the path; the caller adds it.
pub fn read_bytes(path: &Path) -> Result<Vec<u8>, String> {
    File::open(path).and_then(read_limited).map_err(|error| path::describe_read_error(path, &error))
}

/// Reads a file, decodes it with [`decode_text`], and converts CR-only line endings to LF. The error message does not
/// start with the path; the caller adds it.
pub fn read_text(path: &Path) -> Result<String, String> {
    let text = decode_text(&read_bytes(path)?).map_err(|error| error.to_string())?;
    // Some editors end lines with a bare carriage return.
    Ok(if text.contains('\n') { text } else { text.replace('\r', "\n") })
}

/// A password or token, whose value is never displayed.
///
/// A client's copy may have been taken from the same file, including any surrounding whitespace or quotes, so both the
/// raw and the cleaned form are valid.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret {
    /// The value as written, without a file's trailing line breaks.
    pub raw: String,
    /// The value without a byte order mark and surrounding whitespace or quotes, if that differs from `raw`.
    pub cleaned: Option<String>,
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Secret").finish_non_exhaustive()
    }
}

impl From<&str> for Secret {
    fn from(raw: &str) -> Self {
        let cleaned = unquote(raw);
        let is_different = cleaned != raw && !cleaned.is_empty();
        Self { raw: raw.to_owned(), cleaned: is_different.then(|| cleaned.to_owned()) }
    }
}

impl Secret {
    /// Generates a random secret of 16 hex digits, which is easy to type.
    #[must_use]
    pub fn generate() -> Self {
        Self { raw: format!("{:016x}", random::rng().next_u64()), cleaned: None }
    }

    /// Returns a hint that may explain why authentication with this secret fails, without revealing the secret.
    #[must_use]
    pub fn likely_mistake(&self) -> Option<String> {
        let text = self.cleaned.as_ref().unwrap_or(&self.raw);
        let lines = text.lines().count();
        if lines > 1 {
            return Some(format!(
                "has {lines} lines, and all of them are treated as the secret: the file should contain a single line"
            ));
        }
        if let Some((name, _)) =
            text.split_once('=').filter(|(name, value)| !value.is_empty() && is_secret_variable_name(name))
        {
            return Some(format!(
                "begins with {name}=, which is treated as part of the secret: remove it if that is not intended"
            ));
        }
        let code_point = u32::from(find_confusable_char(text)?);
        Some(format!("contains U+{code_point:04X}, which is treated as part of the secret: clients must send it too"))
    }

    /// Reads a secret from a file. The error message does not start with the path; the caller adds it.
    pub fn read(path: &Path) -> Result<Self, String> {
        Self::from_bytes(&read_bytes(path)?)
    }

    fn from_bytes(bytes: &[u8]) -> Result<Self, String> {
        let text = decode_text(bytes).map_err(|error| error.to_string())?;
        if unquote(&text).is_empty() {
            return Err("is empty: write the secret to it, on one line".into());
        }
        // Keep the byte order mark in the raw form, because other programs may have read it as part of the secret.
        let as_written = str::from_utf8(bytes).ok().filter(|raw| !raw.contains('\0')).unwrap_or(&text);
        Ok(as_written.trim_end_matches(['\r', '\n']).into())
    }
}

/// Returns whether `text` looks like the name in a line such as `REDIS_PASSWORD=…`, copied from an env file.
fn is_secret_variable_name(text: &str) -> bool {
    let name = text.to_lowercase();
    let is_name = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_' || c == '-');
    is_name && ["password", "secret", "token", "pass", "key", "auth"].iter().any(|word| name.ends_with(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encode_utf16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(unit).collect()
    }

    #[test]
    fn utf8_and_utf16_are_decoded_with_or_without_bom() {
        let text = "a = 'ü'\r\nb";
        let with_bom = "\u{feff}".to_owned() + text;
        for bytes in [
            text.as_bytes().to_vec(),
            with_bom.as_bytes().to_vec(),
            encode_utf16(&with_bom, u16::to_le_bytes),
            encode_utf16(&with_bom, u16::to_be_bytes),
            encode_utf16(text, u16::to_le_bytes),
            encode_utf16(text, u16::to_be_bytes),
        ] {
            assert_eq!(decode_text(&bytes).as_deref(), Ok(text), "{bytes:?}");
        }
        assert_eq!(decode_text(b""), Ok(String::new()));
    }

    #[test]
    fn reading_stops_one_byte_after_the_limit() {
        assert_eq!(read_limited(io::repeat(b'a').take(FILE_BYTES_MAX as u64)).unwrap().len(), FILE_BYTES_MAX);
        let mut source = io::repeat(b'a').take(FILE_BYTES_MAX as u64 + 10);
        assert_eq!(read_limited(&mut source).unwrap_err().kind(), io::ErrorKind::FileTooLarge);
        assert_eq!(source.limit(), 9);
    }

    #[test]
    fn encoding_error_reports_line_number() {
        assert_eq!(decode_text(b"a\nb\xfc\n"), Err(EncodingError { line: 2 }));
        assert_eq!(decode_text(b"\xff\xfea\0\n\0b"), Err(EncodingError { line: 2 }));
        assert_eq!(decode_text(b"\xff\xfe\0\0a\0\0\0"), Err(EncodingError { line: 1 }), "UTF-32");
    }

    #[test]
    fn secret_is_trimmed_of_quotes_whitespace_and_bom() {
        let with_bom = encode_utf16("\u{feff}s3 cret\r\n", u16::to_le_bytes);
        let files: [&[u8]; 10] = [
            b"s3 cret",
            b"s3 cret\n",
            b"s3 cret\r\n",
            b"s3 cret\n\n",
            b"s3 cret \n",
            b" s3 cret",
            b"\xef\xbb\xbfs3 cret\r\n",
            b"\"s3 cret\"\n",
            "s3 cret\u{a0}\n".as_bytes(),
            &with_bom,
        ];
        for file in files {
            let Secret { raw, cleaned } = Secret::from_bytes(file).unwrap();
            assert_eq!(cleaned.as_ref().unwrap_or(&raw), "s3 cret", "{file:?}");
        }
        for empty in ["", "\n", " \r\n", "\u{feff}"] {
            assert!(Secret::from_bytes(empty.as_bytes()).unwrap_err().contains("empty"), "{empty:?}");
        }
    }

    /// Clients that read the same file and strip only the line break must still be able to authenticate.
    #[test]
    fn secret_keeps_raw_form_and_warns_of_likely_mistakes() {
        let both = |text: &str| {
            let secret = Secret::from_bytes(text.as_bytes()).unwrap();
            (secret.raw, secret.cleaned)
        };
        assert_eq!(both("'a b'\n"), ("'a b'".into(), Some("a b".into())));
        assert_eq!(both("\u{feff}a \n"), ("\u{feff}a ".into(), Some("a".into())));
        assert_eq!(both("\"a'b\n"), ("\"a'b".into(), None), "a password may contain quotes");
        let warning = |text: &str| Secret::from(text).likely_mistake().unwrap_or_default();
        assert!(warning("user\npassword").starts_with("has 2 lines"));
        assert!(warning("REDIS_PASSWORD=a").starts_with("begins with REDIS_PASSWORD="));
        assert!(warning("a\u{a0}b").starts_with("contains U+00A0"));
        for plain in ["\ta b", "c2VjcmV0cGFzcw==", "a=b"] {
            assert_eq!(warning(plain), "", "{plain}");
        }
        assert!(!format!("{:?}", Secret::from("sesame")).contains("sesame"));
    }
}
