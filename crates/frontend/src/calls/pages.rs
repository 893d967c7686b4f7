//! Pagination of list responses.

use prost::Message;

use crate::error::{CallError, CallResult};

/// Encoded size at which a page ends, even if it has fewer items than requested.
const PAGE_BYTES_MAX: usize = 1 << 20;

/// A page that is filled in chunks.
#[derive(Debug)]
pub(super) struct Page<M> {
    items: Vec<M>,
    items_max: usize,
    bytes: usize,
    /// Whether more items follow this page. `None` until the first chunk is added.
    has_more: Option<bool>,
}

impl<M: Message> Page<M> {
    /// Creates a page that holds at most `items_max` items.
    pub(super) fn new(items_max: usize) -> Self {
        Self { items: Vec::new(), items_max, bytes: 0, has_more: None }
    }

    /// Returns how many items to fetch next, up to `chunk_max`. Returns `None` if the page is full or no items are
    /// left.
    pub(super) fn next_chunk_size(&self, chunk_max: usize) -> Option<usize> {
        let is_full =
            self.items.len() >= self.items_max || self.bytes >= PAGE_BYTES_MAX || self.has_more == Some(false);
        (!is_full).then(|| chunk_max.min(self.items_max - self.items.len()))
    }

    /// Adds a chunk of items. `has_more` indicates whether further items follow the chunk.
    pub(super) fn fill(&mut self, items: impl IntoIterator<Item = M>, has_more: bool) {
        self.has_more = Some(has_more);
        for item in items {
            if self.bytes >= PAGE_BYTES_MAX {
                self.has_more = Some(true);
                return;
            }
            self.bytes += item.encoded_len();
            self.items.push(item);
        }
    }

    /// Returns the items, and whether another page follows.
    pub(super) fn into_parts(self) -> (Vec<M>, bool) {
        (self.items, self.has_more == Some(true))
    }
}

/// Returns the token for the next page: a version digit followed by the last name of this page in hexadecimal, which
/// makes it safe in any header.
pub(super) fn encode_token(last: &str) -> String {
    use std::fmt::Write;
    let mut token = String::with_capacity(1 + 2 * last.len());
    token.push('1');
    for byte in last.bytes() {
        // Writing to a String cannot fail.
        let _infallible = write!(token, "{byte:02x}");
    }
    token
}

pub(super) fn invalid_token_error() -> CallError {
    CallError::invalid("page_token", "not a valid page token: use `next_page_token` from the previous page")
}

/// Returns the last name of the previous page, or `None` if the token is empty.
pub(super) fn decode_token(token: &str) -> CallResult<Option<String>> {
    if token.is_empty() {
        return Ok(None);
    }
    let digits = token.strip_prefix('1').ok_or_else(invalid_token_error)?;
    if digits.len() % 2 != 0 || !digits.bytes().all(|b| b.is_ascii_hexdigit()) {
        return Err(invalid_token_error());
    }
    let byte_at = |i: usize| digits.get(i..i + 2).and_then(|pair| u8::from_str_radix(pair, 16).ok());
    let bytes: Option<Vec<u8>> = (0..digits.len()).step_by(2).map(byte_at).collect();
    String::from_utf8(bytes.ok_or_else(invalid_token_error)?).map(Some).map_err(|_| invalid_token_error())
}

#[cfg(test)]
mod tests {
    use leasehold_proto::v1::LockInfo;

    use super::*;

    #[test]
    fn page_token_round_trips() {
        for name in ["a", "ä/ö", "x y", ""] {
            assert_eq!(decode_token(&encode_token(name)).unwrap().as_deref(), Some(name));
        }
        assert_eq!(decode_token("").unwrap(), None);
    }

    #[test]
    fn malformed_page_tokens_are_rejected() {
        for bad in ["x", "1zz", "2", "0061", "1ff", "161f1", "1+1", "1é1"] {
            let is_rejected =
                matches!(decode_token(bad), Err(CallError::InvalidField { field, .. }) if field == "page_token");
            assert!(is_rejected, "{bad}");
        }
    }

    #[test]
    fn page_ends_at_item_limit_byte_limit_or_end_of_list() {
        let item = |bytes: usize| LockInfo { name: "x".repeat(bytes), ..Default::default() };
        let mut by_size = Page::new(3);
        assert_eq!(by_size.next_chunk_size(2), Some(2));
        by_size.fill([item(1), item(1)], true);
        assert_eq!(by_size.next_chunk_size(2), Some(1));
        by_size.fill([item(1)], true);
        assert_eq!((by_size.next_chunk_size(2), by_size.into_parts().1), (None, true));

        let mut by_bytes = Page::new(100);
        by_bytes.fill([item(PAGE_BYTES_MAX), item(1)], false);
        assert_eq!(by_bytes.next_chunk_size(2), None);
        let (items, has_more) = by_bytes.into_parts();
        assert_eq!((items.len(), has_more), (1, true), "the rest is on the next page");

        let mut all = Page::new(100);
        all.fill([item(1)], false);
        assert_eq!((all.next_chunk_size(2), all.into_parts().1), (None, false));
    }
}
