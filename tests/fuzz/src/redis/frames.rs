//! Fuzzes the Redis request path: decoding, parsing, evaluation and reply encoding. Decoding must not depend on how the
//! input is split.

use bytes::{Bytes, BytesMut};
use leasehold_redis_semantics::{Command, Decoder, Entry, HeldKey, Protocol, Reply, parse};

/// Checks that a status or error reply encodes to a single line in both protocol versions.
fn check_reply_encoding(reply: &Reply) {
    for protocol in [Protocol::Resp2, Protocol::Resp3] {
        let mut out = BytesMut::new();
        reply.encode(protocol, &mut out);
        assert!(out.ends_with(b"\r\n"));
        if matches!(reply, Reply::Error(_) | Reply::Status(_)) {
            assert_eq!(out.iter().filter(|byte| matches!(byte, b'\r' | b'\n')).count(), 2);
        }
    }
}

/// The first input byte selects the chunk size.
pub fn run(data: &[u8]) -> bool {
    let Some((chunk_size, bytes)) = data.split_first() else { return false };
    let unsplit = Decoder::decode_chunks([bytes]);
    assert_eq!(Decoder::decode_chunks(bytes.chunks(usize::from(*chunk_size) + 1)), unsplit);
    let is_parsed = !unsplit.0.is_empty();
    for request in unsplit.0 {
        match parse(&request) {
            Err(error) => check_reply_encoding(&error.into()),
            Ok(Command::Keyspace(command)) => {
                let held = HeldKey { owner: Bytes::from_static(b"v"), remaining_ms: 1000, hold_count: None };
                for entry in
                    [Entry::Absent, Entry::Held(held), Entry::InLockDelay { remaining_ms: 5 }, Entry::NonExclusive]
                {
                    let entries = vec![entry; command.keys().len()];
                    if let Ok(evaluated) = command.evaluate(&entries) {
                        check_reply_encoding(&evaluated.reply);
                    }
                }
            }
            Ok(Command::CommandTable(reply)) => check_reply_encoding(&reply),
            Ok(command) => assert!(!command.name().is_empty()),
        }
    }
    is_parsed
}

pub fn seeds() -> Vec<Vec<u8>> {
    let commands: [&[&[u8]]; 6] = [
        &[b"SET", b"lock", b"me", b"NX", b"PX", b"30000"],
        &[b"GET", b"lock"],
        &[b"DEL", b"lock", b"other"],
        &[
            b"EVAL",
            b"if redis.call('get',KEYS[1]) == ARGV[1] then return redis.call('del',KEYS[1]) end",
            b"1",
            b"k",
            b"v",
        ],
        &[b"HELLO", b"3", b"AUTH", b"user", b"secret", b"SETNAME", b"me"],
        &[b"PEXPIRE", b"lock", b"500"],
    ];
    let seed = |args: &&[&[u8]]| {
        let mut seed = vec![3];
        seed.extend_from_slice(format!("*{}\r\n", args.len()).as_bytes());
        for arg in *args {
            seed.extend_from_slice(format!("${}\r\n", arg.len()).as_bytes());
            seed.extend_from_slice(arg);
            seed.extend_from_slice(b"\r\n");
        }
        seed
    };
    commands.iter().map(seed).chain([b"\x01PING\r\n".to_vec()]).collect()
}
