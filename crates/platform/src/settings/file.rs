//! Files that a person wrote, with any editor.

use std::fmt;
use std::path::Path;

use rand::RngCore as _;

use super::{bare, deceptive_in, path};
use crate::random;

/// The bytes of a file are no text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NotText {
    line: usize,
}

impl fmt::Display for NotText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {} is not valid UTF-8: save the file as UTF-8", self.line)
    }
}

impl std::error::Error for NotText {}

/// Returns the text of a file without a byte order mark. It reads UTF-8, and UTF-16 as Windows writes it.
pub fn decode(bytes: &[u8]) -> Result<String, NotText> {
    let (utf16, is_little) = match bytes {
        [0xff, 0xfe, rest @ ..] => (rest, true),
        [0xfe, 0xff, rest @ ..] => (rest, false),
        // Text in UTF-8 has no zero byte. So without a mark, its place shows the byte order of UTF-16.
        [first, 0, ..] if *first != 0 => (bytes, true),
        [0, second, ..] if *second != 0 => (bytes, false),
        _ => {
            let text = str::from_utf8(bytes).map_err(|error| {
                let before = bytes.iter().take(error.valid_up_to());
                NotText { line: 1 + before.filter(|byte| **byte == b'\n').count() }
            })?;
            return Ok(text.trim_start_matches('\u{feff}').to_owned());
        }
    };
    let mut text = String::with_capacity(utf16.len() / 2);
    let (pairs, rest) = utf16.as_chunks::<2>();
    let unit = |pair: &[u8; 2]| if is_little { u16::from_le_bytes(*pair) } else { u16::from_be_bytes(*pair) };
    for character in char::decode_utf16(pairs.iter().map(unit)) {
        match character {
            Ok(character) if character != '\0' => text.push(character),
            _ => return Err(NotText { line: 1 + text.matches('\n').count() }),
        }
    }
    if rest.is_empty() { Ok(text) } else { Err(NotText { line: 1 + text.matches('\n').count() }) }
}

/// Reads a file that a person named. An error gives the reason in words, without the path.
pub fn read_bytes(path: &Path) -> Result<Vec<u8>, String> {
    std::fs::read(path).map_err(|error| path::why_not_read(path, &error))
}

/// Reads a file as [`decode`] does, with the usual line ends. An error gives the reason in words, without the path.
pub fn read_text(path: &Path) -> Result<String, String> {
    let text = decode(&read_bytes(path)?).map_err(|error| error.to_string())?;
    // Some editors end lines with a carriage return alone.
    Ok(if text.contains('\n') { text } else { text.replace('\r', "\n") })
}

/// A password or token. Its text is never shown.
///
/// The person who gave it out may have copied it from the same file, with the blanks or quotes that stand there. So
/// both forms count.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret {
    /// The text as it stands there. Of a file, the last line ends are left out.
    pub as_written: String,
    /// The text without byte order mark, blanks and quotes around it, if that is another one.
    pub meant: Option<String>,
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Secret").finish_non_exhaustive()
    }
}

impl From<&str> for Secret {
    fn from(as_written: &str) -> Self {
        let meant = bare(as_written);
        let is_another = meant != as_written && !meant.is_empty();
        Self { as_written: as_written.to_owned(), meant: is_another.then(|| meant.to_owned()) }
    }
}

impl Secret {
    /// Returns a new one, of 16 characters that are easy to type.
    #[must_use]
    pub fn generate() -> Self {
        Self { as_written: format!("{:016x}", random::rng().next_u64()), meant: None }
    }

    /// Returns what may explain to its owner why the secret is refused. It shows nothing of the secret.
    #[must_use]
    pub fn remark(&self) -> Option<String> {
        let text = self.meant.as_ref().unwrap_or(&self.as_written);
        let lines = text.lines().count();
        if lines > 1 {
            return Some(format!(
                "has {lines} lines, and all of them are treated as the secret: the file should contain a single line"
            ));
        }
        if let Some((name, _)) =
            text.split_once('=').filter(|(name, value)| !value.is_empty() && is_name_of_secret(name))
        {
            return Some(format!(
                "begins with {name}=, which is treated as part of the secret: remove it if that is not intended"
            ));
        }
        let odd = u32::from(deceptive_in(text)?);
        Some(format!("contains U+{odd:04X}, which is treated as part of the secret: clients must send it too"))
    }

