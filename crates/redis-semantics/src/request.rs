//! Decodes requests, which are arrays of bulk strings or inline commands.

mod inline;

use bytes::{Buf, Bytes, BytesMut};
pub(crate) use inline::hex_digit_value;
use redis_protocol::resp2::{decode::decode_bytes_mut, types::BytesFrame};

/// A command name and its arguments. Never empty.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Request {
    /// The name and the arguments. They reference the read buffer, so copy any that are retained.
    pub argv: Vec<Bytes>,
}

impl Request {
    /// Returns a copy that does not reference the read buffer.
    #[must_use]
    pub fn deep_copy(&self) -> Self {
        Self { argv: self.argv.iter().map(|word| Bytes::copy_from_slice(word)).collect() }
    }
}

/// Redis rejects a longer word too, by default.
const REDIS_ARG_BYTES_MAX: usize = 512 << 20;

/// Incrementally decodes requests from a connection's bytes.
///
/// The decoder remembers how far it has scanned, so bytes that arrive in small pieces are scanned only once. Between
/// calls, the caller must only append to the buffer.
#[derive(Debug, Default)]
pub struct Decoder {
    progress: ScanProgress,
    /// Whether the smaller limits for unauthenticated clients apply.
    is_unauthenticated: bool,
}

/// An error for input that is not a valid request. The connection is closed after the error reply.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{code} Protocol error: {problem}")]
pub struct ProtocolError {
    code: &'static str,
    /// A description of the problem, including the limit if one was exceeded.
    pub problem: String,
}

impl ProtocolError {
    fn new(problem: impl Into<String>) -> Self {
        Self { code: "ERR", problem: problem.into() }
    }

    /// For a limit that is lower than that of Redis.
    fn too_large(problem: String) -> Self {
        Self { code: crate::ERROR_CODE, problem }
    }

    /// Returns whether the request is well-formed, but exceeds a limit.
    #[must_use]
    pub fn is_too_large(&self) -> bool {
        self.code == crate::ERROR_CODE
    }
}

/// How much of the first request in the buffer has been scanned.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum ScanProgress {
    #[default]
    NotStarted,
    /// This many bytes of an inline command have been scanned without finding a line break.
    Inline(usize),
    /// An array has been scanned up to byte `offset`, and `args_left` words remain.
    Array { args_left: usize, offset: usize },
}

/// The result of scanning the first request in the buffer.
enum FrameStatus {
    /// More bytes are needed.
    Incomplete(ScanProgress),
    /// An empty array of this many bytes.
    Empty(usize),
    /// A complete request of this many bytes.
    Complete(usize),
}

impl Decoder {
    /// The maximum request size, which also bounds how much of an incomplete request is buffered.
    pub const REQUEST_BYTES_MAX: usize = 1 << 20;
    /// The maximum number of words in a request.
    pub const ARGS_MAX: usize = 1024;
    /// The maximum length of a word.
    pub const ARG_BYTES_MAX: usize = 512 * 1024;
    /// The maximum length of an inline command.
    pub const INLINE_BYTES_MAX: usize = 64 * 1024;
    /// The maximum number of words in a request before authentication. This is enough for the Lettuce client, which
    /// subscribes to 13 Sentinel channels in one command.
    pub const PRE_AUTH_ARGS_MAX: usize = 16;
    /// The maximum length of a word before authentication, as in Redis.
    pub const PRE_AUTH_ARG_BYTES_MAX: usize = 16 * 1024;
    /// The maximum request size before authentication.
    pub const PRE_AUTH_REQUEST_BYTES_MAX: usize = 32 * 1024;
    /// The maximum size of a length line, which is enough for a sign, 19 digits and CRLF.
    const LENGTH_LINE_BYTES_MAX: usize = 32;

    /// Sets whether the client has yet to authenticate. Until it does, smaller request limits apply.
    pub fn set_unauthenticated(&mut self, is_unauthenticated: bool) {
        self.is_unauthenticated = is_unauthenticated;
    }

