//! Parses requests into commands. Error messages match those of Redis.

use std::time::Duration;

use bytes::Bytes;

use super::{
    Command, KeyCommand, RequestError, ScriptCommand, Subscription, connection,
    sentinel::parse_sentinel,
    table::{CommandSpec, command_table_reply},
};
use crate::{
    Reply, Request, Sha1,
    operation::{ArgumentError, KeyOperation, parse_integer, signalled_lock},
    text::{to_printable, to_printable_lowercase},
};

/// The unsupported commands of Redis 7 that read or write keys. Other unknown commands get exactly Redis's error,
/// because libraries detect features by it, as Redisson does with `EVALSHA_RO`.
const DATA_COMMANDS: &str = "\
    append bitcount bitfield bitfield_ro bitop bitpos blmove blmpop brpop brpoplpush bzmpop bzpopmax bzpopmin copy \
    dbsize decr decrby dump expiretime fcall fcall_ro flushall flushdb geoadd geodist geohash geopos georadius \
    georadius_ro georadiusbymember georadiusbymember_ro geosearch geosearchstore getbit getdel getex getset hdel \
    hexpire hgetall hincrbyfloat hkeys hlen hmget hmset hpexpire hrandfield hscan hset hsetnx hstrlen hvals \
    incrbyfloat keys lcs lindex linsert llen lmove lmpop lpop lpos lpushx lrange lrem lset ltrim migrate move object \
    pexpiretime pfadd pfcount pfmerge randomkey rename renamenx restore rpop rpoplpush rpush rpushx sadd scan scard \
    sdiff sdiffstore setbit setrange sinter sintercard sinterstore sismember smembers smismember smove sort sort_ro \
    spop srandmember srem sscan sunion sunionstore swapdb touch type xack xadd xautoclaim xclaim xdel xgroup xinfo \
    xlen xpending xrange xread xreadgroup xrevrange xsetid xtrim zadd zcard zcount zdiff zdiffstore zincrby zinter \
    zintercard zinterstore zlexcount zmpop zmscore zpopmax zpopmin zrandmember zrange zrangebylex zrangebyscore \
    zrangestore zrank zrem zremrangebylex zremrangebyrank zremrangebyscore zrevrange zrevrangebylex zrevrangebyscore \
    zrevrank zscan zscore zunion zunionstore";
/// The maximum number of argument bytes echoed in an "unknown command" error.
const ECHOED_ARGS_BYTES_MAX: usize = 128;

/// Parses a request. An error converts into the reply that Redis would send.
pub fn parse(request: &Request) -> Result<Command, RequestError> {
    let Some((name, args)) = request.argv.split_first() else { return Err(Reply::err("empty request").into()) };
    let spec = CommandSpec::find(name).ok_or_else(|| unknown_command(name, args))?;
    if !spec.accepts_argc(request.argv.len()) {
        return Err(arity_error(spec.name).into());
    }
    match spec.name {
        "hello" => Ok(Command::Hello(connection::parse_hello(args)?)),
        "auth" => Ok(connection::parse_auth(args)?),
        "select" => Ok(connection::parse_select(args)?),
        "ping" => match args {
            [] => Ok(Command::Ping(None)),
            [text] => Ok(Command::Ping(Some(text.clone()))),
            _ => Err(arity_error("ping").into()),
        },
        "echo" => Ok(Command::Echo(args[0].clone())),
        "client" => Ok(Command::Client(connection::parse_client(args)?)),
        "info" => Ok(Command::Info(args.iter().map(|section| to_printable_lowercase(section)).collect())),
        "command" => Ok(Command::CommandTable(command_table_reply(args)?)),
        "quit" => Ok(Command::Quit),
        "reset" => Ok(Command::Reset),
        "role" => Ok(Command::Role),
        "script" => Ok(Command::Script(parse_script(args)?)),
        "sentinel" => Ok(Command::Sentinel(parse_sentinel(args)?)),
        "eval" => {
            let (keys, args) = split_keys_and_args(&args[1..])?;
            Ok(Command::Eval { body: request.argv[1].clone(), keys, args })
        }
        "evalsha" => {
            // As in Redis, check this before the other arguments, and report a malformed SHA-1 as an unknown script.
            let no_script = || Reply::Error("NOSCRIPT No matching script. Please use EVAL.".into());
            let sha1 = Sha1::from_hex(&args[0]).ok_or_else(no_script)?;
            let (keys, args) = split_keys_and_args(&args[1..])?;
            Ok(Command::EvalSha { sha1, keys, args })
        }
        "blpop" => parse_blocking_pop(args),
        "multi" => Ok(Command::Multi),
        "exec" => Ok(Command::Exec),
        "discard" => Ok(Command::Discard),
        "watch" => Ok(Command::Watch(args.to_vec())),
        "unwatch" => Ok(Command::Unwatch),
        "subscribe" | "psubscribe" | "unsubscribe" | "punsubscribe" => Ok(Command::Subscription(Subscription {
            is_subscribe: !spec.name.contains("un"),
            is_pattern: spec.name.starts_with('p'),
            names: args.to_vec(),
        })),
        known => match KeyOperation::parse(known, args) {
            Ok(call) => Ok(Command::Keyspace(KeyCommand::new(known, call))),
            // Respond like Redis before 8.4, which has no `DELEX`, so that libraries fall back to their scripts.
            Err(ArgumentError::Unsupported(_)) if known == "delex" => Err(unknown_command(name, args)),
            Err(error) => Err(error.into()),
        },
    }
}

