use bytes::{BufMut, Bytes, BytesMut};

/// The RESP version of a connection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Protocol {
    /// The default for new connections.
    #[default]
    Resp2,
    /// Selected by `HELLO 3`.
    Resp3,
}

/// A reply that can be encoded in either RESP version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    Nil,
    /// A null array, which RESP2 encodes differently from a null string.
    NilArray,
    /// A simple string, such as `+OK`. Line breaks are encoded as spaces.
    Status(String),
    /// An error that starts with its code, as in `ERR …`. Line breaks are encoded as spaces.
    Error(String),
    Integer(i64),
    /// A bulk string.
    Bulk(Bytes),
    Array(Vec<Reply>),
    /// A map, encoded as a flat array in RESP2.
    Map(Vec<(Reply, Reply)>),
    /// A message for a subscriber, encoded as an array in RESP2.
    Push(Vec<Reply>),
    /// Several replies to one command.
    Multiple(Vec<Reply>),
    /// A placeholder for the fencing token of the key with this index, which an acquire has only once it is committed.
    Token(usize),
}

impl Reply {
    /// Returns `+OK`.
    #[must_use]
    pub fn ok() -> Self {
        Self::Status("OK".into())
    }

    /// Returns `text` as a bulk string.
    #[must_use]
    pub fn text(text: impl Into<String>) -> Self {
        Self::Bulk(Bytes::from(text.into()))
    }

    /// Returns an error for a command that Redis may accept.
    pub fn unsupported(text: impl std::fmt::Display) -> Self {
        Self::Error(format!("{} {text}", crate::ERROR_CODE))
    }

    /// Returns an error with the code `ERR`, for a command that Redis rejects too.
    pub(crate) fn err(text: impl std::fmt::Display) -> Self {
        Self::Error(format!("ERR {text}"))
    }

    /// Replaces each [`Self::Token`] by the reply for its key.
    pub fn replace_tokens(&mut self, replacement: &mut impl FnMut(usize) -> Self) {
        match self {
            Self::Token(key) => *self = replacement(*key),
            Self::Array(items) => items.iter_mut().for_each(|item| item.replace_tokens(replacement)),
            _ => {}
        }
    }

    /// Appends the encoded reply to `out`.
    ///
    /// The `redis_protocol` crate, which decodes requests, also has an encoder. It is not used because it is fallible
    /// and emits maps in hash order.
    pub fn encode(&self, protocol: Protocol, out: &mut BytesMut) {
        match self {
            Self::Nil if protocol == Protocol::Resp2 => out.put_slice(b"$-1\r\n"),
            Self::NilArray if protocol == Protocol::Resp2 => out.put_slice(b"*-1\r\n"),
            Self::Nil | Self::NilArray => out.put_slice(b"_\r\n"),
            Self::Status(text) => write_line(b'+', text, out),
            Self::Error(text) => write_line(b'-', text, out),
            Self::Token(_) => Self::unsupported("internal error: the fencing token is missing").encode(protocol, out),
            Self::Integer(number) => write_header(b':', number, out),
            Self::Bulk(bytes) => {
                write_header(b'$', bytes.len(), out);
                out.put_slice(bytes);
                out.put_slice(b"\r\n");
            }
            Self::Array(items) => {
                write_header(b'*', items.len(), out);
                items.iter().for_each(|item| item.encode(protocol, out));
            }
            Self::Push(items) => {
                write_header(if protocol == Protocol::Resp2 { b'*' } else { b'>' }, items.len(), out);
                items.iter().for_each(|item| item.encode(protocol, out));
            }
            Self::Multiple(replies) => replies.iter().for_each(|reply| reply.encode(protocol, out)),
            Self::Map(pairs) => {
                match protocol {
                    Protocol::Resp2 => write_header(b'*', 2 * pairs.len(), out),
                    Protocol::Resp3 => write_header(b'%', pairs.len(), out),
                }
                for (key, value) in pairs {
                    key.encode(protocol, out);
                    value.encode(protocol, out);
                }
            }
        }
    }
}

fn write_header(type_byte: u8, number: impl std::fmt::Display, out: &mut BytesMut) {
    out.put_u8(type_byte);
    out.put_slice(number.to_string().as_bytes());
    out.put_slice(b"\r\n");
}

/// Writes `text` as one line, replacing line breaks with spaces. Otherwise, client-supplied text that contains a line
/// break could inject forged replies into another client's connection.
fn write_line(type_byte: u8, text: &str, out: &mut BytesMut) {
    out.put_u8(type_byte);
    out.extend(text.bytes().map(|byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { byte }));
    out.put_slice(b"\r\n");
}

#[cfg(test)]
mod tests;
