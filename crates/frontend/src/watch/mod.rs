//! Watches: each node tells its clients what it applies, in order (RULES.md, M63).
//!
//! 1. Apply appends the events of an entry to a `ring`, which is bounded in events and bytes. Then it wakes one task,
//!    that of the [`EventHub`]. Apply never waits for watches, and does not know them.
//! 2. The task looks up in an `index` which watches an event concerns. It tells each of them the revision right before
//!    the event.
//! 3. Each [`Watcher`] then reads from the ring by itself, as fast as its client and its `throttle` allow.
//!
//! So a watch without events costs nothing, and cannot fall out of the ring. One whose client does not read falls out,
//! and ends with `WATCH_TOO_SLOW`.
//!
//! Without a leader there are no events. After `leaderless_max` (5 s) the node ends its watches, as it ends its waits:
//! the other nodes may go on without it.

mod entry_events;
mod filter;
mod history;
mod hub;
mod index;
mod loss_reasons;
mod ring;
mod throttle;
mod wall_times;
mod watcher;

pub(crate) use self::filter::{WatchFilter, WatchTarget};
pub(crate) use self::hub::EventHub;
pub(crate) use self::loss_reasons::LossReasons;
pub(crate) use self::throttle::{WatchThrottle, WatchThrottles};
pub(crate) use self::watcher::Watcher;
