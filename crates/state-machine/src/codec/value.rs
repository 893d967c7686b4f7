//! Encoding of single values: a version byte followed by bincode.

use bincode::config::{Configuration, Limit, LittleEndian, Varint};
use bincode::enc::write::Writer;
use bincode::error::EncodeError;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Format version, written as the first byte of every encoded value.
pub const VERSION: u8 = 2;
/// Maximum encoded size of a value, in bytes.
pub const VALUE_BYTES_MAX: usize = 16 << 20;

/// An error from decoding a value or a batch.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    #[error("empty input")]
    Empty,
    /// The input has an unsupported format version.
    #[error("unknown format version {found}: this build supports only version {VERSION}")]
    UnsupportedVersion { found: u8 },
    /// The input is truncated or corrupt.
    #[error("malformed: {0}")]
    Malformed(String),
    /// The input contains an extension field with this unknown tag, probably added by a newer build.
    #[error("unknown field {0}, probably written by a newer version")]
    UnknownField(u8),
    #[error("{0} trailing bytes after the value")]
    TrailingBytes(usize),
    /// The input is larger than any valid value.
    #[error("size of {found} bytes exceeds the limit of {max}")]
    TooLarge {
        /// Actual or declared size of the input, in bytes.
        found: usize,
        max: usize,
    },
}

/// Initial size of the encoding buffer. It fits most rows and commands, so that encoding allocates only once.
const INITIAL_CAPACITY_BYTES: usize = 192;

const fn bincode_config() -> Configuration<LittleEndian, Varint, Limit<VALUE_BYTES_MAX>> {
    bincode::config::standard().with_limit::<VALUE_BYTES_MAX>()
}

/// Encodes a value as a version byte followed by bincode.
///
/// # Panics
/// Panics if serialization fails, which is a bug for this crate's types.
#[must_use]
pub fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    encode_with_capacity(value, INITIAL_CAPACITY_BYTES)
}

/// Like [`encode`], but preallocates `capacity` bytes.
///
/// # Panics
/// See [`encode`].
#[must_use]
pub fn encode_with_capacity<T: Serialize>(value: &T, capacity: usize) -> Vec<u8> {
    let mut out = Vec::with_capacity(capacity);
    out.push(VERSION);
    encode_into(&mut out, value);
    out
}

pub(super) fn encode_into<T: Serialize>(out: &mut Vec<u8>, value: &T) {
    bincode::serde::encode_into_writer(value, VecWriter(out), bincode_config()).expect("our own types serialize");
}

/// Appends directly to a `Vec`. bincode would otherwise go through `std::io::Write`, which costs an error check for
/// every integer.
struct VecWriter<'a>(&'a mut Vec<u8>);

impl Writer for VecWriter<'_> {
    #[inline(always)]
    fn write(&mut self, bytes: &[u8]) -> Result<(), EncodeError> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }
}

/// Decodes what [`encode`] wrote. Rejects other format versions, malformed input and trailing bytes.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    let mut rest = strip_version(bytes, VALUE_BYTES_MAX + 1)?;
    let value = decode_prefix(&mut rest)?;
    if rest.is_empty() { Ok(value) } else { Err(DecodeError::TrailingBytes(rest.len())) }
}

/// Checks the size and the version byte, and returns the remaining bytes.
pub(super) fn strip_version(bytes: &[u8], max: usize) -> Result<&[u8], DecodeError> {
    match bytes.split_first() {
        _ if bytes.len() > max => Err(DecodeError::TooLarge { found: bytes.len(), max }),
        None => Err(DecodeError::Empty),
        Some((&VERSION, rest)) => Ok(rest),
        Some((&found, _)) => Err(DecodeError::UnsupportedVersion { found }),
    }
}

/// Decodes one value from the front of `input` and advances `input` past it.
#[inline]
pub(super) fn decode_prefix<T: DeserializeOwned>(input: &mut &[u8]) -> Result<T, DecodeError> {
    match bincode::serde::decode_from_slice(input, bincode_config()) {
        Ok((value, used)) => {
            *input = &input[used..];
            Ok(value)
        }
        Err(error) => Err(DecodeError::Malformed(error.to_string())),
    }
}
