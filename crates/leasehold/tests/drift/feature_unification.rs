//! Checks that the product and its tests share the builds of all third-party crates.
//!
//! Cargo builds a crate once per feature set. If the tests enable a feature that the product does not, everything that
//! depends on that crate is compiled twice. That costs minutes for anyone who runs the demo and then the tests.

use std::collections::BTreeSet;
use std::process::Command;

use anyhow::{Context, Result, ensure};

/// Returns the third-party crates in a build of `selection`, each with its enabled features.
fn dependency_features(selection: &[&str]) -> Result<BTreeSet<String>> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let output = Command::new(cargo)
        .args(["tree", "--locked", "--prefix", "none", "--format", "{p} [{f}]"])
        .args(selection)
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
        .output()
        .context("cannot run cargo")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout)?;
    // `cargo tree` marks crates that it has already listed with `(*)`.
    let lines = text.lines().map(|line| line.trim_end_matches(" (*)"));
    Ok(lines.filter(|line| !line.starts_with("leasehold") && !line.is_empty()).map(str::to_owned).collect())
}

#[test]
fn tests_and_product_use_same_dependency_features() -> Result<()> {
    let product = dependency_features(&["--package", "leasehold", "--edges", "normal,build"])?;
    let tests = dependency_features(&["--workspace", "--edges", "normal,build,dev"])?;
    ensure!(product.len() > 100, "cargo tree lists only {} crates", product.len());
    let product_only: Vec<&String> = product.difference(&tests).collect();
    ensure!(
        product_only.is_empty(),
        "the tests build these with different features: add the features to crates/leasehold/Cargo.toml or [workspace.dependencies]: {product_only:?}"
    );
    Ok(())
}
