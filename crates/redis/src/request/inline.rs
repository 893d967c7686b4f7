//! Inline commands: whitespace-separated words, with quotes and escapes.

use bytes::Bytes;

use super::{Decoder, ProtocolError};

/// Splits a line into words.
///
/// Rejects lines that start with `POST` or `Host:`. A web page can make a browser send an HTTP request to this port
/// with commands in its body, and those must not be executed.
pub(super) fn split_words(line: &[u8]) -> Result<Vec<Bytes>, ProtocolError> {
    let mut rest = LineCursor(line);
    let mut words = Vec::new();
    while let Some(word) = rest.next_word()? {
        if words.len() == Decoder::WORDS_MAX {
            let max = Decoder::WORDS_MAX;
            return Err(ProtocolError::new(format!("too many arguments in inline request (limit: {max})")));
        }
        words.push(Bytes::from(word));
    }
    let is_http_keyword = |word: &Bytes| word.eq_ignore_ascii_case(b"post") || word.eq_ignore_ascii_case(b"host:");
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

    fn next_word(&mut self) -> Result<Option<Vec<u8>>, ProtocolError> {
        while let Some(first) = self.0.first()
            && is_whitespace(*first)
        {
            self.next_byte();
        }
        if self.0.is_empty() {
            return Ok(None);
        }
        let mut word = Vec::new();
        while let Some(byte) = self.next_byte() {
            match byte {
                b'"' => return self.read_double_quoted(word).map(Some),
                b'\'' => return self.read_single_quoted(word).map(Some),
                _ if is_whitespace(byte) => break,
                _ => word.push(byte),
            }
        }
        Ok(Some(word))
    }

    fn read_double_quoted(&mut self, mut word: Vec<u8>) -> Result<Vec<u8>, ProtocolError> {
        loop {
            match self.next_byte().ok_or_else(unbalanced_quotes)? {
                b'"' => return self.finish_quoted(word),
                b'\\' => word.push(self.read_escape().ok_or_else(unbalanced_quotes)?),
                byte => word.push(byte),
            }
        }
    }

    fn read_single_quoted(&mut self, mut word: Vec<u8>) -> Result<Vec<u8>, ProtocolError> {
        loop {
            match self.next_byte().ok_or_else(unbalanced_quotes)? {
                b'\'' => return self.finish_quoted(word),
                b'\\' if self.0.first() == Some(&b'\'') => {
                    self.next_byte();
                    word.push(b'\'');
                }
                byte => word.push(byte),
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
    fn finish_quoted(&self, word: Vec<u8>) -> Result<Vec<u8>, ProtocolError> {
        if self.0.first().is_none_or(|byte| is_whitespace(*byte)) { Ok(word) } else { Err(unbalanced_quotes()) }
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
