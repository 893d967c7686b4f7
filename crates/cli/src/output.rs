//! Prints data to stdout and everything else to stderr. Only this module prints.

use std::io::{self, StdoutLock, Write};
use std::path::Path;
use std::sync::OnceLock;
use std::time::Duration;

use comfy_table::{ColumnConstraint, Table, Width, presets};
use leasehold_platform::settings;
use serde::Serialize;

use crate::exit::Failure;

/// The format of data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// Human-readable
    Table,
    /// One JSON value per line
    Json,
}

/// Why data could not be written to stdout.
static LOST: OnceLock<String> = OnceLock::new();

/// Prints a line of data. Returns false if it failed, so that the caller can stop. A reader that has ended (`| head`)
/// is not an error.
pub fn data(line: &str) -> bool {
    write(|out| writeln!(out, "{line}"))
}

/// Prints complete lines of data. Returns false if it failed.
pub fn bytes(text: &[u8]) -> bool {
    write(|out| out.write_all(text))
}

fn write(data: impl FnOnce(&mut StdoutLock<'_>) -> io::Result<()>) -> bool {
    let mut out = io::stdout().lock();
    let written = data(&mut out).and_then(|()| out.flush());
    if let Err(error) = &written
        && error.kind() != io::ErrorKind::BrokenPipe
    {
        let _told_before = LOST.set(error.to_string());
    }
    written.is_ok()
}

/// Why data could not be written, for example because the disk is full. A later reader would miss it.
pub fn lost() -> Option<&'static str> {
    LOST.get().map(String::as_str)
}

/// The command that starts this binary from the present folder. The binary need not be on the path.
pub fn program() -> String {
    let usual = "leasehold";
    let Ok(own) = std::env::current_exe() else { return usual.to_owned() };
    let path = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&path).map(|folder| folder.join(usual)).find(|file| file.is_file());
    if found.is_some_and(|found| found.canonicalize().is_ok_and(|found| found == own)) {
        return usual.to_owned();
    }
    let here = std::env::current_dir().unwrap_or_default();
    let shown = match own.strip_prefix(here) {
        Ok(below) => Path::new(".").join(below).display().to_string(),
        Err(_) => own.display().to_string(),
    };
    if shown.contains(char::is_whitespace) { format!("'{shown}'") } else { shown }
}

/// Prints a line for the user to stderr.
pub fn note(line: &str) {
    let _ = writeln!(std::io::stderr().lock(), "{line}");
}

/// Prints a JSON value on one line. Returns false if stdout has no reader any more.
pub fn json<T: Serialize>(value: &T) -> Result<bool, Failure> {
    let line = serde_json::to_string(value).map_err(|error| Failure::internal(error.to_string()))?;
    Ok(data(&line))
}

/// Prints rows in columns under a header.
pub fn table<const N: usize>(header: [&str; N], rows: impl IntoIterator<Item = [String; N]>) {
    table_without_empty(N, header, rows);
}

/// The same, but a column after the first `always` is left out if it is empty in all rows.
pub fn table_without_empty<const N: usize>(
    always: usize,
    header: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) {
    let rows: Vec<[String; N]> = rows.into_iter().collect();
    let shown: Vec<usize> = (0..N).filter(|at| *at < always || rows.iter().any(|row| !row[*at].is_empty())).collect();
    let mut table = Table::new();
    table.load_preset(presets::NOTHING).set_header(shown.iter().map(|at| header[*at]));
    for row in &rows {
        table.add_row(shown.iter().map(|at| printable(&row[*at])));
    }
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    for line in table.lines() {
        data(line.trim_end());
    }
}

/// Prints rows in columns, some at a time. A column never gets narrower than before.
pub struct Columns {
    header: Option<Vec<&'static str>>,
    widths: Vec<u16>,
}

impl Columns {
    pub fn under(header: impl IntoIterator<Item = &'static str>) -> Self {
        let header = Vec::from_iter(header);
        Self { widths: vec![0; header.len()], header: Some(header) }
    }

    /// Leaves a name out of the header, unless that was printed.
    pub fn leave_unnamed(&mut self, name: &str) {
        self.header.iter_mut().flatten().filter(|known| **known == name).for_each(|known| *known = "");
    }

    /// Returns false if stdout has no reader any more.
    pub fn print(&mut self, rows: impl Iterator<Item: IntoIterator<Item = String>>) -> bool {
        let mut table = Table::new();
        table.load_preset(presets::NOTHING);
        if let Some(header) = self.header.take() {
            table.set_header(header);
        }
        for row in rows {
            table.add_row(row.into_iter().map(|cell| printable(&cell)));
        }
        for (column, least) in table.column_iter_mut().zip(&self.widths) {
            column.set_padding((0, 2));
            column.set_constraint(ColumnConstraint::LowerBoundary(Width::Fixed(*least)));
        }
        let padded = table.column_max_content_widths().into_iter().map(|width| width.saturating_add(2));
        self.widths = padded.zip(&self.widths).map(|(width, before)| width.max(*before)).collect();
        table.lines().all(|line| data(line.trim_end()))
    }
}

/// Escapes control characters and characters that look like others. Names, owners, metadata and values come from other
/// users.
pub fn printable(text: &str) -> String {
    settings::written_out(text).into_owned()
}

/// A value for people: text, or its bytes in hexadecimal.
pub fn value_text(value: &[u8]) -> String {
    match std::str::from_utf8(value) {
        Ok(text) => text.to_owned(),
        Err(_) => format!("0x{}", hex(value)),
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// A span for people, to the millisecond.
pub fn span(span: Duration) -> String {
    let millis = Duration::from_millis(u64::try_from(span.as_millis()).unwrap_or(u64::MAX));
    humantime::format_duration(millis).to_string()
}

pub fn span_ms(millis: u64) -> String {
    span(Duration::from_millis(millis))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_do_not_reach_the_terminal() {
        assert_eq!(printable("a\u{1b}[2Jb"), "a\\u{1b}[2Jb");
        assert_eq!(printable("plain ünïcode"), "plain ünïcode");
    }

    #[test]
    fn values_are_text_where_they_can_be() {
        assert_eq!((value_text(b"a"), value_text(&[0xff])), ("a".to_owned(), "0xff".to_owned()));
    }

    #[test]
    fn spans_read_naturally() {
        assert_eq!(span_ms(29_940), "29s 940ms");
        assert_eq!(span_ms(0), "0s");
    }
}
