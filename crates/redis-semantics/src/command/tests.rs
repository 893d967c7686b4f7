use bytes::Bytes;

use super::{ClientCommand, Command, ScriptCommand, parse};
use crate::{Protocol, Reply, Request, sha1};

fn parse_line(line: &str) -> Result<Command, Reply> {
    let argv = line.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect();
    parse(&Request { argv }).map_err(Reply::from)
}

fn parse_ok(line: &str) -> Command {
    parse_line(line).expect("understood")
}

fn parse_error(line: &str) -> String {
    match parse_line(line).expect_err("refused") {
        Reply::Error(text) => text,
        other => panic!("not an error: {other:?}"),
    }
}

#[test]
fn hello_parses_protocol_auth_and_name() {
    let Command::Hello(hello) = parse_ok("HELLO 3 SETNAME me AUTH u p") else { panic!("not HELLO") };
    assert_eq!(hello.protocol, Some(Protocol::Resp3));
    assert_eq!(hello.auth, Some((Bytes::from_static(b"u"), Bytes::from_static(b"p"))));
    assert_eq!(hello.name, Some(Bytes::from_static(b"me")));
    assert!(matches!(parse_ok("hello"), Command::Hello(hello) if hello.protocol.is_none()));
    assert_eq!(parse_error("HELLO 4"), "NOPROTO unsupported protocol version");
    assert_eq!(parse_error("HELLO x"), "ERR Protocol version is not an integer or out of range");
    assert_eq!(parse_error("HELLO 3 AUTH u"), "ERR Syntax error in HELLO option 'AUTH'");
}

#[test]
fn connection_commands_are_parsed_case_insensitively() {
    assert_eq!(parse_ok("auth p"), Command::Auth { user: None, password: Bytes::from_static(b"p") });
    assert_eq!(parse_ok("SELECT 0"), Command::Select);
    assert_eq!(parse_ok("SELECT 1"), Command::SelectNonZero(1));
    assert_eq!(parse_ok("select -1"), Command::SelectNonZero(-1));
    assert_eq!(parse_error("SELECT x"), "ERR value is not an integer or out of range");
    let out_of_range = "ERR value is out of range, value must between -2147483648 and 2147483647";
    assert_eq!(parse_error("SELECT 4294967296"), out_of_range);
    assert_eq!(parse_ok("ping hi"), Command::Ping(Some(Bytes::from_static(b"hi"))));
    assert_eq!(parse_error("PING a b"), "ERR wrong number of arguments for 'ping' command");
    assert_eq!(parse_ok("INFO Server"), Command::Info(vec!["server".into()]));
    assert_eq!(parse_ok("client id"), Command::Client(ClientCommand::Id));
    let value = Bytes::from_static(b"redis-py");
    let info = ClientCommand::SetInfo { attribute: "lib-name".into(), value };
    assert_eq!(parse_ok("CLIENT SETINFO LIB-NAME redis-py"), Command::Client(info));
    assert_eq!(parse_error("CLIENT SETNAME"), "ERR wrong number of arguments for 'client|setname' command");
    assert_eq!(
        parse_error("CLIENT MAINT_NOTIFICATIONS ON"),
        "ERR unknown subcommand 'MAINT_NOTIFICATIONS'. Try CLIENT HELP."
    );
    assert!(parse_error(&format!("CLIENT SETNAME {}", "x".repeat(257))).contains("longer than 256 bytes"));
    assert!(parse_error("CLIENT SETNAME a\nb").contains("cannot contain spaces"));
}

#[test]
fn unknown_command_and_arity_errors_match_redis() {
    assert_eq!(parse_error("SHUTDOWN now x"), "ERR unknown command 'SHUTDOWN', with args beginning with: 'now' 'x' ");
    assert_eq!(parse_error("SHUTDOWN"), "ERR unknown command 'SHUTDOWN', with args beginning with: ");
    assert!(parse_error(&format!("NO {}", "word ".repeat(500))).len() < 300);
    assert_eq!(parse_error("GET"), "ERR wrong number of arguments for 'get' command");
    assert_eq!(parse_error("MSET a 1 b"), "ERR wrong number of arguments for 'mset' command");
    assert_eq!(parse_error("SCRIPT LOAD"), "ERR wrong number of arguments for 'script|load' command");
    assert!(matches!(parse(&Request { argv: vec![] }).map_err(Reply::from), Err(Reply::Error(_))));
}

