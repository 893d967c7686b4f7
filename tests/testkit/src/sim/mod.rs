//! Deterministic simulation of whole nodes: the real frontend, consensus and state machine, and real clients, on one
//! thread with simulated network, disks and clocks. One seed is one run, the same every time.
//!
//! What is real: everything from the client's guard to the state machine, tonic and HTTP/2, openraft, the group commit
//! and the mark of the log store, checkpoints and snapshots. What is simulated: TCP (turmoil), the files of the
//! write-ahead log and of the checkpoint ([`disk`](self)), clocks, randomness. Identity and snapshot files are real
//! files in a temporary folder.

mod callers;
mod clock;
mod disk;
mod faults;
mod holder;
mod host;
mod links;
mod members;
mod names;
mod net;
mod operator;
mod outcast;
mod put_back;
mod run;
mod sites;
mod stage;
mod verdict;
mod websocket;
mod world;

pub use callers::CallerChange;
pub(crate) use clock::elapsed;
pub use faults::SimFault;
pub use members::MemberChange;
pub use run::{Hit, Role, SimOptions, SimOutcome, run};
pub use websocket::WebSocketEvent;
