//! The subset of Redis Sentinel that clients use to find an available server.
//!
//! Every node can execute every command, so each one acts as a master to its clients. When a client requests the
//! master, a node returns one of the available nodes. All nodes return the same one for a given client
//! ([`assignment`]), because clients query several and compare the results. When that node fails, subscribers
//! are notified of its replacement ([`master_watcher`]). They stay there when the node returns, because some libraries
//! fail their running commands whenever the master changes.
//!
//! Sentinel commands require no password or token, and reveal only addresses.

mod assignment;
mod assignment_table;
mod master_watcher;
mod monitor;
mod replies;

pub(super) use self::assignment::SentinelClient;
pub(crate) use self::assignment_table::Assignments;
pub(super) use self::master_watcher::{MASTER_CHANNELS, MasterEvent, MasterWatcher};
pub(super) use self::monitor::{PROPAGATION_DELAY, SentinelMonitor};
