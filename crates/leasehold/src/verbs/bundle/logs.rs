//! Recent logs, from the journal and from files.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::process::Command;

use leasehold_cli::exit::Failure;
use leasehold_cli::output::note;
use leasehold_platform::settings::{decode, shown_path};

use super::Part;
use super::log_filter::{Origin, filter};

/// How much of each log is kept, from its end.
const BYTES_MAX: u64 = 4 << 20;
const JOURNAL: [&str; 7] = ["--unit", "leasehold", "--lines", "10000", "--output", "cat", "--no-pager"];

pub(super) fn read(files: &[PathBuf], with_names: bool) -> Result<Vec<Part>, Failure> {
    let part = |name: String, log: &str, origin| {
        let (mut kept, omitted) = filter(log, origin, with_names);
        if omitted > 0 {
            let remark = format!("omitted {omitted} lines that could contain names, values or secrets");
            note(&format!("leasehold: {name}: {remark}"));
            kept.extend(["(", &remark, ")\n"]);
        }
        Part::new(name, kept)
    };
    let journal = Command::new("journalctl").args(JOURNAL).output();
    let journal = journal.ok().filter(|ran| ran.status.success() && !ran.stdout.is_empty());
    let journal =
        journal.map(|ran| part("logs/journal.log".to_owned(), &String::from_utf8_lossy(&ran.stdout), Origin::Node));
    let file = |(number, path): (usize, &PathBuf)| {
        let text = end_of(path).map_err(|error| Failure::usage(format!("--log {}: {error}", shown_path(path))))?;
        // The file may be named after a lock.
        Ok(part(format!("logs/{number}.log"), &text, Origin::Unknown))
    };
    journal.into_iter().map(Ok).chain((1..).zip(files).map(file)).collect()
}

/// The last whole lines of a file.
fn end_of(path: &Path) -> io::Result<String> {
    let mut file = File::open(path)?;
    let start = file.metadata()?.len().saturating_sub(BYTES_MAX);
    // A pipe has no length, and cannot seek.
    if start > 0 {
        file.seek(SeekFrom::Start(start))?;
    }
    let mut bytes = Vec::new();
    file.take(BYTES_MAX).read_to_end(&mut bytes)?;
    let text = decode(&bytes).unwrap_or_else(|_| String::from_utf8_lossy(&bytes).into_owned());
    // Half a line could hide what makes it one to remove.
    let whole = if start == 0 { text.as_str() } else { text.split_once('\n').map_or("", |(_, whole)| whole) };
    Ok(whole.to_owned())
}
