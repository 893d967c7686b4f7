//! Escapes log output, so that client-supplied names cannot control the reader's terminal or disguise a log line.

use std::io::{self, Write};

use leasehold_platform::settings::find_confusable_char;

/// A writer that escapes invisible characters and terminal control characters as `\uXXXX`. An escaped JSON line still
/// parses to the same value. The formatter has already escaped the control characters below U+0020.
pub(crate) struct EscapingWriter<W>(pub(crate) W);

/// Each call to `write` must contain one complete line.
impl<W: Write> Write for EscapingWriter<W> {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut escaped = Vec::with_capacity(line.len());
        for c in String::from_utf8_lossy(line).chars() {
            let mut buffer = [0; 4];
            let text = c.encode_utf8(&mut buffer);
            if c > '~' && (c.is_control() || find_confusable_char(text).is_some()) {
                c.encode_utf16(&mut [0; 2]).iter().try_for_each(|unit| write!(escaped, "\\u{unit:04x}"))?;
            } else {
                escaped.extend_from_slice(text.as_bytes());
            }
        }
        self.0.write_all(&escaped).map(|()| line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}
