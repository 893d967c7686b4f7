//! Classifies a request by what the state records under its id. An attempt number proves nothing, because a client
//! also raises it after a rejection.

use leasehold_state_machine::{
    Acquire, Attempt, Hold, LeaseRequest, LossReason, RequestId, RequestView, StateMachine, Wait,
};

/// A request that has a request id.
#[derive(Debug, Clone, Copy)]
pub(in crate::calls::locks) enum Request<'a> {
    Acquire(&'a Acquire),
    Hold(&'a Hold),
    /// Cancels an acquire or releases a hold.
    End(RequestId),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::calls::locks) enum RequestClass {
    /// May add a grant or a wait.
    New,
    /// Continues the wait of an earlier attempt, or only fetches its result.
    Repeated {
        is_queued: bool,
    },
    /// Extends or converts an existing grant, and can never add one.
    Renewal,
    Release,
}

impl<'a> Request<'a> {
    pub(super) fn acquire(self) -> Option<&'a Acquire> {
        match self {
            Self::Acquire(acquire) | Self::Hold(Hold { acquire, .. }) => Some(acquire),
            Self::End(_) => None,
        }
    }

    pub(super) fn may_wait(self) -> bool {
        self.acquire().is_some_and(|acquire| acquire.wait != Wait::Try)
    }

    pub(super) fn classify(self, state: &StateMachine) -> RequestClass {
        let (acquire, is_hold) = match self {
            Self::End(_) => return RequestClass::Release,
            Self::Hold(Hold { token: Some(_), .. })
            | Self::Acquire(Acquire { lease: LeaseRequest::Convert { .. }, .. }) => return RequestClass::Renewal,
            Self::Hold(hold) => (&hold.acquire, true),
            Self::Acquire(acquire) => (acquire, false),
        };
        match state.request_status(acquire.request) {
            RequestView::Unknown => RequestClass::New,
            RequestView::Waiting { .. } => RequestClass::Repeated { is_queued: true },
            RequestView::Granted { .. } if is_hold => RequestClass::Renewal,
            RequestView::Granted { .. } | RequestView::Cancelled(_) => RequestClass::Repeated { is_queued: false },
            RequestView::Ended { attempt, outcome } => {
                // After a wait or a cancellation, the next attempt starts over (M15, M22). A released hold is recorded
                // under the highest attempt number.
                let is_final = outcome.token.is_some() && outcome.reason != LossReason::Cancelled
                    || attempt >= if is_hold { Attempt::MAX } else { acquire.attempt };
                if is_final { RequestClass::Repeated { is_queued: false } } else { RequestClass::New }
            }
        }
    }
}

pub(super) fn lock_names(acquire: &Acquire) -> impl Iterator<Item = &str> {
    acquire.locks.iter().map(|lock| &*lock.name)
}
