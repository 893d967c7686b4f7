//! `leasehold debug log` and `cluster backup --data-dir`, which read the data directory of a stopped node.

use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

use leasehold_command_io::exit::{Exit, Failure};
use leasehold_consensus::debug::{DumpError, backup_from_data_dir, dump_log};
use leasehold_platform::settings::{self, display_path};

#[derive(Debug, clap::Args)]
pub(crate) struct DebugLogArgs {
    /// Data directory of the node, which must be stopped
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
}

/// Prints the log of a stopped node.
pub(super) fn print_log(args: &DebugLogArgs) -> Result<Exit, Failure> {
    if !args.data_dir.is_dir() {
        let reason = settings::check_path(&args.data_dir).err().map_or(String::new(), |error| format!(": {error}"));
        return Err(Failure::usage(format!("{} is not a directory{reason}", display_path(&args.data_dir))));
    }
    let mut out = BufWriter::new(io::stdout().lock());
    match dump_log(&args.data_dir, &mut out).and_then(|()| Ok(out.flush()?)) {
        // The reader closed the pipe, as `head` does.
        Err(DumpError::Io(error)) if error.kind() == io::ErrorKind::BrokenPipe => Ok(Exit::Ok),
        Err(error @ DumpError::BadDataDir(_)) => Err(Failure::usage(error.to_string())),
        dumped => dumped.map(|()| Exit::Ok).map_err(|error| Failure::internal(error.to_string())),
    }
}

pub(super) fn backup_text_from_data_dir(data_dir: &Path) -> Result<String, Failure> {
    match backup_from_data_dir(data_dir) {
        Ok(backup) => Ok(backup.to_text()),
        Err(error @ DumpError::BadDataDir(_)) => Err(Failure::usage(error.to_string())),
        Err(error) => Err(Failure::internal(error.to_string())),
    }
}