    /// Reads the secret in a file. An error gives the reason in words, without the path.
    pub fn read(path: &Path) -> Result<Self, String> {
        Self::of_bytes(&read_bytes(path)?)
    }

    fn of_bytes(bytes: &[u8]) -> Result<Self, String> {
        let text = decode(bytes).map_err(|error| error.to_string())?;
        if bare(&text).is_empty() {
            return Err("is empty: write the secret to it, on one line".into());
        }
        // Other programs may have read the byte order mark as a part of the secret.
        let as_written = str::from_utf8(bytes).ok().filter(|raw| !raw.contains('\0')).unwrap_or(&text);
        Ok(as_written.trim_end_matches(['\r', '\n']).into())
    }
}

/// Returns whether this is the name in a line such as `REDIS_PASSWORD=…`, copied from a file of variables.
fn is_name_of_secret(text: &str) -> bool {
    let name = text.to_lowercase();
    let is_name = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_' || c == '-');
    is_name && ["password", "secret", "token", "pass", "key", "auth"].iter().any(|word| name.ends_with(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(unit).collect()
    }

    #[test]
    fn text_is_read_in_the_encodings_that_editors_write() {
        let text = "a = 'ü'\r\nb";
        let marked = "\u{feff}".to_owned() + text;
        for bytes in [
            text.as_bytes().to_vec(),
            marked.as_bytes().to_vec(),
            utf16(&marked, u16::to_le_bytes),
            utf16(&marked, u16::to_be_bytes),
            utf16(text, u16::to_le_bytes),
            utf16(text, u16::to_be_bytes),
        ] {
            assert_eq!(decode(&bytes).as_deref(), Ok(text), "{bytes:?}");
        }
        assert_eq!(decode(b""), Ok(String::new()));
    }

    #[test]
    fn what_is_no_text_names_its_line() {
        assert_eq!(decode(b"a\nb\xfc\n"), Err(NotText { line: 2 }));
        assert_eq!(decode(b"\xff\xfea\0\n\0b"), Err(NotText { line: 2 }));
        assert_eq!(decode(b"\xff\xfe\0\0a\0\0\0"), Err(NotText { line: 1 }), "UTF-32");
    }

    #[test]
    fn a_secret_is_found_whatever_stands_around_it() {
        let marked = utf16("\u{feff}s3 cret\r\n", u16::to_le_bytes);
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
            &marked,
        ];
        for file in files {
            let Secret { as_written, meant } = Secret::of_bytes(file).unwrap();
            assert_eq!(meant.as_ref().unwrap_or(&as_written), "s3 cret", "{file:?}");
        }
        for nothing in ["", "\n", " \r\n", "\u{feff}"] {
            assert!(Secret::of_bytes(nothing.as_bytes()).unwrap_err().contains("empty"), "{nothing:?}");
        }
    }

    /// Clients that read the same file, and removed only its line end, were let in.
    #[test]
    fn a_secret_counts_as_it_is_written_too() {
        let both = |text: &str| {
            let secret = Secret::of_bytes(text.as_bytes()).unwrap();
            (secret.as_written, secret.meant)
        };
        assert_eq!(both("'a b'\n"), ("'a b'".into(), Some("a b".into())));
        assert_eq!(both("\u{feff}a \n"), ("\u{feff}a ".into(), Some("a".into())));
        assert_eq!(both("\"a'b\n"), ("\"a'b".into(), None), "quotes are good characters for a password");
        let remark = |text: &str| Secret::from(text).remark().unwrap_or_default();
        assert!(remark("user\npassword").starts_with("has 2 lines"));
        assert!(remark("REDIS_PASSWORD=a").starts_with("begins with REDIS_PASSWORD="));
        assert!(remark("a\u{a0}b").starts_with("contains U+00A0"));
        for plain in ["\ta b", "c2VjcmV0cGFzcw==", "a=b"] {
            assert_eq!(remark(plain), "", "{plain}");
        }
        assert!(!format!("{:?}", Secret::from("sesame")).contains("sesame"));
    }
}
