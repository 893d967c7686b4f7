//! Who may hold a lock together.

use crate::Mode;

impl Mode {
    /// Whether holders in these two modes may hold one lock together.
    #[must_use]
    pub fn is_compatible_with(self, other: Self) -> bool {
        Occupancy::from_mode(self).admits(other)
    }

    /// The limit of permits that this mode names.
    pub(crate) fn permit_limit(self) -> Option<u32> {
        match self {
            Self::Permits { limit, .. } => Some(limit),
            Self::Exclusive | Self::Shared => None,
        }
    }
}

/// What the holders of a lock, and waiters counted as holders, take of it together. It counts by mode, so removing one
/// of them takes constant time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Occupancy {
    exclusive: u32,
    shared: u32,
    /// The sum of all permits.
    permits: u64,
}

impl Occupancy {
    pub(crate) fn from_mode(mode: Mode) -> Self {
        let mut occupancy = Self::default();
        occupancy.add(mode);
        occupancy
    }

    /// Whether one more in this mode fits beside them. Only this function decides who may hold together. A waiter that
    /// does not fit itself still counts like a holder for those behind it.
    pub(crate) fn admits(self, mode: Mode) -> bool {
        match mode {
            Mode::Exclusive => self == Self::default(),
            Mode::Shared => self.exclusive == 0 && self.permits == 0,
            Mode::Permits { permits, limit } => {
                self.exclusive == 0 && self.shared == 0 && self.permits + u64::from(permits) <= u64::from(limit)
            }
        }
    }

    pub(crate) fn add(&mut self, mode: Mode) {
        match mode {
            Mode::Exclusive => self.exclusive += 1,
            Mode::Shared => self.shared += 1,
            Mode::Permits { permits, .. } => self.permits += u64::from(permits),
        }
    }

    pub(super) fn plus(self, other: Self) -> Self {
        Self {
            exclusive: self.exclusive + other.exclusive,
            shared: self.shared + other.shared,
            permits: self.permits + other.permits,
        }
    }

    pub(crate) fn remove(&mut self, mode: Mode) {
        match mode {
            Mode::Exclusive => self.exclusive -= 1,
            Mode::Shared => self.shared -= 1,
            Mode::Permits { permits, .. } => self.permits -= u64::from(permits),
        }
    }
}
