//! Decodes requests: arrays of bulk strings, or inline commands as people type them.

mod inline;

use bytes::{Buf, Bytes, BytesMut};
pub(crate) use inline::hex_digit_value;
use redis_protocol::resp2::{decode::decode_bytes_mut, types::BytesFrame};

/// A request: the name of a command and its arguments. Never empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// The name and the arguments. They share the buffer that they were read into, so copy what you keep.
    pub words: Vec<Bytes>,
}

impl Request {
    /// A copy of the request, which does not keep the buffer that it was read into.
    #[must_use]
    pub fn deep_copy(&self) -> Self {
        Self { words: self.words.iter().map(|word| Bytes::copy_from_slice(word)).collect() }
    }
}

/// Takes requests off the bytes of a connection.
///
/// It remembers how far it has looked, so that bytes that trickle in are looked at once. So between two calls, only
/// append to its buffer.
#[derive(Debug, Default)]
pub struct Decoder {
    progress: ScanProgress,
    /// The client did not log in yet, and gets only as much memory as that needs.
    is_unauthenticated: bool,
}

/// The bytes are no request. The connection is closed after the reply.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("ERR Protocol error: {problem}")]
pub struct ProtocolError {
    /// What is wrong, with the limit.
    pub problem: String,
}

impl ProtocolError {
    fn new(problem: impl Into<String>) -> Self {
        Self { problem: problem.into() }
    }
}

/// How far the request at the front of the buffer has been looked at.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum ScanProgress {
    /// Nothing of it.
    #[default]
    NotStarted,
    /// So many bytes of an inline command, without the end of its line.
    Inline(usize),
    /// The header of an array, and its words before the byte `at`.
    Array { words_left: usize, offset: usize },
}

/// What is at the front of the buffer.
enum FrameStatus {
    /// A request whose end did not come yet.
    Incomplete(ScanProgress),
    /// So many bytes without a word: an empty line or array.
    Empty(usize),
    /// A request of so many bytes.
    Complete(usize),
}

impl Decoder {
    /// The most bytes of a request. So this is also the most that is kept of an incomplete one.
    pub const REQUEST_BYTES_MAX: usize = 1 << 20;
    /// The most words of a request.
    pub const WORDS_MAX: usize = 1024;
    /// The longest word of a request, in bytes.
    pub const WORD_BYTES_MAX: usize = 512 * 1024;
    /// The longest inline command, in bytes.
    pub const INLINE_BYTES_MAX: usize = 64 * 1024;
    /// The most words of a request before the client has logged in. Lettuce subscribes to 13 channels of Sentinel.
    pub const UNAUTHENTICATED_WORDS_MAX: usize = 16;
    /// The longest word of a request before the client has logged in, in bytes, as in Redis.
    pub const UNAUTHENTICATED_WORD_BYTES_MAX: usize = 16 * 1024;
    /// The most bytes of a request before the client has logged in.
    pub const UNAUTHENTICATED_REQUEST_BYTES_MAX: usize = 32 * 1024;
    /// The longest line that declares a length, in bytes. A sign, 19 digits and the line break fit.
    const LENGTH_LINE_BYTES_MAX: usize = 32;

    /// Sets whether the client must log in first. Until it has, its requests get little memory.
    pub fn set_unauthenticated(&mut self, is_unauthenticated: bool) {
        self.is_unauthenticated = is_unauthenticated;
    }

    /// Takes the next complete request off `buffer`. None: more bytes are needed.
    ///
    /// Refuses a request as soon as it declares a length beyond a bound, before the bytes have come.
    pub fn next(&mut self, buffer: &mut BytesMut) -> Result<Option<Request>, ProtocolError> {
        loop {
            let Some(first) = buffer.first() else { return Ok(None) };
            let is_array = *first == b'*';
            let status = if is_array { self.scan_array(buffer)? } else { self.scan_inline(buffer)? };
            self.progress = ScanProgress::NotStarted;
            match status {
                FrameStatus::Incomplete(progress) => {
                    self.progress = progress;
                    return Ok(None);
                }
                FrameStatus::Empty(bytes) => buffer.advance(bytes),
                FrameStatus::Complete(_) if is_array => return Self::take_array(buffer).map(Some),
                FrameStatus::Complete(bytes) => {
                    let line = buffer.split_to(bytes);
                    let words = inline::split_words(&line)?;
                    if !words.is_empty() {
                        return Ok(Some(Request { words }));
                    }
                }
            }
        }
    }

