//! The product and its tests share every build of other people's crates.
//!
//! Cargo builds a crate again for each set of its features. If the tests ask for one more than the product does, all
//! that builds on that crate is compiled twice: minutes for whoever runs the demo and then the tests.

use std::collections::BTreeSet;
use std::process::Command;

use anyhow::{Context, Result, ensure};

/// Crates of others, each with its features, that a build of this selection has.
fn dependency_features(selection: &[&str]) -> Result<BTreeSet<String>> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let output = Command::new(cargo)
        .args(["tree", "--locked", "--prefix", "none", "--format", "{p} [{f}]"])
        .args(selection)
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
        .output()
        .context("cargo does not start")?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout)?;
    // A crate that was listed before has this mark.
    let lines = text.lines().map(|line| line.trim_end_matches(" (*)"));
    Ok(lines.filter(|line| !line.starts_with("leasehold") && !line.is_empty()).map(str::to_owned).collect())
}

#[test]
fn tests_and_product_use_same_dependency_features() -> Result<()> {
    let product = dependency_features(&["--package", "leasehold", "--edges", "normal,build"])?;
    let tests = dependency_features(&["--workspace", "--edges", "normal,build,dev"])?;
    ensure!(product.len() > 100, "cargo tree names {} crates only", product.len());
    let product_only: Vec<&String> = product.difference(&tests).collect();
    ensure!(
        product_only.is_empty(),
        "the tests have these with other features: name those in crates/leasehold/Cargo.toml too, or in [workspace.dependencies]: {product_only:?}"
    );
    Ok(())
}
