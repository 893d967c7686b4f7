//! Deterministic simulation of complete nodes. The real frontend, consensus layer, state machine and clients run on one
//! thread with a simulated network, disks and clocks. A seed always produces the same run.
//!
//! Everything from the client's guard to the state machine is real, including tonic and HTTP/2, openraft, the log
//! store's group commit and commit marker, checkpoints and snapshots. TCP (turmoil), the files of the write-ahead log
//! and the checkpoint ([`disk`](self)), clocks and randomness are simulated. Identity and snapshot files are real files
//! in a temporary directory.

mod access;
mod bandwidth;
mod by_owner;
mod checks;
mod clock;
mod deferral;
mod disk;
mod dns;
mod environment;
mod faults;
mod forwarded_grants;
mod hold_client;
mod host;
mod init;
mod lagging_follower;
mod links;
mod membership;
mod monitor;
mod mutex;
mod net;
mod operator;
mod options;
mod persistent;
mod pool_client;
mod random;
mod reverted_disk;
mod revocation_probe;
mod rollback;
mod run;
mod stream;
mod timeline;
mod topology;
mod watches;
mod websocket;

pub use access::AccessChangeKind;
pub use faults::SimFault;
pub use membership::MembershipChange;
pub use options::SimOptions;
pub use persistent::{Backlog, PersistentFault, Question, ServiceGap};
pub use run::{InjectedFault, SimOutcome, TargetRole, run};
pub use websocket::WebSocketEvent;
