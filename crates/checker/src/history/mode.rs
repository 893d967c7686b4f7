//! The modes of a lock, and which of them can coexist.

use serde::{Deserialize, Serialize};

/// The mode in which a lock is held.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Mode {
    Exclusive,
    Shared,
    Permits { permits: u32, limit: u32 },
}

/// Returns whether `mode` is compatible with all of `others` together.
#[must_use]
pub fn is_compatible(mut others: impl Iterator<Item = Mode>, mode: Mode) -> bool {
    match mode {
        Mode::Exclusive => others.next().is_none(),
        Mode::Shared => others.all(|other| other == Mode::Shared),
        Mode::Permits { permits, limit } => {
            let in_use = others.try_fold(u64::from(permits), |sum, other| match other {
                Mode::Permits { permits, .. } => Some(sum + u64::from(permits)),
                Mode::Exclusive | Mode::Shared => None,
            });
            in_use.is_some_and(|in_use| in_use <= u64::from(limit))
        }
    }
}

/// Returns whether a lock can be held in both modes at the same time.
#[must_use]
pub fn are_compatible(a: Mode, b: Mode) -> bool {
    is_compatible(std::iter::once(a), b)
}
