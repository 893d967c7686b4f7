//! Checks that documentation and comments match the code. Each problem names the file, the line and the fix.

mod architecture;
mod citations;
mod cli;
mod errors;
mod feature_unification;
mod layers;
mod limits;
mod links;
mod metrics;
mod name_resolution;
mod page;
mod reference;
mod repository;
mod settings;
mod source;

use anyhow::{Result, ensure};

/// Returns an error that lists all problems, one per line, if there are any.
fn ensure_no_problems(problems: &[String]) -> Result<()> {
    ensure!(problems.is_empty(), "pages or comments do not match the code:\n{}", problems.join("\n"));
    Ok(())
}
