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
mod largest;
mod log;
mod proposer;

use std::hint::black_box;

/// One benchmark.
pub(crate) struct Benchmark {
    /// Part, then what is done there.
    pub(crate) name: &'static str,
    /// What an operation is.
    pub(crate) operation: &'static str,
    /// Does it, and tells how many operations were inside [`counted`].
    pub(crate) run: fn() -> u64,
}

/// All of them.
pub(crate) const ALL: &[Benchmark] = &[
    Benchmark { name: "encode/command", operation: "command", run: codec::encode_command },
    Benchmark { name: "encode/batch", operation: "command", run: codec::encode_batch },
    Benchmark { name: "decode/batch", operation: "command", run: codec::decode_batch },
    Benchmark { name: "apply/lock-unlock", operation: "cycle", run: apply::lock_unlock },
    Benchmark { name: "apply/hand-over", operation: "release, grant and wait", run: apply::hand_over },
    Benchmark { name: "apply/renew", operation: "lease", run: apply::renew },
    Benchmark { name: "apply/expire", operation: "lease", run: apply::expire },
    Benchmark { name: "apply/state-hash", operation: "command before it", run: apply::state_hash },
    Benchmark { name: "apply/take-changes", operation: "command before it", run: apply::take_changes },
    Benchmark { name: "propose/entry", operation: "command", run: proposer::entry },
    Benchmark { name: "forward/send", operation: "command", run: forwarding::send },
    Benchmark { name: "forward/receive", operation: "command", run: forwarding::receive },
    Benchmark { name: "forward/answer", operation: "command", run: forwarding::answer },
    Benchmark { name: "forward/settle", operation: "command", run: forwarding::settle },
    Benchmark { name: "frontend/acquire", operation: "request", run: frontend::acquire },
    Benchmark { name: "frontend/granted", operation: "answer", run: frontend::granted },
    Benchmark { name: "frontend/held", operation: "answer", run: frontend::held },
    Benchmark { name: "largest/acquire", operation: "entry", run: largest::acquire_many },
    Benchmark { name: "largest/release", operation: "entry", run: largest::release_many },
    Benchmark { name: "largest/renew", operation: "entry", run: largest::renew_many },
    Benchmark { name: "largest/close", operation: "entry", run: largest::close },
    Benchmark { name: "largest/wait", operation: "entry", run: largest::wait_for_many },
    Benchmark { name: "largest/cancel", operation: "entry", run: largest::cancel_many },
    Benchmark { name: "largest/wake-sharers", operation: "entry", run: largest::wake_sharers },
    Benchmark { name: "largest/refuse", operation: "entry", run: largest::refuse_many },
    Benchmark { name: "largest/search-cycles", operation: "entry", run: largest::search_cycles },
    Benchmark { name: "largest/look-at-holders", operation: "entry", run: largest::look_at_holders },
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
