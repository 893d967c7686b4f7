//! The fuzz target for the bytes that a client sends on the WebSocket.

use std::io::{self, Cursor, Read, Write};

use leasehold_state_machine::Limits;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocket};

use super::message::{self, Operation, ResponseBuffer};
use super::task;
use crate::http::v1::error::HttpError;
use crate::multiplexer::RequestKind;
use crate::validate;

/// A fake socket that reads from the fuzz input and discards writes.
struct InputSocket<'a>(Cursor<&'a [u8]>);

impl Read for InputSocket<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}

impl Write for InputSocket<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Decodes frames and their requests, and checks that the error responses form valid JSON. Returns whether any request
/// was valid.
pub(crate) fn fuzz_messages(data: &[u8]) -> bool {
    let mut socket =
        WebSocket::from_raw_socket(InputSocket(Cursor::new(data)), Role::Server, Some(task::websocket_config()));
    let (mut responses, mut has_valid) = (ResponseBuffer::default(), false);
    while let Ok(message) = socket.read() {
        for request in message::parse_requests(&message.into_data()).unwrap_or_default() {
            let n = request.id;
            let is_ping = request.kind() == RequestKind::Ping;
            match if is_ping { Ok(()) } else { request.into_operation().1.and_then(validate_operation) } {
                Ok(()) => has_valid = true,
                Err(error) => responses.push_error(n, &error),
            }
        }
    }
    while !responses.is_empty() {
        let message = responses.next_message(true);
        assert!(serde_json::from_str::<serde_json::Value>(&message).is_ok(), "{message}");
    }
    has_valid
}

fn validate_operation(operation: Operation) -> Result<(), HttpError> {
    match operation {
        Operation::Hold(hold) => {
            let limits = Limits::default();
            let hold = validate::hold_request(hold, "default".into(), None, limits.wait_ms_max)?;
            validate::check_acquire(&hold.acquire, &limits).map_err(|invalid| HttpError::Call(invalid.into()))
        }
        Operation::AwaitLoss(_) => Ok(()),
        Operation::Release(release) => Ok(validate::hold_id(&release.id).map(drop)?),
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    // The mask is zero, so mutations of the payload stay readable.
    let frame = |first_byte: u8, text: &str| {
        let length = u16::try_from(text.len()).expect("seeds are short").to_be_bytes();
        [&[first_byte, 0xfe], &length[..], &[0; 4], text.as_bytes()].concat()
    };
    let id = r#""id":"00112233445566778899aabbccddeeff""#;
    let locks = r#""locks":["a",{"name":"b","permits":1,"limit":5}],"owner":"o","ttl_ms":900,"wait_ms":0,"send":1"#;
    let hold = format!(r#"[{{"n":1,"call":"hold","body":{{{id},{locks}}}}},"#);
    let release = format!(r#"{{"n":2,"call":"release","body":{{{id}}}}},{{"n":3,"call":"other"}}]"#);
    vec![
        frame(0x81, &format!("{hold}{release}")),
        [frame(0x01, &hold), frame(0x89, ""), frame(0x80, &release)].concat(),
    ]
}
