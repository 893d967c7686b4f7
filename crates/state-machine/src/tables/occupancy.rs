//! Lock mode compatibility.

use crate::Mode;

impl Mode {
    /// Returns whether a lock can be held in both modes at the same time.
    #[must_use]
    pub fn is_compatible_with(self, other: Self) -> bool {
        Occupancy::from_mode(self).admits(other)
    }

    /// Returns `None` for modes that do not use permits.
    pub(crate) fn permit_limit(self) -> Option<u32> {
        match self {
            Self::Permits { limit, .. } => Some(limit),
            Self::Exclusive | Self::Shared => None,
        }
    }
}

/// The combined modes of a lock's holders, or of waiters that are treated as holders. It keeps a count per mode, so
/// removal takes constant time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Occupancy {
    exclusive_count: u32,
    shared_count: u32,
    permit_count: u64,
}

impl Occupancy {
    pub(crate) fn from_mode(mode: Mode) -> Self {
        let mut occupancy = Self::default();
        occupancy.add(mode);
        occupancy
    }

    /// Returns whether another holder in `mode` can be added. This is the only place that defines mode compatibility. A
    /// blocked waiter still counts as a holder for the waiters behind it.
    pub(crate) fn admits(self, mode: Mode) -> bool {
        match mode {
            Mode::Exclusive => self == Self::default(),
            Mode::Shared => self.exclusive_count == 0 && self.permit_count == 0,
            Mode::Permits { permits, limit } => {
                self.exclusive_count == 0
                    && self.shared_count == 0
                    && self.permit_count + u64::from(permits) <= u64::from(limit)
            }
        }
    }

    pub(crate) fn permit_count(self) -> u64 {
        self.permit_count
    }

    pub(crate) fn add(&mut self, mode: Mode) {
        match mode {
            Mode::Exclusive => self.exclusive_count += 1,
            Mode::Shared => self.shared_count += 1,
            Mode::Permits { permits, .. } => self.permit_count += u64::from(permits),
        }
    }

    pub(super) fn plus(self, other: Self) -> Self {
        let Self { exclusive_count, shared_count, permit_count } = other;
        Self {
            exclusive_count: self.exclusive_count + exclusive_count,
            shared_count: self.shared_count + shared_count,
            permit_count: self.permit_count + permit_count,
        }
    }

    pub(crate) fn remove(&mut self, mode: Mode) {
        match mode {
            Mode::Exclusive => self.exclusive_count -= 1,
            Mode::Shared => self.shared_count -= 1,
            Mode::Permits { permits, .. } => self.permit_count -= u64::from(permits),
        }
    }
}
