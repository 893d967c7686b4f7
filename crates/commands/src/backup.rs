//! `leasehold cluster backup`: backs up a running cluster or the data directory of a stopped node.

use std::path::PathBuf;

use leasehold_cli::args::ConnectionArgs;
use leasehold_cli::atomic_file::StagedFile;
use leasehold_cli::exit::{Exit, Failure};
use leasehold_cli::output;

use super::{ReadBackup, diagnose};

/// The mode of a new backup before the umask is applied, as with a shell redirection.
const FILE_MODE: u32 = 0o666;

#[derive(Debug, clap::Args)]
pub struct BackupArgs {
    /// Create the backup from a stopped node's data directory, for example after a loss of quorum
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Write the backup to this file instead of stdout. A failed backup leaves the previous file intact
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    #[command(flatten)]
    connection: ConnectionArgs,
}

pub(super) async fn run(args: BackupArgs, read_backup: ReadBackup) -> Result<Exit, Failure> {
    let text = match &args.data_dir {
        Some(data_dir) => read_backup(data_dir)?,
        None => {
            let options = args.connection.client_options();
            diagnose(&options, leasehold_client::cluster_backup(&options).await).await?
        }
    };
    if let Some(path) = &args.file {
        let written = StagedFile::new(path, &text, FILE_MODE).and_then(StagedFile::commit);
        written.map_err(|error| Failure::usage(format!("--file: cannot write {}: {error}", path.display())))?;
    } else {
        output::print_bytes(text.as_bytes());
    }
    Ok(Exit::Ok)
}
