//! Replays the segment files when the log is opened.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use super::file_system::evict_cached_pages;
use super::format::{BLOCK_BYTES, Record, SegmentHeader, corruption_error};
use super::record::StoredLogId;
use super::segments::{LogContents, is_next_index, segment_path};
use super::wal::WalState;

/// Replays all segments into `content`, which must be empty. Also returns the paths of unused segment files.
pub(super) fn read_segments(dir: &Path, mut content: LogContents) -> io::Result<(LogContents, Vec<PathBuf>)> {
    let (numbers, mut unused, mut last_before_oldest) = (list_segment_numbers(dir)?, Vec::new(), None);
    for (position, number) in numbers.iter().enumerate() {
        let path = segment_path(dir, *number);
        let with_path = |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", path.display()));
        let bytes = read_uncached(&path).map_err(with_path)?;
        let header = SegmentHeader::decode(&bytes[..BLOCK_BYTES.min(bytes.len())]).map_err(with_path)?;
        // A crash while starting a segment leaves it without a header or, if it was recycled, with a stale one.
        let Some((header, checksum)) = header.filter(|(header, _)| header.number == *number) else {
            if position + 1 == numbers.len() {
                unused.push(path);
                break;
            }
            return Err(with_path(corruption_error("missing or stale header, but later log files exist".to_owned())));
        };
        match content.segments.back() {
            None => (content.state, last_before_oldest) = (header.state, header.state.last_log_id),
            Some(last_log_id)
                if last_log_id.number + 1 == *number
                    && (header.prev_checksum, header.state) == (content.checksum, content.state) => {}
            Some(_) => return Err(with_path(corruption_error("not contiguous with the previous log file".to_owned()))),
        }
        content.start_segment(*number, checksum);
        read_records(&mut content, &bytes).map_err(with_path)?;
    }
    if !content.has_all_entries(last_before_oldest) {
        let WalState { last_log_id, last_purged_id, .. } = content.state;
        let (first, last_log_id) =
            (last_purged_id.map_or(0, |id| id.index().saturating_add(1)), last_log_id.map_or(0, StoredLogId::index));
        return Err(corruption_error(format!(
            "{}: some entries from {first} to {last_log_id} are missing",
            dir.display()
        )));
    }
    Ok((content, unused))
}

/// Reads a file from the disk rather than from the page cache.
///
/// A crash between a write and its fsync leaves records that a power failure could still lose. After a failed fsync,
/// the page cache may hold data that is not on disk, even though the next fsync succeeds.
fn read_uncached(path: &Path) -> io::Result<Vec<u8>> {
    let mut file = File::open(path)?;
    file.sync_data()?;
    evict_cached_pages(&file);
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn read_records(content: &mut LogContents, bytes: &[u8]) -> io::Result<()> {
    let rest = |offset: u64| usize::try_from(offset).ok().and_then(|offset| bytes.get(offset..)).unwrap_or_default();
    while let Some((record, length, checksum)) = Record::decode(rest(content.offset), content.checksum)? {
        let last = content.state.last_log_id;
        let is_in_sequence = match &record {
            Record::Entry(id, _) => is_next_index(last, id.index()),
            Record::Truncate(to) => to.map(StoredLogId::index) <= last.map(StoredLogId::index),
            Record::Purge(_) | Record::Vote(_) | Record::Commit(_) => true,
        };
        if !is_in_sequence {
            let (offset, last) = (content.offset, super::describe_entry(last));
            let problem = format!("the record at byte {offset} is out of sequence (preceded by {last})");
            return Err(corruption_error(problem));
        }
        content.apply_record(record, length, checksum, 0, 0);
    }
    Ok(())
}

/// Returns the numbers of the segment files, in ascending order.
pub(super) fn list_segment_numbers(dir: &Path) -> io::Result<Vec<u64>> {
    let mut numbers = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.extension().is_none_or(|extension| extension != "wal") {
            continue;
        }
        let number = path.file_stem().and_then(|stem| stem.to_str()?.parse().ok());
        let number = number.filter(|number| *number < u64::MAX && segment_path(dir, *number) == path);
        numbers.push(number.ok_or_else(|| corruption_error(format!("{}: invalid log file name", path.display())))?);
    }
    numbers.sort_unstable();
    Ok(numbers)
}
