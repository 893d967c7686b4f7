//! `leasehold cluster backup`.

use std::path::{Path, PathBuf};

use leasehold_cli::args::ReachArgs;
use leasehold_cli::exit::{Exit, Failure};
use leasehold_cli::{output, reaching};
use leasehold_consensus::debug::{DumpError, backup_of};

#[derive(Debug, clap::Args)]
pub(crate) struct BackupArgs {
    /// Create the backup from a stopped node's data directory, for example after a loss of quorum
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    reach: ReachArgs,
}

/// Prints the text of the file.
pub(super) async fn run(args: BackupArgs) -> Result<Exit, Failure> {
    let text = match &args.data_dir {
        Some(folder) => of_folder(folder)?,
        None => {
            let options = args.reach.options();
            match leasehold_client::cluster_backup(&options).await {
                Ok(text) => text,
                Err(error) => return Err(reaching::unreached(&options, error).await),
            }
        }
    };
    output::bytes(text.as_bytes());
    Ok(Exit::Ok)
}

fn of_folder(folder: &Path) -> Result<String, Failure> {
    match backup_of(folder) {
        Ok(backup) => Ok(backup.to_text()),
        Err(error @ DumpError::Folder(_)) => Err(Failure::usage(error.to_string())),
        Err(error) => Err(Failure::internal(error.to_string())),
    }
}
