//! Pages and comments say what is true of the code. A finding names the file, the line and what to do.

mod architecture;
mod citations;
mod cli;
mod errors;
mod feature_unification;
mod layers;
mod limits;
mod links;
mod metrics;
mod page;
mod reference;
mod repository;
mod settings;
mod source;
mod style;

use anyhow::{Result, ensure};

/// Fails with all findings, a line each.
fn ensure_no_problems(problems: &[String]) -> Result<()> {
    ensure!(problems.is_empty(), "pages or comments are not as the code is:\n{}", problems.join("\n"));
    Ok(())
}
