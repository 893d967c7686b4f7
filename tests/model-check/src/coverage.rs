//! Records which interesting situations a scenario reached.

use std::sync::atomic::{AtomicU64, Ordering};

/// A situation that a scenario can be required to reach.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
#[expect(missing_docs, reason = "self-explanatory")]
pub enum CoveragePoint {
    ImmediateGrant,
    GrantAfterWait,
    GrantReplayedOnResend,
    MultipleGrantsInOneEntry,
    TryLockDenied,
    WaitTimedOut,
    WaitDeadlineReset,
    AttemptSuperseded,
    AttemptAlreadyCancelled,
    AttemptAlreadyEnded,
    AttemptPastDeadline,
    AttemptBelowLowWaterMark,
    GrantAfterCancel,
    CancelDequeuedWaiter,
    CancelReleasedGrant,
    CancelKeptConversion,
    CancelSuperseded,
    CancelNotFound,
    Released,
    StaleRelease,
    LeaseExpired,
    CrashedClientLeaseExpired,
    LeaseRenewed,
    StaleRenewal,
    RenewalReportsForceRelease,
    SessionOpened,
    DuplicateSessionOpen,
    EndedSessionNotReopened,
    SessionClosed,
    SessionExpiredWithWaiter,
    Upgraded,
    UpgradedAfterWait,
    SecondUpgradeRejected,
    Downgraded,
    ConversionOfLostGrant,
    Deadlock,
    ThreeWayDeadlock,
    PermitLimitConflict,
    LimitReached,
    BlockedByLockDelay,
    ForceReleased,
    StaleForceRelease,
    ExpiryDeferred,
    ReservedAfterRelease,
    ReservedAfterExpiry,
    ReservedAfterClose,
    MinHoldOverridden,
    BlockedByReservation,
    GrantAfterReservation,
    ReservationForceReleased,
    HeldSlotSkipped,
    ReservedSlotSkipped,
    LowerSlotReused,
    LowerPriorityOvertaken,
    OversizedWaiterPassed,
    ExcludedSlotSkipped,
    SlotDraining,
    CancelledWaitRejected,
    WaitAbandoned,
    AbandonedGrantExpired,
    UnconfirmedGrantExpired,
    AbandonAfterOtherCallReturned,
    ResumedCallRejected,
}

impl CoveragePoint {
    pub const ALL: &'static [Self] = &[
        Self::ImmediateGrant,
        Self::GrantAfterWait,
        Self::GrantReplayedOnResend,
        Self::MultipleGrantsInOneEntry,
        Self::TryLockDenied,
        Self::WaitTimedOut,
        Self::WaitDeadlineReset,
        Self::AttemptSuperseded,
        Self::AttemptAlreadyCancelled,
        Self::AttemptAlreadyEnded,
        Self::AttemptPastDeadline,
        Self::AttemptBelowLowWaterMark,
        Self::GrantAfterCancel,
        Self::CancelDequeuedWaiter,
        Self::CancelReleasedGrant,
        Self::CancelKeptConversion,
        Self::CancelSuperseded,
        Self::CancelNotFound,
        Self::Released,
        Self::StaleRelease,
        Self::LeaseExpired,
        Self::CrashedClientLeaseExpired,
        Self::LeaseRenewed,
        Self::StaleRenewal,
        Self::RenewalReportsForceRelease,
        Self::SessionOpened,
        Self::DuplicateSessionOpen,
        Self::EndedSessionNotReopened,
        Self::SessionClosed,
        Self::SessionExpiredWithWaiter,
        Self::Upgraded,
        Self::UpgradedAfterWait,
        Self::SecondUpgradeRejected,
        Self::Downgraded,
        Self::ConversionOfLostGrant,
        Self::Deadlock,
        Self::ThreeWayDeadlock,
        Self::PermitLimitConflict,
        Self::LimitReached,
        Self::BlockedByLockDelay,
        Self::ForceReleased,
        Self::StaleForceRelease,
        Self::ExpiryDeferred,
        Self::ReservedAfterRelease,
        Self::ReservedAfterExpiry,
        Self::ReservedAfterClose,
        Self::MinHoldOverridden,
        Self::BlockedByReservation,
        Self::GrantAfterReservation,
        Self::ReservationForceReleased,
        Self::HeldSlotSkipped,
        Self::ReservedSlotSkipped,
        Self::LowerSlotReused,
        Self::LowerPriorityOvertaken,
        Self::OversizedWaiterPassed,
        Self::ExcludedSlotSkipped,
        Self::SlotDraining,
        Self::CancelledWaitRejected,
        Self::WaitAbandoned,
        Self::AbandonedGrantExpired,
        Self::UnconfirmedGrantExpired,
        Self::AbandonAfterOtherCallReturned,
        Self::ResumedCallRejected,
    ];
}

const _: () = assert!(CoveragePoint::ALL.len() <= u64::BITS as usize, "each point needs a bit of `Coverage`");

/// A thread-safe set of the coverage points reached.
#[derive(Debug, Default)]
pub struct Coverage(AtomicU64);

impl Coverage {
    pub(super) fn record(&self, point: CoveragePoint) {
        let bit = 1 << point as u8;
        // The bit is usually set already, and a load is cheaper than a write.
        if self.0.load(Ordering::Relaxed) & bit == 0 {
            self.0.fetch_or(bit, Ordering::Relaxed);
        }
    }

    #[must_use]
    pub fn contains(&self, point: CoveragePoint) -> bool {
        self.0.load(Ordering::Relaxed) & (1 << point as u8) != 0
    }
}
