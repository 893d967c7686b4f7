//! The JSON messages on the WebSocket.

use std::collections::VecDeque;

use axum::http::StatusCode;
use leasehold_proto::v1;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::calls::locks::{LossPoll, hold_label};
use crate::http::v1::body;
use crate::http::v1::error::HttpError;
use crate::http::v1::hold::{parse_end_hold_request, parse_hold_request, parse_loss_poll};
use crate::multiplexer::RequestKind;

/// No further responses are added to a message once it reaches this size. Its last response may take it over the limit.
const MESSAGE_TARGET_BYTES: usize = 256 * 1024;

/// One element of a client's message.
#[derive(Debug, Deserialize)]
pub(super) struct Request {
    #[serde(rename = "n")]
    pub(super) id: u64,
    call: CallName,
    /// Parsed later, so that an invalid body fails only its own request.
    body: Option<Box<RawValue>>,
}

#[derive(Debug, Clone, Copy, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum CallName {
    Hold,
    AwaitLoss,
    Release,
    Ping,
    /// A call that a newer client may send. Only that request fails, and the connection stays open.
    #[serde(other)]
    Unknown,
}

#[expect(clippy::large_enum_variant, reason = "it is never stored, and boxing would allocate for every hold")]
pub(super) enum Operation {
    Hold(v1::HoldRequest),
    AwaitLoss(LossPoll),
    Release(v1::EndHoldRequest),
}

pub(super) fn parse_requests(message: &[u8]) -> Result<Vec<Request>, serde_json::Error> {
    serde_json::from_slice(message)
}

impl Request {
    pub(super) fn kind(&self) -> RequestKind {
        match self.call {
            CallName::Ping => RequestKind::Ping,
            CallName::Release => RequestKind::Release,
            CallName::Hold | CallName::AwaitLoss | CallName::Unknown => RequestKind::Other,
        }
    }

    /// Parses the body of a request that is not a ping. Returns the call's metric label and the operation.
    pub(super) fn into_operation(self) -> (&'static str, Result<Operation, HttpError>) {
        let fields = || body::parse(self.body.as_deref().map_or("", RawValue::get).as_bytes());
        match self.call {
            CallName::Ping => unreachable!("the multiplexer responds to pings"),
            CallName::Hold => match fields().and_then(|fields| Ok(parse_hold_request(fields)?)) {
                Ok(hold) => (hold_label(hold.wait_ms() > 0, hold.token != 0), Ok(Operation::Hold(hold))),
                Err(error) => ("hold", Err(error)),
            },
            CallName::AwaitLoss => {
                ("loss_wait", fields().and_then(|fields| Ok(Operation::AwaitLoss(parse_loss_poll(fields)?))))
            }
            CallName::Release => {
                ("end_hold", fields().and_then(|fields| Ok(Operation::Release(parse_end_hold_request(fields)?))))
            }
            CallName::Unknown => ("unknown", Err(HttpError::UnknownOperation)),
        }
    }
}

/// Unsent responses, serialized into comma-separated batches of one message each.
#[derive(Default)]
pub(super) struct ResponseBuffer {
    batches: VecDeque<Vec<u8>>,
}

#[derive(Serialize)]
struct Response<'a, T> {
    #[serde(rename = "n")]
    id: u64,
    status: u16,
    body: &'a T,
}

impl ResponseBuffer {
    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    pub(super) fn size_bytes(&self) -> usize {
        self.batches.iter().map(Vec::len).sum()
    }

    pub(super) fn push<T: Serialize>(&mut self, id: u64, status: StatusCode, body: &T) {
        match self.batches.back_mut() {
            Some(batch) if batch.len() < MESSAGE_TARGET_BYTES => batch.push(b','),
            _ => self.batches.push_back(Vec::with_capacity(1024)),
        }
        let batch = self.batches.back_mut().expect("a list was just added");
        serde_json::to_writer(batch, &Response { id, status: status.as_u16(), body }).expect("all keys are strings");
    }

    pub(super) fn push_error(&mut self, id: u64, error: &HttpError) {
        let (status, body) = error.to_json();
        self.push(id, status, &body);
    }

    /// Removes the oldest batch and returns it as a message. If the buffer is empty, the message has no responses.
    pub(super) fn next_message(&mut self, is_leader: bool) -> String {
        let start = if is_leader { r#"{"leader":true,"responses":["# } else { r#"{"leader":false,"responses":["# };
        let batch = self.batches.pop_front().unwrap_or_default();
        [start, str::from_utf8(&batch).expect("serde_json writes UTF-8"), "]}"].concat()
    }
}
