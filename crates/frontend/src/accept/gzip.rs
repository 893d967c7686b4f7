//! Decompresses the requests of all gRPC services. Responses are never compressed.
//!
//! tonic can only decompress up to a limit per service. An unauthenticated client could then make the node buffer a
//! thousand times as much as `read_throttle` allows it to send, so the limit here depends on the connection.

use std::io::Read as _;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use axum::http::HeaderValue;
use axum::response::Response;
use bytes::{BufMut as _, Bytes, BytesMut};
use flate2::bufread::MultiGzDecoder;
use futures_util::{Stream, StreamExt as _};
use tonic::Status;

use super::call_limits::{ConnectionInfo, REQUEST_BYTES_MAX};
use super::read_throttle::UNTHROTTLED_BYTES;
use super::slots::ConnectionSlot;
use crate::auth::QuotaClass;
use crate::error::CallError;
use crate::error::status::to_status;

const ENCODING_HEADER: &str = "grpc-encoding";
/// Each message starts with a flag, which is 1 if it is compressed, and its length as a big-endian `u32`.
pub(super) const PREFIX_BYTES: usize = 5;

/// Fails with the response to a request whose compression is not supported.
pub(super) fn decompress_request(mut request: Request) -> Result<Request, Box<Response>> {
    match request.headers_mut().remove(ENCODING_HEADER) {
        None => Ok(request),
        Some(encoding) if encoding == "identity" => Ok(request),
        Some(encoding) if encoding == "gzip" => {
            let connection = request.extensions().get::<ConnectionInfo>().expect("the server attaches the connection");
            let slot = Arc::clone(&connection.slot);
            Ok(request.map(|body| Body::from_stream(decompress_messages(body, slot))))
        }
        Some(encoding) => {
            let status =
                Status::unimplemented(format!("the compression {encoding:?} is not supported: use gzip or none"));
            let mut response: Response = status.into_http();
            response.headers_mut().insert("grpc-accept-encoding", HeaderValue::from_static("gzip,identity"));
            Err(Box::new(response))
        }
    }
}

/// Yields each message of `body` uncompressed, with its prefix.
fn decompress_messages(body: Body, slot: Arc<ConnectionSlot>) -> impl Stream<Item = Result<Bytes, Status>> {
    async_stream::try_stream! {
        let (mut chunks, mut buffer) = (body.into_data_stream(), BytesMut::new());
        while let Some(chunk) = chunks.next().await {
            buffer.put(chunk.map_err(|error| Status::from_error(error.into_inner()))?);
            while let Some(message) = take_message(&mut buffer)? {
                // A client may leave single messages uncompressed. tonic rejects any other flag.
                yield if message[0] == 1 { decompress(&message[PREFIX_BYTES..], slot.quota_class())? } else { message };
            }
        }
        if !buffer.is_empty() {
            Err(Status::internal("the request ends inside a message"))?;
        }
    }
}

/// Removes the first message from `buffer`, with its prefix, if it is complete.
fn take_message(buffer: &mut BytesMut) -> Result<Option<Bytes>, Status> {
    let Some(&[_flag, ref length @ ..]) = buffer.first_chunk::<PREFIX_BYTES>() else { return Ok(None) };
    let length = u32::from_be_bytes(*length) as usize;
    if length > REQUEST_BYTES_MAX {
        return Err(too_large());
    }
    Ok((buffer.len() >= PREFIX_BYTES + length).then(|| buffer.split_to(PREFIX_BYTES + length).freeze()))
}

/// Returns the uncompressed message with its prefix. Stops at the limit, however much `compressed` would expand to.
fn decompress(compressed: &[u8], quota_class: QuotaClass) -> Result<Bytes, Status> {
    let is_authenticated = quota_class != QuotaClass::Unauthenticated;
    let bytes_max = if is_authenticated { REQUEST_BYTES_MAX } else { UNTHROTTLED_BYTES };
    let mut message = vec![0; PREFIX_BYTES];
    let length = MultiGzDecoder::new(compressed)
        .take(bytes_max as u64 + 1)
        .read_to_end(&mut message)
        .map_err(|error| Status::internal(format!("the request is not valid gzip: {error}")))?;
    if length > bytes_max {
        let needs_token =
            || format!("a compressed request of more than {bytes_max} bytes requires a valid access token");
        return Err(if is_authenticated { too_large() } else { Status::unauthenticated(needs_token()) });
    }
    message[1..PREFIX_BYTES].copy_from_slice(&(length as u32).to_be_bytes());
    Ok(message.into())
}

fn too_large() -> Status {
    to_status(&CallError::RequestTooLarge { max: REQUEST_BYTES_MAX })
}