    /// Removes the next complete request from `buffer`. Returns `None` if more bytes are needed.
    ///
    /// A request is rejected as soon as it declares a length over the limit, before the data arrives.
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
                    let argv = inline::split_args(&line)?;
                    if !argv.is_empty() {
                        return Ok(Some(Request { argv }));
                    }
                }
            }
        }
    }

    /// Scans for the end of an array, validating each declared length.
    fn scan_array(&self, buffer: &[u8]) -> Result<FrameStatus, ProtocolError> {
        let (mut args_left, mut offset) = match self.progress {
            ScanProgress::Array { args_left, offset } => (args_left, offset),
            ScanProgress::NotStarted | ScanProgress::Inline(_) => {
                let Some((count, after)) = Self::parse_length(buffer, 1, "multibulk length", "mbulk")? else {
                    return Ok(FrameStatus::Incomplete(ScanProgress::NotStarted));
                };
                // Redis ignores null and empty arrays.
                let Ok(count @ 1..) = usize::try_from(count) else { return Ok(FrameStatus::Empty(after)) };
                if i32::try_from(count).is_err() {
                    return Err(ProtocolError::new("invalid multibulk length"));
                }
                if self.is_unauthenticated && count > Self::PRE_AUTH_ARGS_MAX {
                    return Err(ProtocolError::new("unauthenticated multibulk length"));
                }
                if count > Self::ARGS_MAX {
                    let max = Self::ARGS_MAX;
                    return Err(ProtocolError::too_large(format!("invalid multibulk length: at most {max} arguments")));
                }
                (count, after)
            }
        };
        while args_left > 0 {
            let incomplete = Ok(FrameStatus::Incomplete(ScanProgress::Array { args_left, offset }));
            let Some(type_byte) = buffer.get(offset) else { return incomplete };
            if *type_byte != b'$' {
                return Err(ProtocolError::new(format!("expected '$', got '{}'", type_byte.escape_ascii())));
            }
            let Some((length, after)) = Self::parse_length(buffer, offset + 1, "bulk length", "bulk")? else {
                return incomplete;
            };
            let length = usize::try_from(length).ok().filter(|length| *length <= REDIS_ARG_BYTES_MAX);
            let length = length.ok_or_else(|| ProtocolError::new("invalid bulk length"))?;
            if self.is_unauthenticated
                && (length > Self::PRE_AUTH_ARG_BYTES_MAX || after + length > Self::PRE_AUTH_REQUEST_BYTES_MAX)
            {
                return Err(ProtocolError::new("unauthenticated bulk length"));
            }
            if length > Self::ARG_BYTES_MAX {
                let max = Self::ARG_BYTES_MAX;
                return Err(ProtocolError::too_large(format!("invalid bulk length: at most {max} bytes")));
            }
            let end = after + length + 2;
            if end > Self::REQUEST_BYTES_MAX {
                let max = Self::REQUEST_BYTES_MAX;
                return Err(ProtocolError::too_large(format!("invalid bulk length: request exceeds {max} bytes")));
            }
            if buffer.len() < end {
                return incomplete;
            }
            if &buffer[end - 2..end] != b"\r\n" {
                let problem = "invalid bulk length: no line break after the declared number of bytes";
                return Err(ProtocolError::new(problem));
            }
            (args_left, offset) = (args_left - 1, end);
        }
        Ok(FrameStatus::Complete(offset))
    }

    /// Parses the number on the line that starts at `from`, and returns it with the offset of the next line. Returns
    /// `None` if the line is incomplete.
    fn parse_length(bytes: &[u8], from: usize, label: &str, kind: &str) -> Result<Option<(i64, usize)>, ProtocolError> {
        let line = &bytes[from..];
        let line = &line[..line.len().min(Self::LENGTH_LINE_BYTES_MAX)];
        let Some(digits) = line.windows(2).position(|pair| pair == b"\r\n") else {
            if line.len() == Self::LENGTH_LINE_BYTES_MAX {
                return Err(ProtocolError::new(format!("too big {kind} count string")));
            }
            return Ok(None);
        };
        let number = parse_canonical_integer(&line[..digits]);
        let number = number.ok_or_else(|| ProtocolError::new(format!("invalid {label}")))?;
        Ok(Some((number, from + digits + 2)))
    }

    /// Removes the first array from `buffer`. The array must be complete and within all limits.
    fn take_array(buffer: &mut BytesMut) -> Result<Request, ProtocolError> {
        let not_an_array = || ProtocolError::new("not an array of bulk strings");
        let (frame, _, _) = decode_bytes_mut(buffer).map_err(|_| not_an_array())?.ok_or_else(not_an_array)?;
        let BytesFrame::Array(frames) = frame else { return Err(not_an_array()) };
        let word = |frame| match frame {
            BytesFrame::BulkString(word) => Ok(word),
            _ => Err(not_an_array()),
        };
        let argv = frames.into_iter().map(word).collect::<Result<Vec<_>, _>>()?;
        Ok(Request { argv })
    }

    /// Scans for the end of an inline command.
    fn scan_inline(&self, buffer: &[u8]) -> Result<FrameStatus, ProtocolError> {
        let from = if let ScanProgress::Inline(progress) = self.progress { progress } else { 0 };
        let end = buffer[from..].iter().position(|byte| *byte == b'\n').map(|offset| from + offset + 1);
        let max = if self.is_unauthenticated { Self::PRE_AUTH_REQUEST_BYTES_MAX } else { Self::INLINE_BYTES_MAX };
        if end.unwrap_or(buffer.len()) > max {
            return Err(ProtocolError::new(format!("too big inline request: the limit is {max} bytes")));
        }
        Ok(end.map_or(FrameStatus::Incomplete(ScanProgress::Inline(buffer.len())), FrameStatus::Complete))
    }

    /// Test helper that decodes input split into chunks. Returns all requests and the final error, if any.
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

/// Parses an integer in Redis's canonical form, with no plus sign or leading zeros.
pub(crate) fn parse_canonical_integer(text: &[u8]) -> Option<i64> {
    /// The maximum length of an `i64` in decimal: a sign and 19 digits.
    const DIGITS_MAX: usize = 20;
    if text.len() > DIGITS_MAX {
        return None;
    }
    let number: i64 = std::str::from_utf8(text).ok()?.parse().ok()?;
    let digits = text.strip_prefix(b"-").unwrap_or(text);
    let canonical = text == b"0" || matches!(digits.first(), Some(b'1'..=b'9'));
    canonical.then_some(number)
}

#[cfg(test)]
mod tests;
