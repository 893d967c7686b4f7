//! The signal and socket facilities that differ between Linux and other systems.

pub use system::{CAN_SHARE_PORTS, NONSTANDARD_SIGNALS, disable_core_dump, ignored_signal_mask};

#[cfg(all(target_os = "linux", not(feature = "posix-fallbacks")))]
mod system {
    use rustix::process::{DumpableBehavior, Signal, getpid, set_dumpable_behavior};

    /// Whether a process can listen on a port to which another has bound a socket, if both set `SO_REUSEADDR`.
    pub const CAN_SHARE_PORTS: bool = true;
    /// The signals that programs may handle, but that other systems lack.
    pub const NONSTANDARD_SIGNALS: &[Signal] = &[Signal::POWER];

    pub fn disable_core_dump() {
        let _best_effort = set_dumpable_behavior(DumpableBehavior::NotDumpable);
    }

    /// Returns the bit mask of the signals that this process ignores, or 0 if it cannot be read.
    pub fn ignored_signal_mask() -> u64 {
        crate::ignored_signals(getpid()).unwrap_or_default().0
    }
}

#[cfg(any(not(target_os = "linux"), feature = "posix-fallbacks"))]
mod system {
    use rustix::process::{Resource, Rlimit, Signal, setrlimit};

    pub const CAN_SHARE_PORTS: bool = false;
    pub const NONSTANDARD_SIGNALS: &[Signal] = &[];

    pub fn disable_core_dump() {
        let _best_effort = setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) });
    }

    /// Returns the mask that the binary's `startup.c` has recorded, because `sigaction` needs `unsafe` code in Rust.
    pub fn ignored_signal_mask() -> u64 {
        std::env::var("LEASEHOLD_IGNORED_SIGNALS").ok().and_then(|mask| mask.parse().ok()).unwrap_or(0)
    }
}
