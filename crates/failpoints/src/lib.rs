//! Failpoints: places in a node where a test can inject a crash, a disk error or a delay.
//!
//! [`failpoint!`] declares a failpoint, and [`POINTS`] lists them all. Without the `failpoints` feature, the macro only
//! checks the name at compile time and adds no code to the binary. With the feature, `registry` holds the action
//! configured for each failpoint.
//!
//! The `fail` crate is not sufficient: it cannot kill the process, does not count hits, and accepts any name. Its pause
//! action also blocks a worker thread of the async runtime, along with every task queued on that thread.

#[cfg(feature = "failpoints")]
mod action;
mod points;
#[cfg(feature = "failpoints")]
pub mod registry;

pub use points::{Failpoint, Kind, POINTS, index_of};

/// Declares a failpoint. The form determines which faults it supports:
///
/// - `failpoint!("log::append::before")?;` may return an [`std::io::Error`].
/// - `if failpoint!("log::sync::before", step)? { … }` may return an error, or `false` to skip the step.
/// - `if failpoint!("log::flush::before", skip) { … }` may return `false` to skip the step.
/// - `failpoint!("grant::answer::before", pass);` does neither.
///
/// Every form can also abort, delay or pause. Names are checked against [`POINTS`] at compile time.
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

/// Declares a failpoint. Without the `failpoints` feature, this only checks the name at compile time.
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
