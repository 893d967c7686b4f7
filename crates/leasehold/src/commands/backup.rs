//! `leasehold cluster backup`: backs up a running cluster or the data directory of a stopped node.

use std::path::{Path, PathBuf};

use leasehold_cli::args::ConnectionArgs;
use leasehold_cli::exit::{Exit, Failure};
use leasehold_cli::output;
use leasehold_consensus::debug::{DumpError, backup_from_data_dir};

use super::diagnose;

#[derive(Debug, clap::Args)]
pub(crate) struct BackupArgs {
    /// Create the backup from a stopped node's data directory, for example after a loss of quorum
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    connection: ConnectionArgs,
}

/// Writes the backup to stdout.
pub(super) async fn run(args: BackupArgs) -> Result<Exit, Failure> {
    let text = match &args.data_dir {
        Some(data_dir) => backup_text_from_data_dir(data_dir)?,
        None => {
            let options = args.connection.client_options();
            diagnose(&options, leasehold_client::cluster_backup(&options).await).await?
        }
    };
    output::print_bytes(text.as_bytes());
    Ok(Exit::Ok)
}

fn backup_text_from_data_dir(data_dir: &Path) -> Result<String, Failure> {
    match backup_from_data_dir(data_dir) {
        Ok(backup) => Ok(backup.to_text()),
        Err(error @ DumpError::BadDataDir(_)) => Err(Failure::usage(error.to_string())),
        Err(error) => Err(Failure::internal(error.to_string())),
    }
}