#[test]
fn options_and_ttls_are_validated() {
    assert_eq!(parse_error("SET k v PX"), "ERR syntax error");
    assert_eq!(parse_error("SET k v NX XX"), "ERR syntax error");
    assert_eq!(parse_error("SET k v PX 1 EX 1"), "ERR syntax error");
    assert!(parse_line("SET k v PX 1 PX 2").is_ok());
    assert_eq!(parse_error("EXPIRE k 5 Foo"), "ERR Unsupported option Foo");
    assert_eq!(parse_error("SET k v PX 1.5"), "ERR value is not an integer or out of range");
    assert_eq!(parse_error("SET k v PX 0"), "ERR invalid expire time in 'set' command");
    assert_eq!(parse_error("SET k v EX 9223372036854775807"), "ERR invalid expire time in 'set' command");
    assert_eq!(parse_error("EXPIRE k 9223372036854775807"), "ERR invalid expire time in 'expire' command");
    assert_eq!(parse_error("PEXPIRE k 5 NX GT"), "ERR NX and XX, GT or LT options at the same time are not compatible");
    assert!(matches!(parse_ok("set k v nx px 5"), Command::Keyspace(_)));
    for name in ["setex", "psetex"] {
        assert_eq!(parse_error(&format!("{name} k 0 v")), format!("ERR invalid expire time in '{name}' command"));
        assert_eq!(parse_error(&format!("{name} k -5 v")), format!("ERR invalid expire time in '{name}' command"));
        assert_eq!(parse_error(&format!("{name} k v 5")), "ERR value is not an integer or out of range");
        assert_eq!(parse_error(&format!("{name} k 5")), format!("ERR wrong number of arguments for '{name}' command"));
        assert_eq!(
            parse_error(&format!("{name} k 5 v NX")),
            format!("ERR wrong number of arguments for '{name}' command")
        );
    }
    assert_eq!(parse_error("PERSIST k l"), "ERR wrong number of arguments for 'persist' command");
}

/// Libraries try newer commands first, and fall back to their scripts only on exactly these errors.
#[test]
fn unsupported_features_return_errors_that_libraries_expect() {
    for condition in ["IFNE v", "ifdeq 0123456789abcdef", "IFDNE 0123456789abcdef", "PERSIST"] {
        assert_eq!(parse_error(&format!("SET k v {condition}")), "ERR syntax error", "{condition}");
        assert_eq!(parse_error(&format!("SET k v PX 5 {condition}")), "ERR syntax error", "{condition}");
    }
    for option in ["KEEPTTL", "XX keepttl"] {
        let text = parse_error(&format!("SET k v {option}"));
        assert!(text.starts_with("LEASEHOLD syntax error: the SET option ") && text.contains("EX or PX"), "{text}");
    }
    assert_eq!(parse_error("DELEX k IFNE v"), "ERR unknown command 'DELEX', with args beginning with: 'k' 'IFNE' 'v' ");
    assert_eq!(parse_error("DIGEST k"), "ERR unknown command 'DIGEST', with args beginning with: 'k' ");
}

#[test]
fn ifeq_requires_value_and_excludes_nx_and_xx() {
    for line in ["SET k v IFEQ", "SET k v IFEQ a NX", "SET k v XX IFEQ a", "SET k v PX 5 IFEQ"] {
        assert_eq!(parse_error(line), "ERR syntax error", "{line}");
    }
    for line in ["SET k v ifeq v px 5", "SET k v PX 5 IFEQ v GET", "SET k v NX GET", "DELEX k", "delex k ifeq v"] {
        assert!(matches!(parse_ok(line), Command::Keyspace(_)), "{line}");
    }
    for line in ["DELEX", "DELEX k IFEQ", "DELEX k IFEQ v w"] {
        assert_eq!(parse_error(line), "ERR wrong number of arguments for 'delex' command", "{line}");
    }
}

#[test]
fn script_commands_parse_keys_and_arguments() {
    let Command::Eval { body, keys, args } = parse_ok("EVAL body 2 a b c") else { panic!("not EVAL") };
    assert_eq!((body.as_ref(), keys.len(), args.len()), (&b"body"[..], 2, 1));
    assert_eq!(parse_error("EVAL body x"), "ERR value is not an integer or out of range");
    assert_eq!(parse_error("EVAL body -1"), "ERR Number of keys can't be negative");
    assert_eq!(parse_error("EVAL body 2 a"), "ERR Number of keys can't be greater than number of args");
    let name = sha1(b"return 1").to_string();
    let parsed = parse_ok(&format!("EVALSHA {} 0", name.to_uppercase()));
    assert_eq!(parsed, Command::EvalSha { sha1: sha1(b"return 1"), keys: vec![], args: vec![] });
    assert!(parse_error("EVALSHA abc x").starts_with("NOSCRIPT"));
    assert_eq!(parse_ok("SCRIPT FLUSH ASYNC"), Command::Script(ScriptCommand::Flush));
    assert_eq!(parse_error("SCRIPT KILL"), "ERR unknown subcommand 'KILL'. Try SCRIPT HELP.");
}

#[test]
fn command_introspection_returns_command_table() {
    let Command::CommandTable(Reply::Integer(count)) = parse_ok("COMMAND COUNT") else { panic!("not a count") };
    let Command::CommandTable(Reply::Array(all)) = parse_ok("COMMAND") else { panic!("not an array") };
    assert_eq!(count, i64::try_from(all.len()).expect("few"));
    let Command::CommandTable(Reply::Array(some)) = parse_ok("COMMAND INFO get nothing") else {
        panic!("not an array")
    };
    assert!(matches!(&some[..], [Reply::Array(entry), Reply::Nil] if entry.len() == 10));
    let Command::CommandTable(Reply::Map(docs)) = parse_ok("COMMAND DOCS set nothing") else { panic!("not a map") };
    assert_eq!(docs.len(), 1);
}

#[test]
fn command_keys_are_deduplicated() {
    let Command::Keyspace(command) = parse_ok("DEL a b a") else { panic!("not a key command") };
    assert_eq!(command.keys(), [Bytes::from_static(b"a"), Bytes::from_static(b"b")]);
    assert_eq!(parse_ok("UNLINK a").name(), "unlink");
}
