//! Cargo cannot override a single lint of the workspace, so this crate has a copy of them all.

const WORKSPACE_MANIFEST: &str = include_str!("../../../Cargo.toml");
const CRATE_MANIFEST: &str = include_str!("../Cargo.toml");

/// Returns the settings of all tables whose header starts with `prefix`.
fn settings<'a>(manifest: &'a str, prefix: &str) -> Vec<&'a str> {
    let tables = manifest.split("\n[").filter(|table| table.starts_with(prefix));
    let lines = tables.flat_map(|table| table.lines().skip(1));
    lines.filter(|line| !line.is_empty() && !line.starts_with('#')).collect()
}

#[test]
fn lints_match_the_workspace_except_for_unsafe_code() {
    let expected = WORKSPACE_MANIFEST.replace(r#"unsafe_code = "forbid""#, r#"unsafe_code = "deny""#);
    let actual = settings(CRATE_MANIFEST, "lints.");
    assert!(actual.contains(&r#"unsafe_code = "deny""#), "{actual:?}");
    assert_eq!(actual, settings(&expected, "workspace.lints."), "copy the workspace's lints to crates/os/Cargo.toml");
}
