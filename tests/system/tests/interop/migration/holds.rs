//! Checks the output of the `move` programs in `tests/programs`, and of [`super::application`].
//!
//! A line is either `lost …`, or `hold LOCK START END TOKEN` with `CLOCK_MONOTONIC` nanoseconds. A hold ends before its
//! release is sent, or when its TTL ends. The token is 0 for a lock without a counter.

use std::collections::BTreeMap;

use anyhow::{Result, bail};

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Violations {
    pub(super) overlaps: usize,
    /// Checks in which a long holder found its lock gone, or its hold count wrong.
    pub(super) losses: usize,
    pub(super) falling_tokens: usize,
}

pub(super) fn find_violations(lines: &[String]) -> Result<Violations> {
    let mut violations = Violations::default();
    let mut locks: BTreeMap<&str, Vec<[u64; 3]>> = BTreeMap::new();
    for line in lines {
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["lost", ..] => violations.losses += 1,
            ["hold", lock, start, end, token] => {
                locks.entry(lock).or_default().push([start.parse()?, end.parse()?, token.parse()?]);
            }
            _ => bail!("unexpected line {line:?}"),
        }
    }
    for holds in locks.values_mut() {
        holds.sort_unstable();
        let (mut latest_end, mut highest_token) = (0, 0);
        // A reply that arrived after the TTL had ended granted nothing.
        for &[start, end, token] in holds.iter().filter(|[start, end, _]| start < end) {
            violations.overlaps += usize::from(start < latest_end);
            violations.falling_tokens += usize::from(token != 0 && token <= highest_token);
            (latest_end, highest_token) = (latest_end.max(end), highest_token.max(token));
        }
    }
    Ok(violations)
}
