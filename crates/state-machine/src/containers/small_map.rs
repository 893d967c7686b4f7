//! A map optimized for few entries: a sorted list that becomes a B-tree when it grows large.

use std::collections::BTreeMap;

/// Maximum length of the list. Up to this length, shifting entries is faster than a tree lookup.
const LIST_LEN_MAX: usize = 256;
/// Length at which the list starts to grow by a quarter instead of doubling.
const SLOW_GROWTH_THRESHOLD: usize = 16;

#[derive(Debug)]
pub(crate) enum SmallMap<K, V = ()> {
    /// Sorted by key.
    List(Vec<(K, V)>),
    Tree(BTreeMap<K, V>),
}

impl<K, V> Default for SmallMap<K, V> {
    fn default() -> Self {
        Self::List(Vec::new())
    }
}

impl<K: Copy + Ord, V: Copy> SmallMap<K, V> {
    /// Inserts an entry. The key must not be present.
    pub(crate) fn insert_new(&mut self, key: K, value: V) {
        match self {
            // Keys usually arrive in ascending order.
            Self::List(list) if list.len() < LIST_LEN_MAX => {
                let is_last = list.last().is_none_or(|(last, _)| *last < key);
                let index = if is_last { list.len() } else { list.partition_point(|(other, _)| *other < key) };
                // Grow by a quarter, because doubling would leave a third of the memory unused. This matters because
                // each hold that has ended is still recorded in two of these maps.
                if list.len() == list.capacity() && list.len() >= SLOW_GROWTH_THRESHOLD {
                    list.reserve_exact(list.len() / 4);
                }
                list.insert(index, (key, value));
            }
            Self::List(list) => {
                let mut tree: BTreeMap<K, V> = std::mem::take(list).into_iter().collect();
                tree.insert(key, value);
                *self = Self::Tree(tree);
            }
            Self::Tree(tree) => drop(tree.insert(key, value)),
        }
    }

    pub(crate) fn get(&self, key: K) -> Option<V> {
        match self {
            Self::List(list) => find_index(list, key).map(|index| list[index].1),
            Self::Tree(tree) => tree.get(&key).copied(),
        }
    }

    /// Returns whether the key was present.
    pub(crate) fn remove(&mut self, key: K) -> bool {
        match self {
            Self::List(list) => {
                let Some(index) = find_index(list, key) else { return false };
                list.remove(index);
                // Shrink, because a list that was once large can stay small for a long time.
                if list.len() < list.capacity() / 8 {
                    list.shrink_to(list.capacity() / 4);
                }
                true
            }
            Self::Tree(tree) => {
                let removed = tree.remove(&key).is_some();
                if tree.len() < LIST_LEN_MAX / 4 {
                    *self = Self::List(std::mem::take(tree).into_iter().collect());
                }
                removed
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        match self {
            Self::List(list) => list.is_empty(),
            Self::Tree(tree) => tree.is_empty(),
        }
    }

    pub(crate) fn first_key(&self) -> Option<K> {
        match self {
            Self::List(list) => list.first().map(|(key, _)| *key),
            Self::Tree(tree) => tree.first_key_value().map(|(key, _)| *key),
        }
    }

    /// Iterates over the values with keys in `from..to`, in key order.
    pub(crate) fn values_in_range(&self, from: K, to: K) -> impl Iterator<Item = V> {
        let (list, tree) = match self {
            Self::List(list) => {
                let first = list.partition_point(|(key, _)| *key < from);
                (Some(list[first..].iter().take_while(move |(key, _)| *key < to).map(|(_, value)| *value)), None)
            }
            Self::Tree(tree) => (None, Some(tree.range(from..to).map(|(_, value)| *value))),
        };
        list.into_iter().flatten().chain(tree.into_iter().flatten())
    }
}

fn find_index<K: Ord, V>(list: &[(K, V)], key: K) -> Option<usize> {
    list.binary_search_by(|(other, _)| other.cmp(&key)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_map_matches_btree_map_as_it_grows_and_shrinks() {
        let mut small = SmallMap::default();
        let mut map = BTreeMap::new();
        let mut number = 3_u64;
        for step in 0..20_000_u64 {
            number = number.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            // Alternate the key range so that the map repeatedly becomes a tree and is emptied again.
            let key = (number >> 33) % if step % 4_000 < 2_000 { 800 } else { 3 };
            if map.remove(&key).is_some() {
                assert!(small.remove(key));
            } else {
                assert!(!small.remove(key));
                small.insert_new(key, step);
                map.insert(key, step);
            }
            if step % 4_000 == 3_999 {
                while let Some(key) = small.first_key() {
                    assert!(small.remove(key) && map.remove(&key).is_some());
                }
            }
            assert_eq!((small.first_key(), small.is_empty()), (map.keys().next().copied(), map.is_empty()));
            assert_eq!(small.get(key), map.get(&key).copied());
            let is_small = matches!(&small, SmallMap::List(list) if list.capacity() <= 16 * list.len().max(1));
            assert!(is_small || map.len() >= LIST_LEN_MAX / 4, "step {step}: {} members", map.len());
            assert!(small.values_in_range(90, 400).eq(map.range(90..400).map(|(_, value)| *value)), "step {step}");
        }
    }
}
