//! The client side of sessions: opening, renewing, watching, and closing on last use.

mod core;
mod default;
mod list;
mod options;
mod tracker;
mod watcher;

pub(crate) use self::core::{SessionCore, SessionSpec};
pub(crate) use self::default::DefaultSession;
pub(crate) use self::list::SessionList;
pub(crate) use self::options::SessionOptions;
pub(crate) use self::tracker::InFlightRequest;
