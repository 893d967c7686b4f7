//! A heavy-hitters sketch: the Space-Saving algorithm, applied to each set of a set-associative table.
//!
//! A new name replaces the lightest entry of its set and inherits that entry's weight. A name therefore stays if it has
//! more than a quarter of its set's traffic, which is about a thousandth of all traffic. The weight only decides
//! evictions. The reported counts start at zero when a name enters, so they are never too high.

use std::cmp::Reverse;
use std::hash::{BuildHasher, Hasher};

use foldhash::fast::FixedState;

use super::{CallCounts, NamedCounts};

const SETS: usize = 256;
const WAYS: usize = 4;
/// The number of names that are kept when a step ends.
const REPORTED_MAX: usize = 256;

#[derive(Clone, Default)]
struct Set {
    hashes: [u64; WAYS],
    weights: [u64; WAYS],
    entries: [Entry; WAYS],
}

/// Like [`NamedCounts`], but its counts are not optional, so counting a call needs no check.
#[derive(Clone, Default)]
pub(super) struct Entry {
    pub(super) namespace: String,
    pub(super) name: String,
    counts: CallCounts,
}

impl Entry {
    fn to_message(&self) -> NamedCounts {
        NamedCounts { namespace: self.namespace.clone(), name: self.name.clone(), counts: Some(self.counts) }
    }
}

pub(super) struct Sketch {
    hasher: FixedState,
    sets: Vec<Set>,
}

impl Sketch {
    pub(super) fn new(hasher: FixedState) -> Self {
        Self { hasher, sets: vec![Set::default(); SETS] }
    }

    pub(super) fn add(&mut self, namespace: &str, name: &str, counts: CallCounts) {
        let mut hasher = self.hasher.build_hasher();
        hasher.write(namespace.as_bytes());
        hasher.write(name.as_bytes());
        hasher.write_usize(namespace.len());
        let hash = hasher.finish();
        let set = &mut self.sets[hash as usize % SETS];
        let way = set.hashes.iter().position(|stored| *stored == hash).unwrap_or_else(|| {
            let way = (0..WAYS).min_by_key(|way| set.weights[*way]).unwrap_or_default();
            set.hashes[way] = hash;
            let entry = &mut set.entries[way];
            overwrite(&mut entry.namespace, namespace);
            overwrite(&mut entry.name, name);
            entry.counts = CallCounts::default();
            way
        });
        set.weights[way] += counts.weight();
        set.entries[way].counts += counts;
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.sets.iter().flat_map(|set| &set.entries)
    }

    pub(super) fn heaviest(&self) -> impl Iterator<Item = NamedCounts> {
        let mut used: Vec<_> = self.entries().filter(|entry| entry.counts.weight() > 0).collect();
        used.sort_by_key(|entry| Reverse(entry.counts.weight()));
        used.into_iter().take(REPORTED_MAX).map(Entry::to_message)
    }

    pub(super) fn clear(&mut self) {
        for set in &mut self.sets {
            set.weights = [0; WAYS];
            set.entries.iter_mut().for_each(|entry| entry.counts = CallCounts::default());
        }
    }
}

/// Allocates only if `text` is the longest that the buffer has held, and then no more than its length.
fn overwrite(buffer: &mut String, text: &str) {
    buffer.clear();
    buffer.reserve_exact(text.len());
    buffer.push_str(text);
}
