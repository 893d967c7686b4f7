//! `leasehold cluster backup`: backs up a running cluster or the data directory of a stopped node.

use std::path::{Path, PathBuf};

use leasehold_command_connection::args::ConnectionArgs;
use leasehold_command_io::exit::{Exit, Failure};
use leasehold_command_io::user_file::{self, Access};
use leasehold_command_io::{output, private_file};
use leasehold_platform::settings::{display_path, read_text};

use super::{BackupReader, diagnose};

#[derive(Debug, clap::Args)]
pub struct BackupArgs {
    /// Create the backup from a stopped node's data directory, for example after a loss of quorum
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Create or replace this file instead of printing the backup. A failed backup leaves the previous file intact,
    /// and a backup of another cluster is never replaced
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    #[command(flatten)]
    connection: ConnectionArgs,
}

pub(super) async fn run(args: BackupArgs, backups: BackupReader) -> Result<Exit, Failure> {
    let text = match &args.data_dir {
        Some(data_dir) => (backups.from_data_dir)(data_dir)?,
        None => {
            let options = args.connection.client_options();
            let mut backup = diagnose(&options, leasehold_client::cluster_backup(&options).await).await;
            if let Err(Failure { exit: Exit::Unavailable, message, .. }) = &mut backup {
                message.push_str(
                    "\nif the quorum is lost for good, stop a node, and back up its directory with --data-dir",
                );
            }
            backup?
        }
    };
    if let Some(path) = &args.file {
        user_file::check_not_input("--file", path, args.connection.credential_files())?;
        check_replaceable(path, &text, &backups)?;
        private_file::restrict_destination(path)?;
        user_file::write("--file", path, text.as_bytes(), Access::Private)?;
    } else {
        private_file::restrict_stdout()?;
        output::print_bytes(text.as_bytes());
    }
    Ok(Exit::Ok)
}

/// After all nodes have lost their data and were initialized by mistake, the next scheduled backup would otherwise
/// overwrite the only copy of the principals and limits.
fn check_replaceable(path: &Path, text: &str, backups: &BackupReader) -> Result<(), Failure> {
    // Reading a pipe or a terminal would block.
    let old = path.is_file().then(|| read_text(path).ok()).flatten();
    let Some(cluster) = old.and_then(|old| (backups.find_lost_cluster)(&old, text)) else { return Ok(()) };
    let message = format!(
        "--file: {} is the backup of another cluster, {cluster}, and was not replaced: move it away, or use another file",
        display_path(path)
    );
    Err(Failure::new(Exit::Rejected, message))
}
