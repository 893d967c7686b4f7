//! JSON representations of locks, sessions, events and the cluster, used by the CLI's `-o json` and by the HTTP API.
//!
//! Each type is converted from a message of [`leasehold_proto::v1`]. Fencing tokens are strings, because many JSON
//! parsers cannot represent 64-bit integers.

mod activity;
mod admin;
mod cluster;
mod deadlock;
mod enum_names;
mod event;
mod history;
mod lock;
mod redis_rejections;
mod revision;
mod session;
mod tracked;
mod value;

pub use activity::{TopJson, TrendsJson};
pub use admin::{CancelJson, CloseSessionJson, ForceReleaseJson};
pub use cluster::{SecretRotation, StatusJson};
pub use deadlock::DeadlockStepJson;
pub use enum_names::{event_name, mode_name, non_empty, reason_name, role_name, strip_enum_prefix};
pub use event::{EventJson, WatchControlJson};
pub use history::HistoryJson;
pub use lock::{GrantJson, HolderJson, LockJson, LossJson, ModeJson, SlotsJson, slots_of};
pub use revision::RevisionText;
pub use session::SessionJson;
pub use tracked::{TrackedJson, TrackedPatternJson};
pub use value::ValueJson;
