//! Collects recent logs from the journal and from files.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::Command;

use leasehold_command_io::exit::Failure;
use leasehold_command_io::output::print_notice;
use leasehold_platform::settings::{decode_text, display_path};

use super::BundleFile;
use super::log_filter::{LogSource, filter};

/// Only this many bytes at the end of each log file are read.
const LOG_BYTES_MAX: u64 = 4 << 20;
const JOURNALCTL_ARGS: [&str; 7] = ["--unit", "leasehold", "--lines", "10000", "--output", "cat", "--no-pager"];

pub(super) fn collect(files: &[PathBuf], with_names: bool) -> Result<Vec<BundleFile>, Failure> {
    let part = |name: String, log: &str, source| {
        let (mut kept, omitted) = filter(log, source, with_names);
        if omitted > 0 {
            let notice = format!("omitted {omitted} lines that could contain names, values or secrets");
            print_notice(&format!("leasehold: {name}: {notice}"));
            kept.extend(["(", &notice, ")\n"]);
        }
        BundleFile::new(name, kept)
    };
    let journal = Command::new("journalctl").args(JOURNALCTL_ARGS).output();
    let journal = journal.ok().filter(|output| output.status.success() && !output.stdout.is_empty());
    let journal = journal.map(|output| {
        part("logs/journal.log".to_owned(), &String::from_utf8_lossy(&output.stdout), LogSource::NodeJournal)
    });
    let file = |(number, path): (usize, &PathBuf)| {
        let text = read_tail(path).map_err(|error| Failure::usage(format!("--log {}: {error}", display_path(path))))?;
        // Number the files, because a file name may contain a lock name.
        Ok(part(format!("logs/{number}.log"), &text, LogSource::Unknown))
    };
    journal.into_iter().map(Ok).chain((1..).zip(files).map(file)).collect()
}

/// Reads the complete lines in the last `LOG_BYTES_MAX` bytes of a file.
fn read_tail(path: &Path) -> io::Result<String> {
    let mut file = File::open(path)?;
    let start = file.metadata()?.len().saturating_sub(LOG_BYTES_MAX);
    // A pipe has no length and does not support seeking.
    if start > 0 {
        file.seek(SeekFrom::Start(start))?;
    }
    let mut bytes = Vec::new();
    file.take(LOG_BYTES_MAX).read_to_end(&mut bytes)?;
    let text = decode_text(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes).into_owned());
    // Drop the partial first line: the part that marks it as sensitive may have been cut off.
    let complete_lines = if start == 0 { text.as_str() } else { text.split_once('\n').map_or("", |(_, rest)| rest) };
    Ok(complete_lines.to_owned())
}
