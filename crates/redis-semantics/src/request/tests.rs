use bytes::{Bytes, BytesMut};

use super::{Decoder, Request};

/// Returns all requests in `bytes` and the final error, if any.
fn decode(bytes: &[u8]) -> (Vec<Request>, Option<String>) {
    Decoder::decode_chunks([bytes])
}

fn request(argv: &[&str]) -> Request {
    Request { argv: argv.iter().map(|word| Bytes::copy_from_slice(word.as_bytes())).collect() }
}

fn decode_error(bytes: &[u8]) -> String {
    let (requests, error) = decode(bytes);
    assert_eq!(requests, []);
    error.expect("should fail")
}

#[test]
fn arrays_and_inline_commands_can_be_interleaved() {
    let (requests, error) =
        decode(b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\nPING\r\n*0\r\n\r\n*-1\r\n  SET k 'a b' \"c\\x41\\n\"\n");
    assert_eq!(error, None);
    assert_eq!(requests, [request(&["GET", "k"]), request(&["PING"]), request(&["SET", "k", "a b", "cA\n"])]);
}

#[test]
fn decoding_is_independent_of_split_position() {
    let bytes = b"*3\r\n$3\r\nSET\r\n$3\r\nk\r\n\r\n$0\r\n\r\nPING 'x y'\r\n*1\r\n$4\r\nQUIT\r\n";
    let whole = decode(bytes);
    assert_eq!(whole.0.len(), 3);
    for at in 0..bytes.len() {
        assert_eq!(Decoder::decode_chunks([&bytes[..at], &bytes[at..]]), whole, "cut at {at}");
    }
    assert_eq!(Decoder::decode_chunks(bytes.chunks(1)), whole);
}

#[test]
fn invalid_lengths_are_rejected_before_payload_arrives() {
    assert!(decode_error(b"*1025\r\n").starts_with("LEASEHOLD Protocol error: invalid multibulk length"));
    assert!(decode_error(b"*9999999999999999999\r\n").starts_with("ERR Protocol error: invalid multibulk length"));
    assert!(
        decode_error(b"*1\r\n$524289\r\n").starts_with("LEASEHOLD Protocol error: invalid bulk length: at most 524288")
    );
    assert!(decode_error(b"*1\r\n$-1\r\n").starts_with("ERR Protocol error: invalid bulk length"));
    assert!(decode_error(b"*+1\r\n").starts_with("ERR Protocol error: invalid multibulk length"));
    assert!(decode_error(b"*00000000000000000000000000000001").contains("too big mbulk count string"));
    assert!(decode_error(b"*1\r\n$00000000000000000000000000000001").contains("too big bulk count string"));
    let word = vec![b'x'; Decoder::ARG_BYTES_MAX];
    let mut bytes = b"*3\r\n$524288\r\n".to_vec();
    bytes.extend_from_slice(&word);
    bytes.extend_from_slice(b"\r\n$524288\r\n");
    assert!(decode_error(&bytes).contains("request exceeds 1048576 bytes"));
    assert!(decode_error(&[b'x'; Decoder::INLINE_BYTES_MAX + 1]).contains("too big inline request"));
}

#[test]
fn malformed_input_returns_specific_protocol_error() {
    assert_eq!(decode_error(b"*1\r\n:5\r\n"), "ERR Protocol error: expected '$', got ':'");
    assert_eq!(decode_error(b"*1\r\n\r\n"), "ERR Protocol error: expected '$', got '\\r'");
    assert_eq!(decode_error(b"SET 'k\r\n"), "ERR Protocol error: unbalanced quotes in request");
    assert_eq!(decode_error(b"SET \"k\"x\r\n"), "ERR Protocol error: unbalanced quotes in request");
    assert!(decode_error(b"*1\r\n$1\r\nabc\r\n").contains("no line break after the declared number of bytes"));
    assert!(
        decode_error(&b"a ".repeat(1025).into_iter().chain(*b"\n").collect::<Vec<_>>()).contains("too many arguments")
    );
}

#[test]
fn http_request_is_rejected_before_body_is_decoded() {
    let (requests, error) = decode(b"POST / HTTP/1.1\r\nHost: localhost\r\n\r\nSET k v NX PX 1000\r\n");
    assert_eq!(requests, []);
    assert!(error.expect("should fail").contains("not HTTP"));
}

#[test]
fn word_of_maximum_length_is_accepted() {
    let mut bytes = b"*2\r\n$4\r\nECHO\r\n$524288\r\n".to_vec();
    bytes.extend(vec![b'x'; Decoder::ARG_BYTES_MAX]);
    bytes.extend_from_slice(b"\r\n");
    let (requests, error) = Decoder::decode_chunks(bytes.chunks(1000));
    assert_eq!(error, None);
    assert_eq!(requests[0].argv[1].len(), Decoder::ARG_BYTES_MAX);
}

#[test]
fn unauthenticated_limits_allow_hello_but_reject_large_requests() {
    let decode_unauthenticated = |bytes: &[u8]| {
        let mut decoder = Decoder::default();
        decoder.set_unauthenticated(true);
        decoder.next(&mut BytesMut::from(bytes)).map_err(|error| error.to_string())
    };
    let hello = b"*7\r\n$5\r\nHELLO\r\n$1\r\n3\r\n$4\r\nAUTH\r\n$3\r\nann\r\n$3\r\ntwo\r\n$7\r\nSETNAME\r\n$1\r\nx\r\n";
    assert_eq!(decode_unauthenticated(hello).unwrap().unwrap().argv.len(), 7);
    assert_eq!(decode_unauthenticated(b"*10\r\n$16384\r\n"), Ok(None));
    assert_eq!(decode_unauthenticated(b"*17\r\n").unwrap_err(), "ERR Protocol error: unauthenticated multibulk length");
    assert_eq!(
        decode_unauthenticated(b"*1\r\n$16385\r\n").unwrap_err(),
        "ERR Protocol error: unauthenticated bulk length"
    );
}
