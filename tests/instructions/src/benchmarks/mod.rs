//! The benchmarks. Each builds its input from constants, without clocks or randomness. Each runs in its own process, so
//! that no benchmark affects the allocator state of another.
//!
//! | Group | Measures |
//! | --- | --- |
//! | `encode`, `decode` | encoding commands into an entry and decoding them, 256 per batch |
//! | `apply` | applying an entry, including some encoding of changed rows |
//! | `propose` | building an entry from the proposer's queue |
//! | `forward` | forwarding commands from a follower to the leader, and returning their outcomes |
//! | `frontend` | converting an `AcquireRequest` to a command, and its outcome to an `AcquireResponse` |
//! | `largest` | the entries that take longest to apply, filled to the leader's limits |
//!
//! openraft, the log store, tonic, HTTP/2, waiting calls, watches and sled are not counted, because they either block
//! or are third-party code.

mod apply;
mod codec;
mod forwarding;
mod frontend;
mod largest_entries;
mod log;
mod proposer;

use std::hint::black_box;

pub(crate) struct Benchmark {
    /// The name, in the form `group/case`.
    pub(crate) name: &'static str,
    /// The unit of work that counts as one operation.
    pub(crate) unit: &'static str,
    /// Runs the benchmark and returns the number of operations performed inside [`measure`].
    pub(crate) run: fn() -> u64,
}

pub(crate) const BENCHMARKS: &[Benchmark] = &[
    Benchmark { name: "encode/command", unit: "command", run: codec::encode_command },
    Benchmark { name: "encode/batch", unit: "command", run: codec::encode_batch },
    Benchmark { name: "decode/batch", unit: "command", run: codec::decode_batch },
    Benchmark { name: "apply/lock-unlock", unit: "cycle", run: apply::lock_unlock },
    Benchmark { name: "apply/hand-over", unit: "release, grant and wait", run: apply::lock_handoff },
    Benchmark { name: "apply/renew", unit: "lease", run: apply::renew_leases },
    Benchmark { name: "apply/expire", unit: "lease", run: apply::expire_leases },
    Benchmark { name: "apply/state-hash", unit: "command before it", run: apply::state_hash },
    Benchmark { name: "apply/take-changes", unit: "command before it", run: apply::take_changes },
    Benchmark { name: "propose/entry", unit: "command", run: proposer::build_entry },
    Benchmark { name: "forward/send", unit: "command", run: forwarding::send_request },
    Benchmark { name: "forward/receive", unit: "command", run: forwarding::receive_request },
    Benchmark { name: "forward/answer", unit: "command", run: forwarding::send_response },
    Benchmark { name: "forward/settle", unit: "command", run: forwarding::receive_response },
    Benchmark { name: "frontend/acquire", unit: "request", run: frontend::acquire },
    Benchmark { name: "frontend/granted", unit: "answer", run: frontend::encode_grants },
    Benchmark { name: "frontend/held", unit: "answer", run: frontend::encode_denials },
    Benchmark { name: "largest/acquire", unit: "entry", run: largest_entries::acquire_many },
    Benchmark { name: "largest/release", unit: "entry", run: largest_entries::release_many },
    Benchmark { name: "largest/renew", unit: "entry", run: largest_entries::renew_many },
    Benchmark { name: "largest/close", unit: "entry", run: largest_entries::close_session },
    Benchmark { name: "largest/wait", unit: "entry", run: largest_entries::enqueue_many },
    Benchmark { name: "largest/cancel", unit: "entry", run: largest_entries::cancel_many },
    Benchmark { name: "largest/wake-sharers", unit: "entry", run: largest_entries::grant_shared_waiters },
    Benchmark { name: "largest/refuse", unit: "entry", run: largest_entries::deny_try_locks },
    Benchmark { name: "largest/search-cycles", unit: "entry", run: largest_entries::detect_deadlocks },
    Benchmark { name: "largest/look-at-holders", unit: "entry", run: largest_entries::scan_shared_holders },
    Benchmark { name: "largest/priorities", unit: "entry", run: largest_entries::enqueue_with_priorities },
    Benchmark { name: "largest/change-limit", unit: "entry", run: largest_entries::change_limit },
];

/// Runs `work` and counts its instructions.
fn measure<T>(work: impl FnOnce() -> T) -> T {
    let (mut work, mut result) = (Some(work), None);
    counted_region(&mut || result = work.take().map(|work| work()));
    result.expect("the closure ran once")
}

/// callgrind matches this function by name and counts from its call to its return. It is not generic, so the binary has
/// only one copy.
#[inline(never)]
fn counted_region(work: &mut dyn FnMut()) -> bool {
    work();
    // Prevents tail-call optimization, which would turn the call into a jump.
    black_box(true)
}
