//! HTTP/1.1, as much of it as the lock APIs over it need.

use std::collections::HashMap;
use std::time::Duration;

use bytes::BytesMut;
use leasehold_platform::random;
use rand::Rng;

use super::doors::{OWNER, STORE};
use super::pipeline::Dialect;
use super::seat::{Reply, Request, Seat};

/// An answer has a short head and a short body.
const ANSWER_BYTES_MAX: usize = 64 << 10;

/// What is sent over a connection.
pub(crate) struct Http {
    pub(crate) api: Api,
}

/// A lock API in JSON.
pub(crate) enum Api {
    Dapr {
        expiry_s: i32,
    },
    Hold {
        ttl_ms: u128,
        /// The first half of all ids of this connection.
        salt: u64,
        /// How many holds each lock has had.
        holds: HashMap<String, u64>,
    },
}

impl Api {
    pub(crate) fn hold(ttl: Duration) -> Self {
        Self::Hold { ttl_ms: ttl.as_millis(), salt: random::rng().random(), holds: HashMap::new() }
    }

    /// Path and body of a request. The name of a benchmark's lock has nothing in it that JSON escapes.
    fn request(&mut self, request: Request, lock: &str) -> (String, String) {
        match (self, request) {
            (Self::Dapr { expiry_s }, Request::Take) => {
                let body = format!(r#"{{"resourceId":"{lock}","lockOwner":"{OWNER}","expiryInSeconds":{expiry_s}}}"#);
                (format!("/v1.0-alpha1/lock/{STORE}"), body)
            }
            (Self::Dapr { .. }, Request::Give) => {
                let body = format!(r#"{{"resourceId":"{lock}","lockOwner":"{OWNER}"}}"#);
                (format!("/v1.0-alpha1/unlock/{STORE}"), body)
            }
            (Self::Hold { ttl_ms, salt, holds }, Request::Take) => {
                let number = holds.entry(lock.to_owned()).or_default();
                *number += 1;
                let id = hold_id(*salt, lock, *number);
                let body = format!(r#"{{"id":"{id}","lock":"{lock}","owner":"{OWNER}","ttl_ms":{ttl_ms},"send":1}}"#);
                ("/v1/hold".to_owned(), body)
            }
            (Self::Hold { salt, holds, .. }, Request::Give) => {
                let id = hold_id(*salt, lock, holds.get(lock).copied().unwrap_or_default());
                ("/v1/release".to_owned(), format!(r#"{{"id":"{id}"}}"#))
            }
        }
    }

    fn reply(&self, request: Request, is_ok: bool, body: &str) -> Option<Reply> {
        let (taken, held, given) = match self {
            Self::Dapr { .. } => (r#"{"success":true}"#, r#"{"success":false}"#, r#"{"status":0}"#),
            Self::Hold { .. } => (r#"{"state":"held""#, r#"{"state":"refused""#, r#"{"released":true"#),
        };
        match request {
            Request::Take if body.starts_with(taken) => Some(Reply::Taken),
            Request::Take if body.starts_with(held) => Some(Reply::Held),
            Request::Give if body.starts_with(given) => Some(Reply::Given),
            Request::Give if is_ok => Some(Reply::NotHeld),
            _ => None,
        }
    }
}

/// Different for each hold of a benchmark. The locks of one connection end in different numbers.
fn hold_id(salt: u64, lock: &str, number: u64) -> String {
    let seat: u64 = lock.rsplit('-').next().and_then(|number| number.parse().ok()).unwrap_or_default();
    format!("{salt:016x}{seat:08x}{number:08x}")
}

impl Dialect for Http {
    fn write(&mut self, request: Request, seat: &Seat, out: &mut Vec<u8>) {
        let (path, body) = self.api.request(request, &seat.lock);
        let head = format!(
            "POST {path} HTTP/1.1\r\nHost: leasehold\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n",
            body.len()
        );
        out.extend_from_slice(head.as_bytes());
        out.extend_from_slice(body.as_bytes());
    }

    fn read(&mut self, request: Request, input: &mut BytesMut) -> Result<Option<Reply>, String> {
        let Some(head_end) = input.windows(4).position(|bytes| bytes == b"\r\n\r\n") else { return Ok(None) };
        let head = String::from_utf8_lossy(&input[..head_end]).to_ascii_lowercase();
        let length = head.lines().find_map(|line| line.strip_prefix("content-length:")?.trim().parse::<usize>().ok());
        let length = length.filter(|length| *length <= ANSWER_BYTES_MAX);
        let length = length.ok_or_else(|| format!("missing or invalid Content-Length in response: {head}"))?;
        let whole = head_end + 4 + length;
        if input.len() < whole {
            return Ok(None);
        }
        let answer = input.split_to(whole);
        let body = String::from_utf8_lossy(&answer[head_end + 4..]);
        let reply = self.api.reply(request, head.starts_with("http/1.1 200"), &body);
        reply.map(Some).ok_or_else(|| format!("unexpected response to {request:?}: {body}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_over_http_are_read_one_by_one_and_only_when_whole() {
        let answer = |body: &str| format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        let (first, second) = (answer(r#"{"success":true}"#), answer(r#"{"status":1}"#));
        let mut input = BytesMut::from(first.as_bytes());
        input.extend_from_slice(&second.as_bytes()[..second.len() - 1]);
        let mut http = Http { api: Api::Dapr { expiry_s: 30 } };
        assert_eq!(http.read(Request::Take, &mut input), Ok(Some(Reply::Taken)));
        assert_eq!(http.read(Request::Give, &mut input), Ok(None));
        input.extend_from_slice(b"}");
        assert_eq!(http.read(Request::Give, &mut input), Ok(Some(Reply::NotHeld)));
        assert!(input.is_empty());
    }
}
