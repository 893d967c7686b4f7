//! Packs changed rows into one allocation in key order, and merges several such lists.
//!
//! Each change consists of three LEB128 integers and two byte strings: the length of the prefix shared with the
//! previous key, the length of the key suffix, the value length plus one (0 for a removed row), the key suffix, and the
//! value. This format is used only in memory.

use std::cmp::Ordering;
use std::collections::binary_heap::{BinaryHeap, PeekMut};
use std::ops::Range;

use bytes::Bytes;

/// A list of changed rows in key order, in the packed format. Cheap to clone.
#[derive(Clone)]
pub(super) struct PackedChanges(Bytes);

impl PackedChanges {
    pub(super) fn size_bytes(&self) -> usize {
        self.0.len()
    }
}

#[derive(Default)]
pub(super) struct ChangePacker {
    bytes: Vec<u8>,
    last_key: Vec<u8>,
}

impl ChangePacker {
    /// Appends a change. Keys must ascend. A value of `None` removes the row.
    pub(super) fn push(&mut self, key: &[u8], value: Option<&[u8]>) {
        assert!(self.bytes.is_empty() || *self.last_key < *key, "rows must be sorted");
        let shared = self.last_key.iter().zip(key).take_while(|(last, next)| last == next).count();
        let rest = &key[shared..];
        for number in [shared, rest.len(), value.map_or(0, |value| value.len() + 1)] {
            self.push_varint(number);
        }
        self.bytes.extend_from_slice(rest);
        self.bytes.extend_from_slice(value.unwrap_or_default());
        self.last_key.truncate(shared);
        self.last_key.extend_from_slice(rest);
    }

    fn push_varint(&mut self, mut number: usize) {
        while number >= 0x80 {
            self.bytes.push(number as u8 | 0x80);
            number >>= 7;
        }
        self.bytes.push(number as u8);
    }

    pub(super) fn finish(self) -> PackedChanges {
        // Copy the bytes, because the allocator may shrink the vector in place without freeing its spare capacity.
        PackedChanges(Bytes::copy_from_slice(&self.bytes))
    }
}

/// Iterates over several lists in key order, returning only the newest change to each row.
pub(super) struct MergedChanges {
    /// Boxed, so that the heap moves only pointers.
    cursors: BinaryHeap<Box<ChangeCursor>>,
    last_key: Vec<u8>,
}

impl MergedChanges {
    /// `lists` are ordered from oldest to newest.
    pub(super) fn new(lists: &[PackedChanges]) -> Self {
        let start = |(sequence, list): (usize, &PackedChanges)| {
            let mut cursor = ChangeCursor { bytes: list.0.clone(), sequence, offset: 0, key: Vec::new(), value: None };
            cursor.advance().then(|| Box::new(cursor))
        };
        Self { cursors: lists.iter().enumerate().filter_map(start).collect(), last_key: Vec::new() }
    }

    /// Returns the key and value of the current change.
    pub(super) fn peek(&self) -> Option<(&[u8], Option<&[u8]>)> {
        let cursor = self.cursors.peek()?;
        Some((&cursor.key, cursor.value.clone().map(|range| &cursor.bytes[range])))
    }

    /// Advances to the next key.
    pub(super) fn advance(&mut self) {
        let Some(current) = self.cursors.peek() else { return };
        self.last_key.clone_from(&current.key);
        while let Some(mut cursor) = self.cursors.peek_mut().filter(|cursor| cursor.key == self.last_key) {
            if !cursor.advance() {
                PeekMut::pop(cursor);
            }
        }
    }

    pub(super) fn pack(mut self) -> PackedChanges {
        let mut packer = ChangePacker::default();
        while let Some((key, value)) = self.peek() {
            packer.push(key, value);
            self.advance();
        }
        packer.finish()
    }
}

/// Points to the current change in one list.
struct ChangeCursor {
    bytes: Bytes,
    /// The index of this cursor's list. Newer lists have higher indexes.
    sequence: usize,
    /// Start of the next change.
    offset: usize,
    key: Vec<u8>,
    value: Option<Range<usize>>,
}

impl ChangeCursor {
    /// Returns false at the end of the list.
    fn advance(&mut self) -> bool {
        if self.offset == self.bytes.len() {
            return false;
        }
        let (shared, rest, value) = (self.read_varint(), self.read_varint(), self.read_varint());
        let key_end = self.offset + rest;
        self.key.truncate(shared);
        self.key.extend_from_slice(&self.bytes[self.offset..key_end]);
        self.value = value.checked_sub(1).map(|length| key_end..key_end + length);
        self.offset = key_end + value.saturating_sub(1);
        true
    }

    fn read_varint(&mut self) -> usize {
        let (mut number, mut shift) = (0, 0);
        loop {
            let byte = self.bytes[self.offset];
            self.offset += 1;
            number |= usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return number;
            }
            shift += 7;
        }
    }
}

/// Orders the heap by smallest key first, and by newest change among equal keys.
impl Ord for ChangeCursor {
    fn cmp(&self, other: &Self) -> Ordering {
        other.key.cmp(&self.key).then(self.sequence.cmp(&other.sequence))
    }
}

impl PartialOrd for ChangeCursor {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for ChangeCursor {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for ChangeCursor {}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

        #[test]
        fn merge_returns_newest_change_per_row_in_key_order(
            lists in vec(btree_map(vec(0..3_u8, 0..4), prop::option::of(vec(any::<u8>(), 0..200)), 0..20), 0..6)
        ) {
            let pack = |list: &BTreeMap<Vec<u8>, Option<Vec<u8>>>| {
                let mut packer = ChangePacker::default();
                list.iter().for_each(|(key, value)| packer.push(key, value.as_deref()));
                packer.finish()
            };
            let packed: Vec<_> = lists.iter().map(pack).collect();
            let mut expected = BTreeMap::<Vec<u8>, Option<Vec<u8>>>::new();
            lists.into_iter().for_each(|list| expected.extend(list));
            for mut merged in [MergedChanges::new(&packed), MergedChanges::new(&[MergedChanges::new(&packed).pack()])] {
                for (key, value) in &expected {
                    prop_assert_eq!(merged.peek(), Some((key.as_slice(), value.as_deref())));
                    merged.advance();
                }
                prop_assert_eq!(merged.peek(), None);
            }
        }
    }
}
