//! Decodes requests: arrays of bulk strings, or inline commands as people type them.

mod inline;

use bytes::{Buf, Bytes, BytesMut};
pub(crate) use inline::hex_digit;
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
    pub fn detached(&self) -> Self {
        Self { words: self.words.iter().map(|word| Bytes::copy_from_slice(word)).collect() }
    }
}

/// Takes requests off the bytes of a connection.
///
/// It remembers how far it has looked, so that bytes that trickle in are looked at once. So between two calls, only
/// append to its buffer.
#[derive(Debug, Default)]
pub struct Decoder {
    seen: Seen,
    /// The client did not log in yet, and gets only as much memory as that needs.
    login_only: bool,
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
enum Seen {
    /// Nothing of it.
    #[default]
    Nothing,
    /// So many bytes of an inline command, without the end of its line.
    Inline(usize),
    /// The header of an array, and its words before the byte `at`.
    Array { words_left: usize, at: usize },
}

/// What is at the front of the buffer.
enum Front {
    /// A request whose end did not come yet.
    Unfinished(Seen),
    /// So many bytes without a word: an empty line or array.
    Empty(usize),
    /// A request of so many bytes.
    Whole(usize),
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
    pub const LOGIN_WORDS_MAX: usize = 16;
    /// The longest word of a request before the client has logged in, in bytes, as in Redis.
    pub const LOGIN_WORD_BYTES_MAX: usize = 16 * 1024;
    /// The most bytes of a request before the client has logged in.
    pub const LOGIN_REQUEST_BYTES_MAX: usize = 32 * 1024;
    /// The longest line that declares a length, in bytes. A sign, 19 digits and the line break fit.
    const LENGTH_LINE_MAX: usize = 32;

    /// Sets whether the client must log in first. Until it has, its requests get little memory.
    pub fn limit_to_login(&mut self, login_only: bool) {
        self.login_only = login_only;
    }

    /// Takes the next complete request off `buffer`. None: more bytes are needed.
    ///
    /// Refuses a request as soon as it declares a length beyond a bound, before the bytes have come.
    pub fn next(&mut self, buffer: &mut BytesMut) -> Result<Option<Request>, ProtocolError> {
        loop {
            let Some(first) = buffer.first() else { return Ok(None) };
            let is_array = *first == b'*';
            let front = if is_array { self.array(buffer)? } else { self.line(buffer)? };
            self.seen = Seen::Nothing;
            match front {
                Front::Unfinished(seen) => {
                    self.seen = seen;
                    return Ok(None);
                }
                Front::Empty(bytes) => buffer.advance(bytes),
                Front::Whole(_) if is_array => return Self::take_array(buffer).map(Some),
                Front::Whole(bytes) => {
                    let line = buffer.split_to(bytes);
                    let words = inline::split(&line)?;
                    if !words.is_empty() {
                        return Ok(Some(Request { words }));
                    }
                }
            }
        }
    }

    /// Looks for the end of an array, and checks each declared length.
    fn array(&self, buffer: &[u8]) -> Result<Front, ProtocolError> {
        let (mut words_left, mut at) = match self.seen {
            Seen::Array { words_left, at } => (words_left, at),
            Seen::Nothing | Seen::Inline(_) => {
                let Some((count, after)) = Self::length(buffer, 1, "multibulk length", "mbulk")? else {
                    return Ok(Front::Unfinished(Seen::Nothing));
                };
                // Redis ignores an array without words.
                let Ok(count) = usize::try_from(count) else { return Ok(Front::Empty(after)) };
                match count {
                    0 => return Ok(Front::Empty(after)),
                    _ if self.login_only && count > Self::LOGIN_WORDS_MAX => {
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
            let unfinished = Ok(Front::Unfinished(Seen::Array { words_left, at }));
            let Some(sign) = buffer.get(at) else { return unfinished };
            if *sign != b'$' {
                return Err(ProtocolError::new(format!("expected '$', got '{}'", sign.escape_ascii())));
            }
            let Some((length, after)) = Self::length(buffer, at + 1, "bulk length", "bulk")? else { return unfinished };
            let length = usize::try_from(length).unwrap_or(usize::MAX);
            if self.login_only
                && (length > Self::LOGIN_WORD_BYTES_MAX || after + length > Self::LOGIN_REQUEST_BYTES_MAX)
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
                return unfinished;
            }
            if &buffer[end - 2..end] != b"\r\n" {
                return Err(ProtocolError::new(
                    "invalid bulk length: no line break after the declared number of bytes",
                ));
            }
            (words_left, at) = (words_left - 1, end);
        }
        Ok(Front::Whole(at))
    }

    /// The number in the line that begins at `from`, and where the next line begins. None: the end of the line did not
    /// come yet.
    fn length(buffer: &[u8], from: usize, what: &str, short: &str) -> Result<Option<(i64, usize)>, ProtocolError> {
        let line = &buffer[from..];
        let line = &line[..line.len().min(Self::LENGTH_LINE_MAX)];
        let Some(digits) = line.windows(2).position(|pair| pair == b"\r\n") else {
            if line.len() == Self::LENGTH_LINE_MAX {
                return Err(ProtocolError::new(format!("too big {short} count string")));
            }
            return Ok(None);
        };
        let number = canonical_integer(&line[..digits]);
        let number = number.ok_or_else(|| ProtocolError::new(format!("invalid {what}")))?;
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
    fn line(&self, buffer: &[u8]) -> Result<Front, ProtocolError> {
        let from = if let Seen::Inline(seen) = self.seen { seen } else { 0 };
        let end = buffer[from..].iter().position(|byte| *byte == b'\n').map(|offset| from + offset + 1);
        let max = if self.login_only { Self::LOGIN_REQUEST_BYTES_MAX } else { Self::INLINE_BYTES_MAX };
        if end.unwrap_or(buffer.len()) > max {
            return Err(ProtocolError::new(format!("too big inline request: the limit is {max} bytes")));
        }
        Ok(end.map_or(Front::Unfinished(Seen::Inline(buffer.len())), Front::Whole))
    }

    /// For tests: decodes bytes that come in pieces. Returns all requests, and the error at the end, if any.
    #[doc(hidden)]
    pub fn decode_pieces<'a>(pieces: impl IntoIterator<Item = &'a [u8]>) -> (Vec<Request>, Option<String>) {
        let (mut decoder, mut buffer, mut requests) = (Self::default(), BytesMut::new(), Vec::new());
        for piece in pieces {
            buffer.extend_from_slice(piece);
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
pub(crate) fn canonical_integer(text: &[u8]) -> Option<i64> {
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
