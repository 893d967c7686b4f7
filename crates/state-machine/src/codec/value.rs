//! One value: a version byte, then bincode.

use bincode::enc::write::Writer;
use bincode::error::EncodeError;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// First byte of everything that this module writes.
pub const VERSION: u8 = 2;
/// Greatest encoded size of one value, in bytes.
pub const VALUE_BYTES_MAX: usize = 16 << 20;

/// Bytes that are not what they should be.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// Nothing there.
    #[error("empty input")]
    Empty,
    /// Another version wrote this.
    #[error("unknown format version {found}: this build supports only version {VERSION}")]
    Version {
        /// The first byte.
        found: u8,
    },
    /// Cut short, or damaged.
    #[error("malformed: {0}")]
    Malformed(String),
    /// The tail has a field that a later build added.
    #[error("unknown field {0}, probably written by a newer version")]
    UnknownField(u8),
    /// Something follows the value.
    #[error("{0} trailing bytes after the value")]
    TrailingBytes(usize),
    /// Larger than any valid value.
    #[error("size of {found} bytes exceeds the limit of {max}")]
    TooLarge {
        /// Size of the input, or of what it announces.
        found: usize,
        /// The bound.
        max: usize,
    },
}

/// Most rows and commands fit into so many bytes: room for them is made once.
const INITIAL_CAPACITY_BYTES: usize = 192;

type Config = bincode::config::Configuration<
    bincode::config::LittleEndian,
    bincode::config::Varint,
    bincode::config::Limit<VALUE_BYTES_MAX>,
>;

const fn config() -> Config {
    bincode::config::standard().with_limit::<VALUE_BYTES_MAX>()
}

/// Encodes a value: version byte, then bincode.
///
/// # Panics
/// When serialization fails, which for our own types means a bug.
#[must_use]
pub fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    encode_with_capacity(value, INITIAL_CAPACITY_BYTES)
}

/// The same, for a value that takes about so many bytes.
///
/// # Panics
/// As [`encode`].
#[must_use]
pub fn encode_with_capacity<T: Serialize>(value: &T, capacity: usize) -> Vec<u8> {
    let mut out = Vec::with_capacity(capacity);
    out.push(VERSION);
    append(&mut out, value);
    out
}

pub(super) fn append<T: Serialize>(out: &mut Vec<u8>, value: &T) {
    bincode::serde::encode_into_writer(value, VecWriter(out), config()).expect("our own types serialize");
}

/// Bytes that grow. bincode writes to a vector through `std::io::Write`, which checks for an error with each number.
struct VecWriter<'a>(&'a mut Vec<u8>);

impl Writer for VecWriter<'_> {
    #[inline(always)]
    fn write(&mut self, bytes: &[u8]) -> Result<(), EncodeError> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }
}

/// Decodes what [`encode`] wrote; refuses another version, damage and trailing bytes.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    let mut rest = strip_version(bytes, VALUE_BYTES_MAX + 1)?;
    let value = decode_prefix(&mut rest)?;
    if rest.is_empty() { Ok(value) } else { Err(DecodeError::TrailingBytes(rest.len())) }
}

/// Checks the version byte and the size, and returns what follows that byte.
pub(super) fn strip_version(bytes: &[u8], max: usize) -> Result<&[u8], DecodeError> {
    match bytes.split_first() {
        _ if bytes.len() > max => Err(DecodeError::TooLarge { found: bytes.len(), max }),
        None => Err(DecodeError::Empty),
        Some((&VERSION, rest)) => Ok(rest),
        Some((&found, _)) => Err(DecodeError::Version { found }),
    }
}

/// Decodes one value from the front of `input`.
#[inline]
pub(super) fn decode_prefix<T: DeserializeOwned>(input: &mut &[u8]) -> Result<T, DecodeError> {
    let (value, used) =
        bincode::serde::decode_from_slice(input, config()).map_err(|e| DecodeError::Malformed(e.to_string()))?;
    *input = &input[used..];
    Ok(value)
}
