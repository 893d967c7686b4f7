//! What is counted. Each benchmark makes its input from constants, without a clock or randomness. It runs in a process
//! of its own, so that none of them changes what another finds in the allocator.
//!
//! | part | what |
//! | --- | --- |
//! | `encode`, `decode` | commands to the bytes of an entry and back, 256 in a batch |
//! | `apply` | what every node does with an entry; some encoding of changed rows falls into it |
//! | `propose` | from the proposer's queue into an entry |
//! | `forward` | the way of commands from a follower to the leader, and of their outcomes back |
//! | `frontend` | from an `AcquireRequest` to the command, and from its outcome to an `AcquireResponse` |
//! | `largest` | the entries that take longest to apply, as full as the leader makes them |
//!
//! openraft, the log store, tonic, HTTP/2, waiting calls, watches and sled are not counted: they wait, or are not ours.

mod apply;
mod codec;
mod forwarding;
mod frontend;
mod largest_entries;
mod log;
mod proposer;

use std::hint::black_box;

/// One benchmark.
pub(crate) struct Benchmark {
    /// Part, then what is done there.
    pub(crate) name: &'static str,
    /// What an operation is.
    pub(crate) unit: &'static str,
    /// Does it, and tells how many operations were inside [`counted`].
    pub(crate) run: fn() -> u64,
}

/// All of them.
pub(crate) const BENCHMARKS: &[Benchmark] = &[
    Benchmark { name: "encode/command", unit: "command", run: codec::encode_command },
    Benchmark { name: "encode/batch", unit: "command", run: codec::encode_batch },
    Benchmark { name: "decode/batch", unit: "command", run: codec::decode_batch },
    Benchmark { name: "apply/lock-unlock", unit: "cycle", run: apply::lock_unlock },
    Benchmark { name: "apply/hand-over", unit: "release, grant and wait", run: apply::handover },
    Benchmark { name: "apply/renew", unit: "lease", run: apply::renew },
    Benchmark { name: "apply/expire", unit: "lease", run: apply::expire },
    Benchmark { name: "apply/state-hash", unit: "command before it", run: apply::state_hash },
    Benchmark { name: "apply/take-changes", unit: "command before it", run: apply::take_changes },
    Benchmark { name: "propose/entry", unit: "command", run: proposer::build_entry },
    Benchmark { name: "forward/send", unit: "command", run: forwarding::send },
    Benchmark { name: "forward/receive", unit: "command", run: forwarding::receive },
    Benchmark { name: "forward/answer", unit: "command", run: forwarding::respond },
    Benchmark { name: "forward/settle", unit: "command", run: forwarding::complete },
    Benchmark { name: "frontend/acquire", unit: "request", run: frontend::acquire },
    Benchmark { name: "frontend/granted", unit: "answer", run: frontend::granted_response },
    Benchmark { name: "frontend/held", unit: "answer", run: frontend::held_response },
    Benchmark { name: "largest/acquire", unit: "entry", run: largest_entries::acquire_many },
    Benchmark { name: "largest/release", unit: "entry", run: largest_entries::release_many },
    Benchmark { name: "largest/renew", unit: "entry", run: largest_entries::renew_many },
    Benchmark { name: "largest/close", unit: "entry", run: largest_entries::close_session },
    Benchmark { name: "largest/wait", unit: "entry", run: largest_entries::enqueue_many },
    Benchmark { name: "largest/cancel", unit: "entry", run: largest_entries::cancel_many },
    Benchmark { name: "largest/wake-sharers", unit: "entry", run: largest_entries::grant_shared_waiters },
    Benchmark { name: "largest/refuse", unit: "entry", run: largest_entries::deny_many },
    Benchmark { name: "largest/search-cycles", unit: "entry", run: largest_entries::detect_deadlocks },
    Benchmark { name: "largest/look-at-holders", unit: "entry", run: largest_entries::scan_shared_holders },
];

/// Does the work; what happens in here is counted.
fn counted<T>(work: impl FnOnce() -> T) -> T {
    let (mut work, mut result) = (Some(work), None);
    counted_region(&mut || result = work.take().map(|work| work()));
    result.expect("the work was done once")
}

/// callgrind knows this function by its name, and counts from its call to its return. It is not generic, so there is
/// one of it.
#[inline(never)]
fn counted_region(work: &mut dyn FnMut()) -> bool {
    work();
    // Something to do after the call, or the call would be a jump.
    black_box(true)
}
