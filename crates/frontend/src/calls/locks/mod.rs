//! The calls that acquire, renew and release locks.

mod acquire;
mod admission;
mod by_owner;
mod cancel;
mod generated_ids;
mod hold;
mod hold_subscribers;
mod lease;
mod memory;
mod mutex;
mod orphans;
mod registry;
mod release;
mod renewal_batcher;
mod session;
mod value;
mod waits;

pub(crate) use self::acquire::{GuardedResponse, acquire_call_label};
pub use self::admission::Policy;
pub(crate) use self::by_owner::{CasOutcome, NewTtl, UnlockOutcome, holder_summaries};
pub(crate) use self::cancel::CancelGuard;
pub(super) use self::cancel::{CancelQueue, Timeouts};
pub(super) use self::generated_ids::RequestIdGenerator;
pub(crate) use self::hold::{HoldContext, end_hold_response};
pub(crate) use self::hold_subscribers::{HoldSubscribers, HoldUpdate, SubscriptionKey};
pub(super) use self::memory::MemoryLimit;
pub(crate) use self::mutex::LockOptions;
pub(super) use self::orphans::spawn_cleanup;
pub(crate) use self::release::PendingRelease;
pub(super) use self::renewal_batcher::RenewalBatcher;
pub(crate) use self::waits::{WaitEnd, WaitRegistry};
