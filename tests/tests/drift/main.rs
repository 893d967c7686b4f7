//! Pages and comments say what is true of the code. A finding names the file, the line and what to do.

mod architecture;
mod citations;
mod cli;
mod errors;
mod form;
mod limits;
mod links;
mod metrics;
mod one_build;
mod page;
mod reference;
mod repository;
mod settings;
mod source;

use anyhow::{Result, ensure};

/// Fails with all findings, a line each.
fn report(findings: &[String]) -> Result<()> {
    ensure!(findings.is_empty(), "pages or comments are not as the code is:\n{}", findings.join("\n"));
    Ok(())
}
