//! Newtypes for ids and units.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// Milliseconds on the clock that the leader writes into the log. Log time starts at 0 when the cluster is bootstrapped
/// and is unrelated to any wall clock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LogTime(pub u64);

impl LogTime {
    /// Returns `self + ms`, saturating on overflow.
    #[must_use]
    pub fn plus_ms(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms))
    }

    /// Returns the milliseconds from `self` until `later`, or 0 if `later` is not after `self`.
    #[must_use]
    pub fn ms_until(self, later: Self) -> u64 {
        later.0.saturating_sub(self.0)
    }
}

impl fmt::Display for LogTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ms", self.0)
    }
}

/// A strictly increasing number assigned to each grant. Never 0, and always below 2^53 so that it fits in a JSON
/// number.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct FencingToken(pub u64);

impl fmt::Display for FencingToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Identifies a lease. Ids below 2^64 are assigned by the cluster to leases created by an acquire. All others are
/// session ids, chosen at random by clients. The text form, also used in JSON, is 16 or 32 lowercase hexadecimal
/// digits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeaseId(pub u128);

impl Serialize for LeaseId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        // Many JSON parsers cannot represent a number this large.
        if serializer.is_human_readable() { serializer.collect_str(self) } else { self.0.serialize(serializer) }
    }
}

impl<'de> Deserialize<'de> for LeaseId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
        } else {
            u128::deserialize(deserializer).map(Self)
        }
    }
}

impl LeaseId {
    /// Returns whether this is a client-chosen session id (RULES.md, M53).
    #[must_use]
    pub fn is_session(self) -> bool {
        self.0 > u128::from(u64::MAX)
    }
}

impl LeaseId {
    /// The same as `to_string`, without growing an empty string. Every acquire response contains a lease id.
    #[must_use]
    pub fn to_hex(self) -> String {
        self.with_hex(str::to_owned)
    }

    fn with_hex<T>(self, callback: impl FnOnce(&str) -> T) -> T {
        // Formatted by hand, because `{:x}` takes three times as long.
        const HEX_DIGITS: &[u8; 16] = b"0123456789abcdef";
        let bytes = self.0.to_be_bytes();
        let bytes = if self.is_session() { &bytes[..] } else { &bytes[8..] };
        let mut text = [0; 32];
        for (pair, byte) in text.as_chunks_mut::<2>().0.iter_mut().zip(bytes) {
            *pair = [HEX_DIGITS[usize::from(byte >> 4)], HEX_DIGITS[usize::from(byte & 0xf)]];
        }
        callback(std::str::from_utf8(&text[..2 * bytes.len()]).expect("hexadecimal digits are UTF-8"))
    }
}

impl fmt::Display for LeaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.with_hex(|text| f.write_str(text))
    }
}

/// The error returned when a string is not 16 or 32 hexadecimal digits.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid lease id ({length} characters): expected 16 or 32 hexadecimal digits")]
pub struct ParseLeaseIdError {
    /// The length of the rejected string, in bytes.
    pub length: usize,
}

impl FromStr for LeaseId {
    type Err = ParseLeaseIdError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let error = ParseLeaseIdError { length: text.len() };
        if (text.len() != 16 && text.len() != 32) || !text.bytes().all(|b| b.is_ascii_hexdigit()) {
            return Err(error);
        }
        u128::from_str_radix(text, 16).map(Self).map_err(|_| error)
    }
}

/// A random 128-bit id that permanently identifies a cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClusterId(pub u128);

impl ClusterId {
    /// Returns the id for a restored cluster. Its low 32 bits are zero, which gives it a [`Self::revision_offset`].
    #[must_use]
    pub fn for_restore(random: u128) -> Self {
        Self(((random >> 32) | 1) << 32)
    }

    /// Returns the id for the rehearsal of a restore. Its low 64 bits are zero, so it also counts as restored.
    #[must_use]
    pub fn for_rehearsal(random: u128) -> Self {
        Self((random >> 64).max(1) << 64)
    }

    /// Returns whether this id comes from [`Self::for_rehearsal`].
    #[must_use]
    pub fn is_rehearsal(self) -> bool {
        self.0.trailing_zeros() >= 64
    }

    /// Returns whether this id comes from [`Self::for_restore`] or [`Self::for_rehearsal`].
    #[must_use]
    pub fn is_restored(self) -> bool {
        self.0.trailing_zeros() >= 32
    }

    /// Returns the number that the APIs add to a log index to form a revision (M63). It is random for a restored
    /// cluster, and otherwise 0. It is below 2^52, so JavaScript represents revisions exactly.
    ///
    /// The id is the only input, so the offset needs no format level, and an upgrade does not change the revisions of a
    /// cluster that an earlier build restored.
    #[must_use]
    pub fn revision_offset(self) -> u64 {
        if self.is_restored() { (1 << 51) | (self.0 >> (128 - 51)) as u64 } else { 0 }
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// Identifies a request across retries. Consists of a random client instance id and a counter that the instance never
/// reuses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RequestId {
    /// A random 64-bit id of the client process or object.
    pub client: u64,
    /// The sequence number of the request within the client instance, starting at 1.
    pub counter: u64,
}

impl fmt::Display for RequestId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}-{}", self.client, self.counter)
    }
}

/// The attempt number of a request, starting at 1. Distinguishes retries that share a request id.
pub type Attempt = u32;

/// Identifies a Raft leader by its term and Raft id. Recorded in log ids, and in each batch to show which leader set
/// its timestamp.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LeaderStamp {
    pub term: u64,
    /// The Raft id of the leader.
    pub node: u64,
}

/// The position of a log entry: its leader and its index.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct EntryId {
    /// The leader that appended the entry.
    pub leader: LeaderStamp,
    pub index: u64,
}

/// The position of an event: a log index and an ordinal within the entry. Revisions are totally ordered and identical
/// on every node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Revision {
    /// Log index of the entry that caused the event.
    pub index: u64,
    /// The zero-based position among the entry's events.
    pub ordinal: u32,
}
