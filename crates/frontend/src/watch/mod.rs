//! Watches: each node streams the events that it applies to its clients, in order (RULES.md, M63).
//!
//! 1. Apply appends the events of an entry to the `ring`, which is bounded in events and bytes, and wakes the
//!    [`EventBus`] task. Apply never waits for watches or accesses them.
//! 2. The task looks up the matching watches in the `index`, and signals each of them with the revision just before the
//!    event.
//! 3. Each [`Watcher`] then reads from the ring independently, as fast as its client and its `throttle` allow.
//!
//! A watch without events therefore costs nothing, and cannot fall behind the ring. A watch whose client does not read
//! falls behind, and ends with `WATCH_TOO_SLOW`.
//!
//! Without a leader there are no events. If that outlasts an election (1 s by default), the node ends its watches and
//! waits, because the other nodes may be making progress without it.

mod bus;
mod entry_events;
mod filter;
mod history;
mod history_index;
mod index;
mod loss_reasons;
mod ring;
mod throttle;
mod wall_clock;
mod watcher;

pub(crate) use self::bus::EventBus;
pub(crate) use self::filter::{WatchFilter, WatchTarget};
pub(crate) use self::loss_reasons::LossReasons;
pub(crate) use self::throttle::{WatchThrottle, WatchThrottles};
pub(crate) use self::watcher::Watcher;
