//! Operations that read keys.

use bytes::Bytes;

use super::{KeyView, Keyspace, integer_reply};
use crate::Reply;

impl Keyspace<'_> {
    pub(super) fn get(&mut self, key: usize) -> Reply {
        match self.string_value(key) {
            Ok(text) => text.map_or(Reply::Nil, Reply::Bulk),
            Err(wrong_type) => wrong_type,
        }
    }

    /// Reads one key for `MGET`, which treats a non-string key as missing.
    pub(super) fn get_or_nil(&mut self, key: usize) -> Reply {
        self.string_value(key).ok().flatten().map_or(Reply::Nil, Reply::Bulk)
    }

    pub(super) fn strlen(&mut self, key: usize) -> Reply {
        self.string_value(key)
            .map_or_else(|wrong_type| wrong_type, |text| integer_reply(text.unwrap_or_default().len()))
    }

    pub(super) fn get_range(&mut self, key: usize, start: i64, end: i64) -> Reply {
        match self.string_value(key) {
            Ok(text) => Reply::Bulk(byte_range(&text.unwrap_or_default(), start, end)),
            Err(wrong_type) => wrong_type,
        }
    }

    pub(super) fn exists(&mut self, key: usize) -> bool {
        !matches!(self.observe(key), KeyView::Absent)
    }

    /// Implements `TTL` and `PTTL`.
    pub(super) fn remaining_ttl(&mut self, key: usize, in_ms: bool) -> Reply {
        let remaining_ms = match self.observe(key) {
            KeyView::Absent => return Reply::Integer(-2),
            KeyView::String { remaining_ms: None, .. } => return Reply::Integer(-1),
            KeyView::String { remaining_ms: Some(remaining_ms), .. } => remaining_ms,
            KeyView::WrongType => return wrong_type_error(),
        };
        self.depends_on_ttl = true;
        let left = if in_ms { remaining_ms } else { remaining_ms.saturating_add(500) / 1000 };
        Reply::Integer(i64::try_from(left).unwrap_or(i64::MAX))
    }

    /// Returns the value of a key, or a `WRONGTYPE` reply if it is not a string.
    pub(super) fn string_value(&mut self, key: usize) -> Result<Option<Bytes>, Reply> {
        match self.observe(key) {
            KeyView::Absent => Ok(None),
            KeyView::String { owner, .. } => Ok(Some(owner.clone())),
            KeyView::WrongType => Err(wrong_type_error()),
        }
    }
}

fn wrong_type_error() -> Reply {
    let reason = "the lock is held in shared mode or as a semaphore through the native API";
    Reply::Error(format!("WRONGTYPE Operation against a key holding the wrong kind of value: {reason}"))
}

/// Returns the bytes from `start` to `end`, inclusive. Negative positions count from the end.
fn byte_range(text: &Bytes, start: i64, end: i64) -> Bytes {
    let length = i64::try_from(text.len()).unwrap_or(i64::MAX);
    let absolute = |index: i64| if index < 0 { index.saturating_add(length).max(0) } else { index };
    let is_reversed_negative_range = start < 0 && end < 0 && start > end;
    let (start, end) = (absolute(start), absolute(end).min(length - 1));
    if is_reversed_negative_range || start > end {
        return Bytes::new();
    }
    let index = |index: i64| usize::try_from(index).unwrap_or_default();
    text.slice(index(start)..=index(end))
}
