//! The entry point. All other code is in this crate's library, where tests and fuzz targets can call it.

use std::process::ExitCode;

/// Use mimalloc because, in a node, one thread frees many small objects that another thread allocated. With the C
/// library's allocator, that takes a fifth of the node's CPU time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    leasehold::main()
}
