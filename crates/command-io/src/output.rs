//! Prints data to stdout and everything else to stderr. All output goes through this module.

use std::io::{self, Write};
use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use comfy_table::{ColumnConstraint, Table, Width, presets};
use leasehold_platform::settings;
use serde::Serialize;

use crate::exit::Failure;
use crate::output_queue::{self, MESSAGES, STDOUT};

/// The format of data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// Human-readable
    Table,
    /// One JSON value per line
    Json,
}

/// The first error from writing to stdout, other than a broken pipe.
static STDOUT_ERROR: OnceLock<String> = OnceLock::new();

/// Set while stdout carries the contents of a file.
static IS_STDOUT_RESERVED: AtomicBool = AtomicBool::new(false);

/// Sends all later output to stderr, except that of [`write_stdout`].
pub(crate) fn reserve_stdout() {
    IS_STDOUT_RESERVED.store(true, Ordering::Relaxed);
}

pub(crate) fn write_stdout(bytes: &[u8]) -> io::Result<()> {
    // Earlier notices come first if both streams have the same reader.
    output_queue::flush();
    let mut out = io::stdout().lock();
    out.write_all(bytes).and_then(|()| out.flush())
}

/// Prints a line to stdout. Returns false if the write failed, so that the caller can stop. A broken pipe (as with `|
/// head`) is not reported as an error.
pub fn print_output(line: &str) -> bool {
    print_bytes(format!("{line}\n").as_bytes())
}

/// Prints `text`, which must consist of complete lines, to stdout. Returns false if the write failed.
pub fn print_bytes(text: &[u8]) -> bool {
    if IS_STDOUT_RESERVED.load(Ordering::Relaxed) {
        output_queue::write_stderr(&MESSAGES, text);
        return true;
    }
    if let Some(queue) = STDOUT.get() {
        queue.push(&MESSAGES, text);
        return true;
    }
    let written = write_stdout(text);
    if let Err(error) = &written
        && error.kind() != io::ErrorKind::BrokenPipe
    {
        let _already_set = STDOUT_ERROR.set(error.to_string());
    }
    written.is_ok()
}

/// Returns the error if a write to stdout failed, for example on a full disk. The output is then incomplete.
pub fn stdout_error() -> Option<&'static str> {
    STDOUT_ERROR.get().map(String::as_str)
}

/// Returns the command that runs this binary from the current directory, even if the binary is not on `PATH`.
pub fn program_command() -> String {
    let default_name = "leasehold";
    let Ok(current_exe) = std::env::current_exe() else { return default_name.to_owned() };
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path).map(|dir| dir.join(default_name)).find(|file| file.is_file());
    if found.is_some_and(|found| found.canonicalize().is_ok_and(|found| found == current_exe)) {
        return default_name.to_owned();
    }
    let current_dir = std::env::current_dir().unwrap_or_default();
    let display_path = match current_exe.strip_prefix(current_dir) {
        Ok(relative) => Path::new(".").join(relative).display().to_string(),
        Err(_) => current_exe.display().to_string(),
    };
    if display_path.contains(char::is_whitespace) { format!("'{display_path}'") } else { display_path }
}

/// Prints a line to stderr. Does not block once [`output_queue::start_for_stderr`] has been called.
pub fn print_notice(line: &str) {
    output_queue::write_stderr(&MESSAGES, format!("{line}\n").as_bytes());
}

/// Prints a JSON value on one line. Returns false if the write failed.
pub fn print_json<T: Serialize>(value: &T) -> Result<bool, Failure> {
    let line = serde_json::to_string(value).map_err(|error| Failure::internal(error.to_string()))?;
    Ok(print_output(&line))
}

pub fn print_table<const N: usize>(header: [&str; N], rows: impl IntoIterator<Item = [String; N]>) {
    print_compact_table(N, header, rows);
}

/// Like `print_table`, but omits columns that are empty in every row. The first `required_columns` are always printed.
pub fn print_compact_table<const N: usize>(
    required_columns: usize,
    header: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) {
    let rows: Vec<[String; N]> = rows.into_iter().collect();
    let visible: Vec<usize> =
        (0..N).filter(|index| *index < required_columns || rows.iter().any(|row| !row[*index].is_empty())).collect();
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header(visible.iter().map(|index| header[*index]));
    for row in &rows {
        table.add_row(visible.iter().map(|index| sanitize(&row[*index])));
    }
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    for line in table.lines() {
        print_output(line.trim_end());
    }
}

