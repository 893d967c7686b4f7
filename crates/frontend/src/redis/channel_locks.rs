//! Derives from the names of channels and patterns the locks whose releases they can announce.
//!
//! A subscriber watches only these locks, so that other locks do not wake it. The result may include further locks,
//! because the subscriber compares each release with its channels again.

use std::collections::BTreeSet;

use crate::watch::WatchTarget;

pub(super) const REDISSON_CHANNEL_PREFIX: &[u8] = b"redisson_lock__channel:";
/// A connection whose channels need more names and prefixes than this watches all releases of its namespace. It is enough
/// for the maximum number of ordinary channels.
const NAMES_MAX: usize = 512;

/// Returns the releases to watch for these channels, each given as its name and whether it is a pattern.
pub(super) fn watch_target<'a>(channels: impl Iterator<Item = (&'a [u8], bool)>) -> WatchTarget {
    let (mut locks, mut prefixes) = (BTreeSet::new(), BTreeSet::new());
    for (name, is_pattern) in channels {
        if !is_pattern {
            locks.extend(locks_of_channel(name).into_iter().map(str::to_owned));
        } else if let Some(prefix) = literal_prefix(name) {
            // The pattern matches if its prefix starts with the lock's first segment, or the other way around.
            let text = prefix.utf8_chunks().next().map_or("", |chunk| chunk.valid());
            let segment = first_segment(text);
            for (length, _) in segment.char_indices() {
                locks.insert(segment[..length].to_owned());
                prefixes.insert(format!("{}:", &segment[..length]));
            }
            prefixes.insert(segment.to_owned());
        }
        if locks.len() + prefixes.len() > NAMES_MAX {
            return WatchTarget::Releases { locks: BTreeSet::new(), prefixes: [String::new()].into() };
        }
    }
    WatchTarget::Releases { locks, prefixes }
}

fn locks_of_channel(channel: &[u8]) -> Vec<&str> {
    let as_text = |name| std::str::from_utf8(name).ok();
    if let Some(name) = channel.strip_prefix(REDISSON_CHANNEL_PREFIX) {
        let without_braces = name.strip_prefix(b"{").and_then(|name| name.strip_suffix(b"}"));
        return without_braces.into_iter().chain([name]).filter_map(as_text).collect();
    }
    // The first byte of a lock's name is a colon, or else the first byte of the channel.
    let starts = (1..channel.len()).filter(|start| [b':', channel[0]].contains(&channel[*start]));
    starts.filter_map(|start| as_text(&channel[start..])).filter(|lock| is_channel_for_lock(channel, lock)).collect()
}

/// Returns the part of a pattern before its final `*`, unless it has other wildcards. Only such a pattern matches locks.
pub(super) fn literal_prefix(pattern: &[u8]) -> Option<&[u8]> {
    pattern.strip_suffix(b"*").filter(|prefix| !prefix.iter().any(|byte| matches!(byte, b'*' | b'?' | b'[' | b'\\')))
}

/// Returns whether a channel announces the releases of `lock`. The channel name must start with the part of the lock
/// name before its first colon, and end with the full lock name. For example, `orders-channel:orders:7` belongs to the
/// lock `orders:7`.
pub(super) fn is_channel_for_lock(channel: &[u8], lock: &str) -> bool {
    channel.len() > lock.len()
        && channel.starts_with(first_segment(lock).as_bytes())
        && channel.ends_with(lock.as_bytes())
}

fn first_segment(name: &str) -> &str {
    name.split(':').next().unwrap_or(name)
}
