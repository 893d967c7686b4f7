//! Locks, sessions, events and the cluster as JSON. The command line prints it with `-o json`, and nodes answer with it
//! over HTTP.
//!
//! Each type is made from a message of [`leasehold_proto::v1`]. Tokens are text, because many parsers cannot hold a
//! 64-bit number.

mod cluster;
mod deadlock;
mod ended;
mod event;
mod history;
mod lock;
mod names;
mod revision;
mod session;
mod value;

pub use cluster::{SecretRound, StatusJson};
pub use deadlock::StepJson;
pub use ended::{ClosedJson, ForceReleaseJson};
pub use event::{EventJson, WatchJson};
pub use history::HistoryJson;
pub use lock::{GrantJson, HolderJson, LockJson, LossJson, ModeJson};
pub use names::{event_name, mode_name, reason_name, role_name, short_name, some_text};
pub use revision::RevisionText;
pub use session::SessionJson;
pub use value::ValueJson;
