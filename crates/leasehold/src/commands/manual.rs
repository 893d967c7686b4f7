//! Generates shell completions and man pages from the CLI definition.

use std::fs;
use std::path::{Path, PathBuf};

use clap::CommandFactory;
use clap_complete::Shell;
use clap_mangen::Man;
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::output;
use leasehold_command_io::user_file::{Access, StagedFile};

use crate::cli::Cli;

#[derive(Debug, clap::Args)]
pub(crate) struct CompletionsArgs {
    /// Shell to generate completions for
    #[arg(value_enum)]
    shell: Shell,
}

#[derive(Debug, clap::Args)]
pub(crate) struct ManArgs {
    /// Write one page per command to this directory, instead of all pages to stdout
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

pub(super) fn print_completions(args: &CompletionsArgs) -> Result<Exit, Failure> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut public_cli(), "leasehold", &mut script);
    output::print_bytes(&script);
    Ok(Exit::Ok)
}

/// Returns the CLI definition without hidden subcommands, which completions would otherwise offer.
fn public_cli() -> clap::Command {
    let full = Cli::command();
    let shown = full.get_subcommands().filter(|subcommand| !subcommand.is_hide_set()).cloned();
    let mut public = clap::Command::new("leasehold").version(env!("CARGO_PKG_VERSION")).subcommands(shown);
    if let Some(about) = full.get_about() {
        public = public.about(about.clone());
    }
    public
}

pub(super) fn generate_man_pages(args: &ManArgs) -> Result<Exit, Failure> {
    let mut pages = Vec::new();
    let mut command = Cli::command();
    command.build();
    collect_pages(&command, &mut pages)
        .map_err(|error| Failure::internal(format!("cannot generate the man pages: {error}")))?;
    match &args.dir {
        None => {
            // Stop early if stdout is closed.
            let _all_written = pages.iter().all(|page| output::print_bytes(&page.text));
        }
        Some(dir) => {
            for page in &pages {
                write_page(dir, page).map_err(|error| Failure::usage(format!("--dir: {}: {error}", dir.display())))?;
            }
            output::print_notice(&format!("leasehold: wrote {} pages to {}", pages.len(), dir.display()));
        }
    }
    Ok(Exit::Ok)
}

struct ManPage {
    /// The file name, such as `leasehold-session-open.1`.
    name: String,
    text: Vec<u8>,
}

/// Renders the page for `command` and, recursively, for its subcommands.
fn collect_pages(command: &clap::Command, pages: &mut Vec<ManPage>) -> std::io::Result<()> {
    let title = command.get_display_name().unwrap_or(command.get_name()).to_owned();
    let mut text = Vec::new();
    Man::new(command.clone()).title(title.to_uppercase()).render(&mut text)?;
    pages.push(ManPage { name: format!("{title}.1"), text });
    let shown = |subcommand: &&clap::Command| !subcommand.is_hide_set() && subcommand.get_name() != "help";
    command.get_subcommands().filter(shown).try_for_each(|subcommand| collect_pages(subcommand, pages))
}

fn write_page(dir: &Path, page: &ManPage) -> std::io::Result<()> {
    fs::create_dir_all(dir)?;
    StagedFile::new(&dir.join(&page.name), &page.text, Access::Umask)?.commit()
}