/// A table that is printed in batches of rows. Columns can grow between batches, but never shrink.
pub struct StreamingTable {
    header: Option<Vec<&'static str>>,
    widths: Vec<u16>,
}

impl StreamingTable {
    pub fn with_header(header: impl IntoIterator<Item = &'static str>) -> Self {
        let header = Vec::from_iter(header);
        Self { widths: vec![0; header.len()], header: Some(header) }
    }

    /// Blanks the title of a column. Has no effect once the header has been printed.
    pub fn hide_column_title(&mut self, name: &str) {
        self.header.iter_mut().flatten().filter(|title| **title == name).for_each(|title| *title = "");
    }

    /// Prints a batch of rows. Returns false if the write failed.
    pub fn print(&mut self, rows: impl Iterator<Item: IntoIterator<Item = String>>) -> bool {
        let mut table = Table::new();
        table.load_style(presets::NOTHING);
        if let Some(header) = self.header.take() {
            table.set_header(header);
        }
        for row in rows {
            table.add_row(row.into_iter().map(|cell| sanitize(&cell)));
        }
        for (column, min_width) in table.column_iter_mut().zip(&self.widths) {
            column.set_padding((0, 2));
            column.set_constraint(ColumnConstraint::LowerBoundary(Width::Fixed(*min_width)));
        }
        let padded = table.column_max_content_widths().into_iter().map(|width| width.saturating_add(2));
        self.widths = padded.zip(&self.widths).map(|(width, before)| width.max(*before)).collect();
        table.lines().all(|line| print_output(line.trim_end()))
    }
}

/// Escapes control characters and confusable characters. Needed because names, owners, metadata and values are supplied
/// by other users.
pub fn sanitize(text: &str) -> String {
    settings::escape_confusables(text).into_owned()
}

/// Quotes a word for a shell, unless it needs no quotes.
pub fn shell_quote(word: &str) -> String {
    if !word.is_empty() && word.chars().all(is_plain_in_shell) {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

pub fn is_plain_in_shell(character: char) -> bool {
    character.is_alphanumeric() || "_-.,:/@%+=".contains(character)
}

/// Escapes text for XML and HTML.
pub fn escape_xml(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

/// Formats a value as text if it is valid UTF-8, and as hexadecimal otherwise.
pub fn format_value(value: &[u8]) -> String {
    match std::str::from_utf8(value) {
        Ok(text) => text.to_owned(),
        Err(_) => format!("0x{}", hex::encode(value)),
    }
}

/// Formats a duration for display, truncated to milliseconds.
pub fn format_duration(duration: Duration) -> String {
    let millis = Duration::from_millis(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX));
    leasehold_platform::duration::format(millis)
}

pub fn format_duration_ms(millis: u64) -> String {
    format_duration(Duration::from_millis(millis))
}

/// Formats a duration with less precision as it grows: `250ms`, `3m 20s`, `1day 2h 5m`.
pub fn format_age_ms(millis: u64) -> String {
    let unit_ms = match millis {
        0..1_000 => 1,
        1_000..3_600_000 => 1_000,
        _ => 60_000,
    };
    format_duration_ms(millis - millis % unit_ms)
}

/// Prints `json` or calls `print_table`, depending on `format`.
pub fn print_result(format: Format, json: &impl Serialize, print_table: impl FnOnce()) -> Result<(), Failure> {
    if format == Format::Json {
        return print_json(json).map(drop);
    }
    print_table();
    Ok(())
}

pub fn to_millis(duration: std::time::Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printable_escapes_control_characters() {
        assert_eq!(sanitize("a\u{1b}[2Jb"), "a\\u{1b}[2Jb");
        assert_eq!(sanitize("plain ünïcode"), "plain ünïcode");
    }

    #[test]
    fn value_is_formatted_as_text_if_utf8_else_as_hex() {
        assert_eq!((format_value(b"a"), format_value(&[0xff])), ("a".to_owned(), "0xff".to_owned()));
    }

    #[test]
    fn durations_are_formatted_with_units() {
        assert_eq!(format_duration_ms(29_940), "29s 940ms");
        assert_eq!(format_duration_ms(0), "0s");
        assert_eq!([250, 200_999, 93_959_000].map(format_age_ms), ["250ms", "3m 20s", "1day 2h 5m"]);
    }
}
