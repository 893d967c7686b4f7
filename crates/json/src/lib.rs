//! Locks, sessions, events and the cluster as JSON. The command line prints it with `-o json`, and nodes answer with it
//! over HTTP.
//!
//! Each type is made from a message of [`leasehold_proto::v1`]. Tokens are text, because many parsers cannot hold a
//! 64-bit number.

mod admin;
mod cluster;
mod deadlock;
mod enum_names;
mod event;
mod history;
mod lock;
mod revision;
mod session;
mod value;

pub use admin::{CloseSessionJson, ForceReleaseJson};
pub use cluster::{SecretRotation, StatusJson};
pub use deadlock::DeadlockStepJson;
pub use enum_names::{event_name, mode_name, non_empty, reason_name, role_name, strip_enum_prefix};
pub use event::{EventJson, WatchControlJson};
pub use history::HistoryJson;
pub use lock::{GrantJson, HolderJson, LockJson, LossJson, ModeJson};
pub use revision::RevisionText;
pub use session::SessionJson;
pub use value::ValueJson;
