//! Pagination of list responses.

use leasehold_consensus::ReadPacer;
use prost::Message;

use crate::error::{CallError, CallResult};

/// Encoded size at which a page ends, even if it has fewer items than requested.
const PAGE_BYTES_MAX: usize = 1 << 20;

/// A page that is filled one item at a time.
#[derive(Debug)]
pub(in crate::calls) struct Page<M> {
    items: Vec<M>,
    items_max: usize,
    bytes: usize,
    bytes_max: usize,
}

impl<M: Message> Page<M> {
    /// Creates a page that holds at most `items_max` items.
    pub(in crate::calls) fn new(items_max: usize) -> Self {
        Self::with_bytes_max(items_max, PAGE_BYTES_MAX)
    }

    pub(in crate::calls) fn with_bytes_max(items_max: usize, bytes_max: usize) -> Self {
        Self { items: Vec::new(), items_max, bytes: 0, bytes_max }
    }

    /// Returns the encoded size of the items.
    pub(in crate::calls) fn bytes(&self) -> usize {
        self.bytes
    }

    fn is_full(&self) -> bool {
        self.items.len() >= self.items_max || self.bytes >= self.bytes_max
    }

    /// Returns the encoded size of the item.
    fn push(&mut self, item: Option<M>) -> usize {
        let bytes = item.as_ref().map_or(0, Message::encoded_len);
        self.bytes += bytes;
        self.items.extend(item);
        bytes
    }

    /// Adds the item that `read` returns for each key, until the page is full. `read` returns `None` for an item that no
    /// longer exists. If keys are left, returns the last one that was read, after which the next page starts.
    ///
    /// Other tasks run between the items, so `read` must lock the state for each one.
    pub(in crate::calls) async fn fill<'k, K, F: Future<Output = CallResult<Option<M>>>>(
        &mut self,
        keys: &'k [K],
        read: impl Fn(&'k K) -> F,
    ) -> CallResult<Option<&'k K>> {
        let mut pacer = ReadPacer::default();
        let mut last_read = None;
        for key in keys {
            if self.is_full() {
                return Ok(last_read);
            }
            let bytes = self.push(read(key).await?);
            pacer.record_bytes(bytes.max(1)).await;
            last_read = Some(key);
        }
        Ok(None)
    }

    /// Like [`Self::fill`], but does not yield, so that the caller can hold the state throughout.
    pub(in crate::calls) fn fill_at_once<'k, K>(
        &mut self,
        keys: &'k [K],
        read: impl Fn(&K) -> Option<M>,
    ) -> Option<&'k K> {
        let mut last_read = None;
        for key in keys {
            if self.is_full() {
                return last_read;
            }
            self.push(read(key));
            last_read = Some(key);
        }
        None
    }

    pub(in crate::calls) fn into_items(self) -> Vec<M> {
        self.items
    }
}

/// Returns the token for the next page: a version digit followed by the last name of this page in hexadecimal, which
/// makes it safe in any header.
pub(in crate::calls) fn encode_token(last: &str) -> String {
    format!("1{}", hex::encode(last))
}

pub(in crate::calls) fn invalid_token_error() -> CallError {
    CallError::invalid("page_token", "not a valid page token: use `next_page_token` from the previous page")
}

/// Returns the last name of the previous page, or `None` if the token is empty.
pub(in crate::calls) fn decode_token(token: &str) -> CallResult<Option<String>> {
    if token.is_empty() {
        return Ok(None);
    }
    let bytes = token.strip_prefix('1').and_then(|digits| hex::decode(digits).ok());
    String::from_utf8(bytes.ok_or_else(invalid_token_error)?).map(Some).map_err(|_| invalid_token_error())
}

#[cfg(test)]
mod tests {
    use std::future::{poll_fn, ready};
    use std::pin::pin;
    use std::time::Duration;

    use leasehold_consensus::clock::deadline_after;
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

    /// Fills a page with items of these sizes, of which 0 is one that no longer exists. Returns the number of items, and
    /// the size after which the next page starts.
    async fn fill(items_max: usize, sizes: &[usize]) -> (usize, Option<usize>) {
        let item = |bytes: usize| (bytes > 0).then(|| LockInfo { name: "x".repeat(bytes), ..Default::default() });
        let mut page = Page::new(items_max);
        let resume_after = page.fill(sizes, |bytes| ready(Ok(item(*bytes)))).await.unwrap();
        (page.into_items().len(), resume_after.copied())
    }

    #[tokio::test]
    async fn page_ends_at_item_limit_byte_limit_or_end_of_list() {
        assert_eq!(fill(3, &[1, 2, 0, 3, 4]).await, (3, Some(3)));
        assert_eq!(fill(3, &[1, 2, 3]).await, (3, None));
        assert_eq!(fill(100, &[PAGE_BYTES_MAX, 1]).await, (1, Some(PAGE_BYTES_MAX)));
    }

    /// Returns how often a page with items of these sizes yields, and whether it pauses.
    async fn count_yields(sizes: &[usize]) -> (usize, bool) {
        let (mut filled, mut polls) = (pin!(fill(1_000, sizes)), 0);
        let started_at = deadline_after(Duration::ZERO);
        poll_fn(|context| {
            polls += 1;
            filled.as_mut().poll(context)
        })
        .await;
        (polls - 1, deadline_after(Duration::ZERO) > started_at)
    }

    #[tokio::test(start_paused = true)]
    async fn page_yields_after_each_step_and_pauses_after_an_oversized_item() {
        assert_eq!(count_yields(&[100; 10]).await, (0, false));
        assert_eq!(count_yields(&[100; 960]).await, (30, false));
        assert_eq!(count_yields(&[70_000; 3]).await, (3, true));
    }
}
