//! Limits the size of each request message of all gRPC services.
//!
//! tonic's own limit fails with `OUT_OF_RANGE` and no details. gRPC's code for this is `RESOURCE_EXHAUSTED`, and a
//! client that repeats calls with an unexpected code would send the same message forever.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use axum::Router;
use axum::body::{Body, HttpBody};
use axum::extract::{Request, State};
use axum::middleware::map_request_with_state;
use axum::response::Response;
use bytes::Bytes;
use hyper::body::Frame;

use super::gzip::{self, PREFIX_BYTES};
use crate::error::CallError;
use crate::error::status::to_status;

/// Returns the limit for the method with this path.
type MessageBytesMax = fn(&str) -> usize;

/// Also decompresses requests. Must be applied before `with_throttling`, which determines the quota class of the
/// connection, and which hides the errors of a release's body.
pub(crate) fn with_size_limit(routes: Router, bytes_max: MessageBytesMax) -> Router {
    routes.layer(map_request_with_state(bytes_max, limit_request))
}

async fn limit_request(State(bytes_max): State<MessageBytesMax>, request: Request) -> Result<Request, Response> {
    let scanner = PrefixScanner::new(bytes_max(request.uri().path()));
    let request = gzip::decompress_request(request).map_err(|response| *response)?;
    Ok(request.map(|body| Body::new(LimitedBody { body, scanner })))
}

/// Passes on the messages before the first one that is too large, without copying them, and then fails.
struct LimitedBody {
    body: Body,
    scanner: PrefixScanner,
}

impl HttpBody for LimitedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if self.scanner.is_exceeded() {
            let error = CallError::RequestTooLarge { max: self.scanner.bytes_max };
            return Poll::Ready(Some(Err(axum::Error::new(to_status(&error)))));
        }
        let mut frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if let Some(Ok(frame)) = &mut frame
            && let Some(chunk) = frame.data_mut()
        {
            chunk.truncate(self.scanner.scan(chunk));
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        !self.scanner.is_exceeded() && self.body.is_end_stream()
    }
}

/// Finds the length prefixes in a body, however that is split into chunks.
struct PrefixScanner {
    bytes_max: usize,
    /// The number of bytes of the next prefix that have arrived.
    prefix_len: usize,
    /// The last four bytes of that prefix so far.
    length: u32,
    /// The number of bytes of the current message that are still to come.
    remaining: usize,
}

impl PrefixScanner {
    fn new(bytes_max: usize) -> Self {
        Self { bytes_max, prefix_len: 0, length: 0, remaining: 0 }
    }

    fn is_exceeded(&self) -> bool {
        self.remaining > self.bytes_max
    }

    /// Returns how much of `chunk` may be decoded. The prefix of a message that is too large stays incomplete.
    fn scan(&mut self, chunk: &[u8]) -> usize {
        let mut offset = 0;
        loop {
            let skipped = self.remaining.min(chunk.len() - offset);
            self.remaining -= skipped;
            offset += skipped;
            let Some(&byte) = chunk.get(offset) else { return offset };
            self.length = (self.length << 8) | u32::from(byte);
            self.prefix_len += 1;
            if self.prefix_len == PREFIX_BYTES {
                (self.prefix_len, self.remaining) = (0, self.length as usize);
                if self.is_exceeded() {
                    return offset;
                }
            }
            offset += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scan_stops_inside_the_first_oversized_prefix_for_any_chunk_size() {
        let message = |length: u8| [&[1, 0, 0, 0, length][..], &vec![0xff; length.into()]].concat();
        let body = [message(8), message(0), message(3), message(9), message(1)].concat();
        for chunk_size in 1..=body.len() {
            let (mut scanner, mut passed) = (PrefixScanner::new(8), 0);
            for chunk in body.chunks(chunk_size) {
                if !scanner.is_exceeded() {
                    passed += scanner.scan(chunk);
                }
            }
            assert_eq!((passed, scanner.is_exceeded()), (13 + 5 + 8 + 4, true), "chunks of {chunk_size}");
        }
    }
}
