//! A cache that encodes each event once for all subscribers.

use std::collections::HashMap;
use std::hash::BuildHasher;

use foldhash::fast::{FixedState, RandomState};
use leasehold_proto::v1::WatchEvent;
use parking_lot::Mutex;

/// Capacity of the cache. It is direct-mapped, so a new event evicts the one in its slot.
const SLOT_COUNT: u64 = 8_192;
/// Maximum length of a cached encoding. Longer ones are not cached, which keeps the cache below 20 MiB.
const TEXT_BYTES_MAX: usize = 1_024;

/// Recent events and their encodings. A lookup compares the whole event, because different subscribers may see
/// different fields.
#[derive(Default)]
pub(super) struct EventCache(Mutex<HashMap<u64, (WatchEvent, String), RandomState>>);

impl EventCache {
    /// Returns the concatenated encodings of `events`, calling `encode` on each cache miss.
    pub(super) fn encode_all(&self, events: Vec<WatchEvent>, mut encode: impl FnMut(&WatchEvent) -> String) -> String {
        let (mut slots, mut output) = (self.0.lock(), String::new());
        for event in events {
            let revision = event.revision.map(|revision| (revision.index, revision.ordinal));
            let slot = FixedState::default().hash_one((revision, &event.name, &event.lease)) % SLOT_COUNT;
            if let Some((_, text)) = slots.get(&slot).filter(|(cached, _)| *cached == event) {
                output.push_str(text);
                continue;
            }
            let text = encode(&event);
            output.push_str(&text);
            if text.len() <= TEXT_BYTES_MAX {
                slots.insert(slot, (event, text));
            }
        }
        output
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identical_events_are_encoded_once() {
        let (cache, mut encoded) = (EventCache::default(), 0);
        for (lease, owner) in [("7", "a"), ("7", "a"), ("", "a"), ("", "a"), ("", "")] {
            let event = WatchEvent { lease: lease.into(), owner: owner.into(), ..Default::default() };
            let text = cache.encode_all(vec![event], |event| {
                encoded += 1;
                format!("{}/{}", event.lease, event.owner)
            });
            assert_eq!(text, format!("{lease}/{owner}"));
        }
        assert_eq!(encoded, 3);
    }
}
