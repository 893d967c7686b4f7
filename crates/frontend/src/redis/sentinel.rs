//! Redis Sentinel, as far as clients use it to find a server that lives.
//!
//! Every node can carry out every command. So each is a master to its clients, and each names one of the living nodes to
//! a client that asks for the master. All nodes name the same one to the same client ([`place`]), because clients ask
//! several and compare. When that node fails, subscribers of `+switch-master` are told of the next one ([`master_watcher`]).
//!
//! Clients may ask without a password or token, and then learn addresses and nothing else.

mod assignment;
mod master_watcher;
mod monitor;
mod replies;

pub(super) use self::assignment::SentinelClient;
pub(super) use self::master_watcher::MasterWatcher;
pub(super) use self::monitor::SentinelMonitor;

/// The name of the master, as in Redis' own examples. Most clients insist on one.
const MASTER_NAME: &str = "mymaster";
/// Subscribers of this channel are told when their master is another one.
pub(super) const SWITCH_MASTER_CHANNEL: &[u8] = b"+switch-master";
