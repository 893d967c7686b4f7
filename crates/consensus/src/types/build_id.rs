//! Identifies the build of this process, to distinguish builds that have the same version.

use std::sync::OnceLock;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The build id. It is set at run time, because a compile-time constant would force a rebuild of this crate after an
/// edit to any other crate.
static BUILD_ID: OnceLock<&'static str> = OnceLock::new();
static COMMIT: OnceLock<&'static str> = OnceLock::new();

/// Sets the build id and the Git commit. Only the first call has an effect.
pub fn set(id: &'static str, commit: &'static str) {
    BUILD_ID.get_or_init(|| id);
    COMMIT.get_or_init(|| commit);
}

/// Returns the Git commit, which unlike the build id does not reflect uncommitted changes.
#[must_use]
pub fn commit() -> &'static str {
    COMMIT.get().copied().unwrap_or("unknown")
}

/// Returns the build id, or an empty string if none was set.
#[must_use]
pub fn get() -> &'static str {
    BUILD_ID.get().copied().unwrap_or_default()
}

/// Returns the version with the build id as SemVer build metadata, such as `1.2.0+5f3a9c01`.
pub(crate) fn full_version() -> String {
    BUILD_ID.get().map_or_else(|| VERSION.to_owned(), |id| format!("{VERSION}+{id}"))
}