/// Returns the "wrong number of arguments" error. `name` is `command` or `command|subcommand`.
pub(super) fn arity_error(name: &str) -> Reply {
    Reply::err(format_args!("wrong number of arguments for '{name}' command"))
}

/// Returns the "unknown subcommand" error. `command` must be in upper case.
pub(super) fn unknown_subcommand(command: &str, name: &[u8]) -> Reply {
    Reply::err(format_args!("unknown subcommand '{}'. Try {command} HELP.", to_printable(name)))
}

/// Returns whether `name` is a Redis command for data other than locks.
#[must_use]
pub fn is_data_command(name: &[u8]) -> bool {
    DATA_COMMANDS.split(' ').any(|command| command.as_bytes().eq_ignore_ascii_case(name))
}

fn unknown_command(name: &[u8], args: &[Bytes]) -> RequestError {
    let mut echoed = String::new();
    for arg in args {
        if echoed.len() >= ECHOED_ARGS_BYTES_MAX {
            break;
        }
        let left = ECHOED_ARGS_BYTES_MAX - echoed.len();
        echoed.push_str(&format!("'{}' ", to_printable(&arg[..arg.len().min(left)])));
    }
    let message = format!("unknown command '{}', with args beginning with: {echoed}", to_printable(name));
    RequestError::UnknownCommand(if is_data_command(name) {
        Reply::unsupported(format_args!("{}. {}", message.trim_end(), crate::OWN_CONNECTION_HINT))
    } else {
        Reply::err(message)
    })
}

fn parse_blocking_pop(args: &[Bytes]) -> Result<Command, RequestError> {
    let [list, timeout] = args else {
        return Err(RequestError::UnsupportedOption("BLPOP is not supported for several lists".into()));
    };
    let seconds = std::str::from_utf8(timeout).ok().and_then(|text| text.parse::<f64>().ok());
    if seconds.is_some_and(|seconds| seconds < 0.0) {
        return Err(Reply::err("timeout is negative").into());
    }
    let timeout = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    let timeout = timeout.ok_or_else(|| Reply::err("timeout is not a float or out of range"))?;
    let lock = signalled_lock(list)?;
    Ok(Command::BlockingPop { list: list.clone(), lock, timeout: (!timeout.is_zero()).then_some(timeout) })
}

fn parse_script(args: &[Bytes]) -> Result<ScriptCommand, Reply> {
    let (name, args) = args.split_first().ok_or_else(|| arity_error("script"))?;
    match (to_printable_lowercase(name).as_str(), args) {
        ("load", [body]) => Ok(ScriptCommand::Load(body.clone())),
        ("exists", [_, ..]) => Ok(ScriptCommand::Exists(args.to_vec())),
        ("flush", []) => Ok(ScriptCommand::Flush),
        ("flush", [mode]) if matches!(to_printable_lowercase(mode).as_str(), "sync" | "async") => {
            Ok(ScriptCommand::Flush)
        }
        ("flush", _) => Err(Reply::err("SCRIPT FLUSH only support SYNC|ASYNC option")),
        (name @ ("load" | "exists"), _) => Err(arity_error(&format!("script|{name}"))),
        _ => Err(unknown_subcommand("SCRIPT", name)),
    }
}

/// Splits the arguments after the script (`numkeys key… arg…`) into keys and other arguments.
fn split_keys_and_args(argv: &[Bytes]) -> Result<(Vec<Bytes>, Vec<Bytes>), Reply> {
    let (count, argv) = argv.split_first().ok_or_else(|| arity_error("eval"))?;
    let count = parse_integer(count).map_err(|error| Reply::Error(error.into_message()))?;
    let count = usize::try_from(count).map_err(|_| Reply::err("Number of keys can't be negative"))?;
    let too_many = || Reply::err("Number of keys can't be greater than number of args");
    let (keys, args) = argv.split_at_checked(count).ok_or_else(too_many)?;
    Ok((keys.to_vec(), args.to_vec()))
}
