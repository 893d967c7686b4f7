//! Inline commands: whitespace-separated words, with quotes and escapes.

use bytes::Bytes;

use super::{Decoder, ProtocolError};

/// Splits a line into words.
///
/// Rejects lines that start with `POST` or `Host:`. A web page can make a browser send an HTTP request to this port
/// with commands in its body, and those must not be executed.
pub(super) fn split_args(line: &[u8]) -> Result<Vec<Bytes>, ProtocolError> {
    let mut rest = LineCursor(line);
    let mut words = Vec::new();
    while let Some(arg) = rest.next_arg()? {
        if words.len() == Decoder::ARGS_MAX {
            let max = Decoder::ARGS_MAX;
            return Err(ProtocolError::new(format!("too many arguments in inline request (limit: {max})")));
        }
        words.push(Bytes::from(arg));
    }
    let is_http_keyword = |arg: &Bytes| arg.eq_ignore_ascii_case(b"post") || arg.eq_ignore_ascii_case(b"host:");
    if words.first().is_some_and(is_http_keyword) {
        return Err(ProtocolError::new("this port speaks the Redis protocol, not HTTP"));
    }
    Ok(words)
}

/// The unparsed remainder of a line.
struct LineCursor<'a>(&'a [u8]);

impl LineCursor<'_> {
    fn next_byte(&mut self) -> Option<u8> {
        self.0.split_off_first().copied()
    }

    fn next_arg(&mut self) -> Result<Option<Vec<u8>>, ProtocolError> {
        while let Some(first) = self.0.first()
            && is_whitespace(*first)
        {
            self.next_byte();
        }
        if self.0.is_empty() {
            return Ok(None);
        }
        let mut arg = Vec::new();
        while let Some(byte) = self.next_byte() {
            match byte {
                b'"' => return self.read_double_quoted(arg).map(Some),
                b'\'' => return self.read_single_quoted(arg).map(Some),
                _ if is_whitespace(byte) => break,
                _ => arg.push(byte),
            }
        }
        Ok(Some(arg))
    }

    fn read_double_quoted(&mut self, mut arg: Vec<u8>) -> Result<Vec<u8>, ProtocolError> {
        loop {
            match self.next_byte().ok_or_else(unbalanced_quotes)? {
                b'"' => return self.finish_quoted(arg),
                b'\\' => arg.push(self.read_escape().ok_or_else(unbalanced_quotes)?),
                byte => arg.push(byte),
            }
        }
    }

    fn read_single_quoted(&mut self, mut arg: Vec<u8>) -> Result<Vec<u8>, ProtocolError> {
        loop {
            match self.next_byte().ok_or_else(unbalanced_quotes)? {
                b'\'' => return self.finish_quoted(arg),
                b'\\' if self.0.first() == Some(&b'\'') => {
                    self.next_byte();
                    arg.push(b'\'');
                }
                byte => arg.push(byte),
            }
        }
    }

    /// Reads an escape sequence inside double quotes and returns the byte that it denotes.
    fn read_escape(&mut self) -> Option<u8> {
        if let [b'x', high, low, rest @ ..] = self.0
            && let (Some(high), Some(low)) = (hex_digit_value(*high), hex_digit_value(*low))
        {
            self.0 = rest;
            return Some(high * 16 + low);
        }
        Some(match self.next_byte()? {
            b'n' => b'\n',
            b'r' => b'\r',
            b't' => b'\t',
            b'b' => 8,
            b'a' => 7,
            other => other,
        })
    }

    /// Ends a word at its closing quote. Text right after the quote is an error.
    fn finish_quoted(&self, arg: Vec<u8>) -> Result<Vec<u8>, ProtocolError> {
        if self.0.first().is_none_or(|byte| is_whitespace(*byte)) { Ok(arg) } else { Err(unbalanced_quotes()) }
    }
}

fn unbalanced_quotes() -> ProtocolError {
    ProtocolError::new("unbalanced quotes in request")
}

fn is_whitespace(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\r' | b'\n' | 11 | 12 | 0)
}

pub(crate) fn hex_digit_value(digit: u8) -> Option<u8> {
    char::from(digit).to_digit(16).and_then(|value| u8::try_from(value).ok())
}
