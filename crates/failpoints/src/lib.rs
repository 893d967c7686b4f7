//! Places in a node where a test can make something go wrong: the process ends, a disk fails, or a step takes its time.
//!
//! [`failpoint!`] marks a place, and [`POINTS`] lists all of them. Without the feature `failpoints`, the macro only
//! checks the name while it compiles, and nothing of it is in the binary. With the feature, `registry` holds what
//! happens where.
//!
//! The crate `fail` is not enough here. It has no way to end the process, counts nothing, and takes any name. A pause
//! in it blocks a thread of the async runtime, together with every task that waits behind it.

#[cfg(feature = "failpoints")]
mod action;
mod points;
#[cfg(feature = "failpoints")]
pub mod registry;

pub use points::{Failpoint, Kind, POINTS, index_of};

/// Marks a place. How it is written depends on what can go wrong there:
///
/// - `failpoint!("log::append::before")?;` may return an [`std::io::Error`].
/// - `if failpoint!("log::sync::before", step)? { … }` may do that too, or leave the step out.
/// - `if failpoint!("log::flush::before", skip) { … }` may leave the step out.
/// - `failpoint!("grant::answer::before", pass);` does neither.
///
/// At all of them the process may end or wait. The names are checked against [`POINTS`] at compile time.
#[cfg(feature = "failpoints")]
#[macro_export]
macro_rules! failpoint {
    ($name:literal) => {{
        const AT: usize = $crate::index_of($name, $crate::Kind::Fallible);
        $crate::registry::hit_fallible(AT)
    }};
    ($name:literal, step) => {{
        const AT: usize = $crate::index_of($name, $crate::Kind::FallibleSkippable);
        $crate::registry::hit_fallible_skippable(AT)
    }};
    ($name:literal, skip) => {{
        const AT: usize = $crate::index_of($name, $crate::Kind::Skippable);
        $crate::registry::hit_skippable(AT)
    }};
    ($name:literal, pass) => {{
        const AT: usize = $crate::index_of($name, $crate::Kind::Plain);
        $crate::registry::hit_plain(AT);
    }};
}

/// Marks a place where nothing happens, because this build has no failpoints.
#[cfg(not(feature = "failpoints"))]
#[macro_export]
macro_rules! failpoint {
    ($name:literal) => {{
        const _: usize = $crate::index_of($name, $crate::Kind::Fallible);
        ::std::io::Result::Ok(())
    }};
    ($name:literal, step) => {{
        const _: usize = $crate::index_of($name, $crate::Kind::FallibleSkippable);
        ::std::io::Result::Ok(true)
    }};
    ($name:literal, skip) => {{
        const _: usize = $crate::index_of($name, $crate::Kind::Skippable);
        true
    }};
    ($name:literal, pass) => {{
        const _: usize = $crate::index_of($name, $crate::Kind::Plain);
    }};
}
