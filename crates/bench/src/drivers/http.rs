//! The subset of HTTP/1.1 needed to drive the HTTP lock APIs.

use std::collections::HashMap;
use std::time::Duration;

use bytes::BytesMut;
use leasehold_platform::random;
use rand::RngExt;

use super::client_state::{ClientState, Reply, Request};
use super::leasehold_apis::{DAPR_STORE, OWNER};
use super::pipeline::WireCodec;

/// Limit on the size of a response body. Expected responses are much smaller.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// A JSON lock API. Encodes requests and decodes responses for one HTTP connection.
pub(crate) enum HttpApi {
    Dapr {
        expiry_s: i32,
    },
    Hold {
        ttl_ms: u128,
        /// The first half of every hold id on this connection.
        id_prefix: u64,
        /// Number of holds started so far, per lock.
        hold_counts: HashMap<String, u64>,
    },
}

impl HttpApi {
    pub(crate) fn new_hold_api(ttl: Duration) -> Self {
        Self::Hold { ttl_ms: ttl.as_millis(), id_prefix: random::rng().random(), hold_counts: HashMap::new() }
    }

    /// Returns the path and body of a request. Benchmark lock names never need JSON escaping.
    fn path_and_body(&mut self, request: Request, lock: &str) -> (String, String) {
        match (self, request) {
            (Self::Dapr { expiry_s }, Request::Acquire) => {
                let body = format!(r#"{{"resourceId":"{lock}","lockOwner":"{OWNER}","expiryInSeconds":{expiry_s}}}"#);
                (format!("/v1.0-alpha1/lock/{DAPR_STORE}"), body)
            }
            (Self::Dapr { .. }, Request::Release) => {
                let body = format!(r#"{{"resourceId":"{lock}","lockOwner":"{OWNER}"}}"#);
                (format!("/v1.0-alpha1/unlock/{DAPR_STORE}"), body)
            }
            (Self::Hold { ttl_ms, id_prefix, hold_counts }, Request::Acquire) => {
                let number = hold_counts.entry(lock.to_owned()).or_default();
                *number += 1;
                let id = hold_id(*id_prefix, lock, *number);
                let body = format!(r#"{{"id":"{id}","lock":"{lock}","owner":"{OWNER}","ttl_ms":{ttl_ms},"send":1}}"#);
                ("/v1/hold".to_owned(), body)
            }
            (Self::Hold { id_prefix, hold_counts, .. }, Request::Release) => {
                let id = hold_id(*id_prefix, lock, hold_counts.get(lock).copied().unwrap_or_default());
                ("/v1/release".to_owned(), format!(r#"{{"id":"{id}"}}"#))
            }
        }
    }

    fn parse_reply(&self, request: Request, is_ok: bool, body: &str) -> Option<Reply> {
        let (acquired, held, released) = match self {
            Self::Dapr { .. } => (r#"{"success":true}"#, r#"{"success":false}"#, r#"{"status":0}"#),
            Self::Hold { .. } => (r#"{"state":"held""#, r#"{"state":"refused""#, r#"{"released":true"#),
        };
        match request {
            Request::Acquire if body.starts_with(acquired) => Some(Reply::Acquired),
            Request::Acquire if body.starts_with(held) => Some(Reply::AlreadyHeld),
            Request::Release if body.starts_with(released) => Some(Reply::Released),
            Request::Release if is_ok => Some(Reply::NotHeld),
            _ => None,
        }
    }
}

/// Returns the id of hold `number` on `lock`. The id is unique within the benchmark, provided that the lock names on a
/// connection end in distinct numbers.
fn hold_id(id_prefix: u64, lock: &str, number: u64) -> String {
    let client_index: u64 = lock.rsplit('-').next().and_then(|number| number.parse().ok()).unwrap_or_default();
    format!("{id_prefix:016x}{client_index:08x}{number:08x}")
}

impl WireCodec for HttpApi {
    fn encode_request(&mut self, request: Request, state: &ClientState, out: &mut Vec<u8>) {
        let (path, body) = self.path_and_body(request, &state.lock_name);
        let head = format!(
            "POST {path} HTTP/1.1\r\nHost: leasehold\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n",
            body.len()
        );
        out.extend_from_slice(head.as_bytes());
        out.extend_from_slice(body.as_bytes());
    }

    fn decode_reply(&mut self, request: Request, input: &mut BytesMut) -> Result<Option<Reply>, String> {
        let Some(head_end) = input.windows(4).position(|bytes| bytes == b"\r\n\r\n") else { return Ok(None) };
        let head = String::from_utf8_lossy(&input[..head_end]).to_ascii_lowercase();
        let length = head.lines().find_map(|line| line.strip_prefix("content-length:")?.trim().parse::<usize>().ok());
        let length = length.filter(|length| *length <= RESPONSE_BYTES_MAX);
        let length = length.ok_or_else(|| format!("missing or invalid Content-Length in response: {head}"))?;
        let response_len = head_end + 4 + length;
        if input.len() < response_len {
            return Ok(None);
        }
        let response = input.split_to(response_len);
        let body = String::from_utf8_lossy(&response[head_end + 4..]);
        let reply = self.parse_reply(request, head.starts_with("http/1.1 200"), &body);
        reply.map(Some).ok_or_else(|| format!("unexpected response to {request:?}: {body}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn http_responses_are_decoded_in_order_once_complete() {
        let response = |body: &str| format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        let (first, second) = (response(r#"{"success":true}"#), response(r#"{"status":1}"#));
        let mut input = BytesMut::from(first.as_bytes());
        input.extend_from_slice(&second.as_bytes()[..second.len() - 1]);
        let mut http = HttpApi::Dapr { expiry_s: 30 };
        assert_eq!(http.decode_reply(Request::Acquire, &mut input), Ok(Some(Reply::Acquired)));
        assert_eq!(http.decode_reply(Request::Release, &mut input), Ok(None));
        input.extend_from_slice(b"}");
        assert_eq!(http.decode_reply(Request::Release, &mut input), Ok(Some(Reply::NotHeld)));
        assert!(input.is_empty());
    }
}
