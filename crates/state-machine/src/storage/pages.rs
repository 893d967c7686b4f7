//! Pages, which store up to 16 adjacent rows under one key.
//!
//! A page costs sled about as much as a small value. Leases that are granted or ended together have adjacent keys, so
//! one page operation replaces many row operations. When a million leases with five rows each end simultaneously, sled
//! uses 26% of the leader's CPU, compared with 57% without pages. Snapshots and the state hash do not depend on pages.

use crate::{ROWS_PER_PAGE, page_position};

/// The rows of one page, sorted by position.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Page(Vec<(u8, Vec<u8>)>);

impl Page {
    /// Sets the row at `position`, or removes it if `value` is `None`.
    pub(super) fn set(&mut self, position: u8, value: Option<Vec<u8>>) {
        match (self.0.binary_search_by_key(&position, |row| row.0), value) {
            (Ok(index), Some(value)) => self.0[index].1 = value,
            (Ok(index), None) => drop(self.0.remove(index)),
            (Err(index), Some(value)) => self.0.insert(index, (position, value)),
            (Err(_), None) => {}
        }
    }

    /// Returns `None` for an empty page, which is not stored.
    pub(super) fn encode(&self) -> Option<Vec<u8>> {
        let mut bytes = Vec::with_capacity(self.0.iter().map(|(_, value)| 5 + value.len()).sum());
        for (position, value) in &self.0 {
            bytes.push(*position);
            bytes.extend_from_slice(&u32::try_from(value.len()).expect("a row is smaller than 4 GB").to_le_bytes());
            bytes.extend_from_slice(value);
        }
        (!bytes.is_empty()).then_some(bytes)
    }

    /// Returns `None` if the bytes are not a valid page.
    pub(super) fn decode(mut bytes: &[u8]) -> Option<Self> {
        let mut rows: Vec<(u8, Vec<u8>)> = Vec::new();
        while let Some((&position, rest)) = bytes.split_first() {
            let (length, rest) = rest.split_first_chunk()?;
            let (value, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
            if rows.last().is_some_and(|(last, _)| *last >= position) {
                return None;
            }
            rows.push((position, value.to_vec()));
            bytes = rest;
        }
        (!rows.is_empty()).then_some(Self(rows))
    }

    /// Returns the rows in key order, given the page's `key`. Returns `None` if the key or a row position is invalid.
    pub(super) fn into_rows(self, key: &[u8]) -> Option<Vec<(Vec<u8>, Vec<u8>)>> {
        let (_, 0) = page_position(key)? else { return None };
        let row = |(position, value): (u8, Vec<u8>)| {
            let mut row_key = key.to_vec();
            *row_key.last_mut().filter(|_| position < ROWS_PER_PAGE)? += position;
            Some((row_key, value))
        };
        self.0.into_iter().map(row).collect()
    }
}

/// Converts rows in key order to the store's entries (pages and unpaged rows), also in key order.
pub(super) struct PageIter<I> {
    rows: I,
    /// The page being filled.
    current_page: Option<(Vec<u8>, Page)>,
    /// An unpaged row to yield after the page that was just finished.
    pending_row: Option<(Vec<u8>, Vec<u8>)>,
}

impl<I> PageIter<I> {
    pub(super) fn new(rows: I) -> Self {
        Self { rows, current_page: None, pending_row: None }
    }

    fn finish_page(&mut self) -> Option<(Vec<u8>, Vec<u8>)> {
        let (key, page) = self.current_page.take()?;
        Some((key, page.encode()?))
    }
}

impl<I: Iterator<Item = Result<(Vec<u8>, Vec<u8>), E>>, E> Iterator for PageIter<I> {
    type Item = I::Item;

    fn next(&mut self) -> Option<Self::Item> {
        if let Some(unpaged_row) = self.pending_row.take() {
            return Some(Ok(unpaged_row));
        }
        loop {
            let (key, value) = match self.rows.next() {
                None => return self.finish_page().map(Ok),
                Some(Err(error)) => return Some(Err(error)),
                Some(Ok(row)) => row,
            };
            let Some((page_key, position)) = page_position(&key) else {
                let Some(closed) = self.finish_page() else { return Some(Ok((key, value))) };
                self.pending_row = Some((key, value));
                return Some(Ok(closed));
            };
            if let Some((_, page)) = self.current_page.as_mut().filter(|(open, _)| *open == page_key) {
                page.set(position, Some(value));
                continue;
            }
            let closed = self.finish_page();
            self.current_page = Some((page_key, Page(vec![(position, value)])));
            if let Some(closed) = closed {
                return Some(Ok(closed));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn malformed_page_is_rejected() {
        assert_eq!(Page::decode(&[]), None, "an empty page is invalid");
        let good = Page(vec![(1, vec![7, 7]), (15, vec![])]).encode().unwrap();
        assert!(Page::decode(&good).is_some());
        for length in 1..good.len() {
            assert!(Page::decode(&good[..length]).is_none_or(|page| page.0.len() == 1), "cut after {length} bytes");
        }
        let twice = [&good[..], &good[..]].concat();
        assert_eq!(Page::decode(&twice), None, "positions must increase");
        let key = [3, 0, 0, 0, 0, 0, 0, 0, 0x40];
        assert!(Page(vec![(15, vec![])]).into_rows(&key).is_some());
        assert_eq!(Page(vec![(16, vec![])]).into_rows(&key), None, "belongs to the next page");
        let within = [3, 0, 0, 0, 0, 0, 0, 0, 0x41];
        assert_eq!(Page(vec![(0, vec![])]).into_rows(&within), None, "unaligned page key");
    }

    /// Generates realistic row keys: some that share a few pages, and some unpaged.
    fn key_strategy() -> impl Strategy<Value = Vec<u8>> {
        let numbered = |tag: u8, length: usize| {
            (0..40_u8).prop_map(move |number| {
                let mut key = vec![0; length];
                (key[0], key[length - 1]) = (tag, number);
                key
            })
        };
        prop_oneof![
            Just(vec![0]),
            numbered(2, 17),
            numbered(3, 9),
            numbered(4, 9),
            numbered(5, 17),
            numbered(6, 9),
            numbered(7, 9),
            "[a-c]{1,9}".prop_map(|name| [&[9][..], name.as_bytes()].concat()),
        ]
    }

    proptest! {
        #[test]
        fn rows_round_trip_through_pages(
            rows in prop::collection::btree_map(key_strategy(), prop::collection::vec(any::<u8>(), 0..20), 0..60)
        ) {
            let stored = PageIter::new(rows.clone().into_iter().map(Ok::<_, Infallible>));
            let stored: Vec<_> = stored.map(Result::unwrap).collect();
            prop_assert!(stored.is_sorted_by(|one, next| one.0 < next.0), "in the order of keys");
            let mut out = Vec::new();
            for (key, value) in stored {
                match page_position(&key) {
                    Some(_) => out.extend(Page::decode(&value).unwrap().into_rows(&key).unwrap()),
                    None => out.push((key, value)),
                }
            }
            prop_assert_eq!(out, rows.into_iter().collect::<Vec<_>>());
        }
    }
}