    /// Looks for the end of an array, and checks each declared length.
    fn scan_array(&self, buffer: &[u8]) -> Result<FrameStatus, ProtocolError> {
        let (mut words_left, mut offset) = match self.progress {
            ScanProgress::Array { words_left, offset } => (words_left, offset),
            ScanProgress::NotStarted | ScanProgress::Inline(_) => {
                let Some((count, after)) = Self::parse_length(buffer, 1, "multibulk length", "mbulk")? else {
                    return Ok(FrameStatus::Incomplete(ScanProgress::NotStarted));
                };
                // Redis ignores an array without words.
                let Ok(count) = usize::try_from(count) else { return Ok(FrameStatus::Empty(after)) };
                match count {
                    0 => return Ok(FrameStatus::Empty(after)),
                    _ if self.is_unauthenticated && count > Self::UNAUTHENTICATED_WORDS_MAX => {
                        return Err(ProtocolError::new("unauthenticated multibulk length"));
                    }
                    1..=Self::WORDS_MAX => (count, after),
                    _ => {
                        let max = Self::WORDS_MAX;
                        return Err(ProtocolError::new(format!("invalid multibulk length: at most {max} arguments")));
                    }
                }
            }
        };
        while words_left > 0 {
            let incomplete = Ok(FrameStatus::Incomplete(ScanProgress::Array { words_left, offset }));
            let Some(type_byte) = buffer.get(offset) else { return incomplete };
            if *type_byte != b'$' {
                return Err(ProtocolError::new(format!("expected '$', got '{}'", type_byte.escape_ascii())));
            }
            let Some((length, after)) = Self::parse_length(buffer, offset + 1, "bulk length", "bulk")? else {
                return incomplete;
            };
            let length = usize::try_from(length).unwrap_or(usize::MAX);
            if self.is_unauthenticated
                && (length > Self::UNAUTHENTICATED_WORD_BYTES_MAX
                    || after + length > Self::UNAUTHENTICATED_REQUEST_BYTES_MAX)
            {
                return Err(ProtocolError::new("unauthenticated bulk length"));
            }
            if length > Self::WORD_BYTES_MAX {
                let max = Self::WORD_BYTES_MAX;
                return Err(ProtocolError::new(format!("invalid bulk length: at most {max} bytes")));
            }
            let end = after + length + 2;
            if end > Self::REQUEST_BYTES_MAX {
                let max = Self::REQUEST_BYTES_MAX;
                return Err(ProtocolError::new(format!("invalid bulk length: request exceeds {max} bytes")));
            }
            if buffer.len() < end {
                return incomplete;
            }
            if &buffer[end - 2..end] != b"\r\n" {
                return Err(ProtocolError::new(
                    "invalid bulk length: no line break after the declared number of bytes",
                ));
            }
            (words_left, offset) = (words_left - 1, end);
        }
        Ok(FrameStatus::Complete(offset))
    }

    /// The number in the line that begins at `from`, and where the next line begins. None: the end of the line did not
    /// come yet.
    fn parse_length(
        buffer: &[u8],
        from: usize,
        label: &str,
        short_label: &str,
    ) -> Result<Option<(i64, usize)>, ProtocolError> {
        let line = &buffer[from..];
        let line = &line[..line.len().min(Self::LENGTH_LINE_BYTES_MAX)];
        let Some(digits) = line.windows(2).position(|pair| pair == b"\r\n") else {
            if line.len() == Self::LENGTH_LINE_BYTES_MAX {
                return Err(ProtocolError::new(format!("too big {short_label} count string")));
            }
            return Ok(None);
        };
        let number = parse_canonical_integer(&line[..digits]);
        let number = number.ok_or_else(|| ProtocolError::new(format!("invalid {label}")))?;
        Ok(Some((number, from + digits + 2)))
    }

    /// Takes the array at the front, which is complete and within all bounds.
    fn take_array(buffer: &mut BytesMut) -> Result<Request, ProtocolError> {
        let not_an_array = || ProtocolError::new("not an array of bulk strings");
        let (frame, _, _) = decode_bytes_mut(buffer).map_err(|_| not_an_array())?.ok_or_else(not_an_array)?;
        let BytesFrame::Array(frames) = frame else { return Err(not_an_array()) };
        let word = |frame| match frame {
            BytesFrame::BulkString(word) => Ok(word),
            _ => Err(not_an_array()),
        };
        let words = frames.into_iter().map(word).collect::<Result<Vec<_>, _>>()?;
        Ok(Request { words })
    }

    /// Looks for the end of an inline command.
    fn scan_inline(&self, buffer: &[u8]) -> Result<FrameStatus, ProtocolError> {
        let from = if let ScanProgress::Inline(progress) = self.progress { progress } else { 0 };
        let end = buffer[from..].iter().position(|byte| *byte == b'\n').map(|offset| from + offset + 1);
        let max =
            if self.is_unauthenticated { Self::UNAUTHENTICATED_REQUEST_BYTES_MAX } else { Self::INLINE_BYTES_MAX };
        if end.unwrap_or(buffer.len()) > max {
            return Err(ProtocolError::new(format!("too big inline request: the limit is {max} bytes")));
        }
        Ok(end.map_or(FrameStatus::Incomplete(ScanProgress::Inline(buffer.len())), FrameStatus::Complete))
    }

    /// For tests: decodes bytes that come in pieces. Returns all requests, and the error at the end, if any.
    #[doc(hidden)]
    pub fn decode_chunks<'a>(chunks: impl IntoIterator<Item = &'a [u8]>) -> (Vec<Request>, Option<String>) {
        let (mut decoder, mut buffer, mut requests) = (Self::default(), BytesMut::new(), Vec::new());
        for chunk in chunks {
            buffer.extend_from_slice(chunk);
            loop {
                match decoder.next(&mut buffer) {
                    Ok(Some(request)) => requests.push(request),
                    Ok(None) => break,
                    Err(error) => return (requests, Some(error.to_string())),
                }
            }
            assert!(buffer.len() <= Self::REQUEST_BYTES_MAX, "the request exceeds the decoder's buffer");
        }
        (requests, None)
    }
}

/// Reads a number only as Redis writes it: without a plus sign or leading zeros.
pub(crate) fn parse_canonical_integer(text: &[u8]) -> Option<i64> {
    /// A sign and the digits of the greatest number.
    const DIGITS_MAX: usize = 20;
    if text.len() > DIGITS_MAX {
        return None;
    }
    let number: i64 = std::str::from_utf8(text).ok()?.parse().ok()?;
    let digits = text.strip_prefix(b"-").unwrap_or(text);
    let canonical = match digits.first()? {
        b'0' => text == b"0",
        b'1'..=b'9' => true,
        _ => false,
    };
    canonical.then_some(number)
}

#[cfg(test)]
mod tests;
