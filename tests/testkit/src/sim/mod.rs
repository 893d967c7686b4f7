//! Deterministic simulation of whole nodes: the real frontend, consensus and state machine, and real clients, on one
//! thread with simulated network, disks and clocks. One seed is one run, the same every time.
//!
//! What is real: everything from the client's guard to the state machine, tonic and HTTP/2, openraft, the group commit
//! and the mark of the log store, checkpoints and snapshots. What is simulated: TCP (turmoil), the files of the
//! write-ahead log and of the checkpoint ([`disk`](self)), clocks, randomness. Identity and snapshot files are real
//! files in a temporary folder.

mod access;
mod clock;
mod disk;
mod dns;
mod faults;
mod hold_client;
mod host;
mod links;
mod membership;
mod monitor;
mod net;
mod operator;
mod revocation_probe;
mod rollback;
mod run;
mod topology;
mod verdict;
mod websocket;
mod world;

pub use access::AccessChangeKind;
pub(crate) use clock::elapsed;
pub use faults::SimFault;
pub use membership::MembershipChange;
pub use run::{InjectedFault, SimOptions, SimOutcome, TargetRole, run};
pub use websocket::WebSocketEvent;
