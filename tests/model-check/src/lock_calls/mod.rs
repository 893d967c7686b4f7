//! A second model, for a caller that repeats one `Lock` under one request ID through two nodes (RULES.md, M137 to
//! M140). Another client competes for the lock.
//!
//! The calls do at least what those in `frontend/src/calls/locks/mutex/lock.rs` do. A call repeats its command at any
//! time, takes a grant only from the outcome of one of its own commands, and may break off at any point. Its node then
//! abandons the hold. The leader may abandon the hold at any time, and the caller may unlock at any time. As in the
//! main model, a message may be applied at any later time, any number of times, or never.
//!
//! Every call reaches its node before the `Unlock` is applied. A call that arrives after the record of the `Unlock` has
//! been removed is a new use of the ID.

mod machines;
mod message;
mod model;

pub(super) use model::LockCallModel;

/// What the caller and its competitor may do. All times are in steps.
#[derive(Debug, Clone, Copy)]
pub struct RepeatedLockPlan {
    pub ttl_steps: u8,
    /// How long one command keeps the queue position.
    pub wait_steps: u8,
    /// How many times the competitor acquires and releases the lock.
    pub competitor_uses: u8,
    /// How many times a request may enter the queue, including those of the competitor.
    pub enqueues_max: u8,
    /// Whether a call may send a try-lock, as it does at the end of its wait.
    pub may_try: bool,
    /// Whether a call may renew its grant before returning it, as it does after a slow commit.
    pub may_refresh: bool,
}
