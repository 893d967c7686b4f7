//! Reads and parses request bodies.

use axum::RequestExt;
use axum::body::{Bytes, HttpBody};
use axum::extract::Request;
use axum::http::StatusCode;
use axum::http::header::CONTENT_ENCODING;
use leasehold_platform::settings;
use serde_json::{Map, Value};
use tokio::time::{Instant, timeout_at};

use super::error::HttpError;
use super::fields::{JsonFields, describe_type};

/// Maximum size of a request body. Large enough for 64 locks with long names.
pub(super) const BODY_BYTES_MAX: usize = 256 * 1024;

/// Reads a request body, which must be a JSON object or empty. `Content-Type` is ignored, because many clients send the
/// wrong one.
pub(super) async fn read(request: Request, deadline: Instant) -> Result<JsonFields, HttpError> {
    let encoding = request.headers().get(CONTENT_ENCODING);
    if encoding.is_some_and(|encoding| !encoding.as_bytes().eq_ignore_ascii_case(b"identity")) {
        return Err(HttpError::CompressedBody);
    }
    if request.body().size_hint().lower() > BODY_BYTES_MAX as u64 {
        return Err(HttpError::BodyTooLarge { max: BODY_BYTES_MAX });
    }
    let body = timeout_at(deadline, request.extract::<Bytes, _>()).await.map_err(|_| HttpError::BodyTimeout)?;
    let body = body.map_err(|rejection| match rejection.status() {
        StatusCode::PAYLOAD_TOO_LARGE => HttpError::BodyTooLarge { max: BODY_BYTES_MAX },
        _ => HttpError::IncompleteBody(rejection.body_text()),
    })?;
    parse(&body)
}

/// Parses a JSON object in any text encoding that editors and shells commonly produce.
pub(super) fn parse(body: &[u8]) -> Result<JsonFields, HttpError> {
    let text = settings::decode_text(body).map_err(|error| HttpError::InvalidJson(error.to_string()))?;
    if text.trim().is_empty() {
        return Ok(JsonFields::new(String::new(), Map::new()));
    }
    match serde_json::from_str(&text) {
        Ok(Value::Object(object)) => Ok(JsonFields::new(String::new(), object)),
        Ok(other) => Err(HttpError::InvalidJson(format!("it is {}", describe_type(&other)))),
        // serde_json stops at the first fault, so a lone surrogate in what it has read is that fault.
        Err(error) if error.is_syntax() && has_lone_surrogate(bytes_read(&text, &error)) => {
            Err(HttpError::LoneSurrogate { line: error.line(), column: error.column() })
        }
        Err(error) => Err(HttpError::InvalidJson(error.to_string())),
    }
}

/// Returns the start of `text` up to the position of `error`.
fn bytes_read<'a>(text: &'a str, error: &serde_json::Error) -> &'a [u8] {
    let earlier_lines = text.split_inclusive('\n').take(error.line().saturating_sub(1));
    let end = earlier_lines.map(str::len).sum::<usize>() + error.column();
    &text.as_bytes()[..end.min(text.len())]
}

/// Returns whether a `\u` escape in `json` is half of a UTF-16 surrogate pair, without the other half next to it.
fn has_lone_surrogate(mut json: &[u8]) -> bool {
    // The code unit of each `\u` escape, and 0 for anything else.
    let mut units: Vec<u16> = Vec::new();
    loop {
        let mut unit = [0; 2];
        json = match json {
            [] => return String::from_utf16(&units).is_err(),
            [b'\\', b'u', a, b, c, d, rest @ ..] => {
                if hex::decode_to_slice([*a, *b, *c, *d], &mut unit).is_err() {
                    unit = [0; 2];
                }
                rest
            }
            [b'\\', _, rest @ ..] | [_, rest @ ..] => rest,
        };
        units.push(u16::from_be_bytes(unit));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_accepts_bom_utf16_and_empty_body() {
        let json = r#"{"ttl_ms": 5}"#;
        let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>();
        for body in [
            json.as_bytes().to_vec(),
            format!("\u{feff}{json}\r\n").into_bytes(),
            utf16(json),
            utf16(&format!("\u{feff}{json}")),
        ] {
            assert_eq!(parse(&body).unwrap().take_u64("ttl_ms"), Ok(Some(5)), "{body:?}");
        }
        for empty in ["", " \n", "{}"] {
            parse(empty.as_bytes()).unwrap().finish().unwrap();
        }
    }

    #[test]
    fn non_object_body_is_rejected_with_cause() {
        for (body, expected) in [
            (&b"lock=orders"[..], "line 1 column 1"),
            (b"{\"lock\": }", "line 1 column 10"),
            (b"[1]", "it is a list"),
            (b"{\"a\": \"\xff\"}", "UTF-8"),
            (br#"{"a": "\ud83d"}"#, "half of a UTF-16 surrogate pair, at line 1 column 14"),
            (br#"{"a": "\ud83d\u0041"}"#, "half of a UTF-16 surrogate pair"),
            (br#"{"a": "\ude00"}"#, "half of a UTF-16 surrogate pair"),
            (br#"{"a": "\uzzzz"}"#, "not a JSON object: invalid escape"),
            (b"{\n\"a\": \"\\ud83d\"}", "half of a UTF-16 surrogate pair, at line 2"),
            (br#"{"a": "\ud83d\ude00", }"#, "not a JSON object: trailing comma"),
            (br#"{"a": "\\ud83d", }"#, "not a JSON object: trailing comma"),
            (br#"{"a" "\ud83d"}"#, "not a JSON object: expected `:`"),
        ] {
            let error = parse(body).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
        assert!(parse("[".repeat(100_000).as_bytes()).is_err(), "deep nesting is rejected");
    }
}
