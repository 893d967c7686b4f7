//! Parsed key commands, whether sent by a client or called from a script.

use bytes::Bytes;

use crate::{
    CompanionKey,
    request::parse_canonical_integer,
    text::{to_printable, to_printable_lowercase},
};

/// The maximum TTL. Adding a longer one to the current Unix time could overflow an `i64`.
const TTL_MS_MAX: i64 = i64::MAX - (1 << 42);

const MS_PER_SECOND: i64 = 1000;

/// An operation and the keys that it applies to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct KeyOperation {
    pub(crate) operation: Operation,
    /// The keys in argument order, including duplicates.
    pub(crate) keys: Vec<Bytes>,
}

/// A key command without its keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Operation {
    Get,
    Mget,
    GetRange {
        start: i64,
        end: i64,
    },
    Strlen,
    Exists,
    /// `TTL`, or `PTTL` in milliseconds.
    Ttl {
        in_ms: bool,
    },
    Set(SetArgs),
    Setnx(Bytes),
    /// `MSET` and `MSETNX`, with one value per key.
    Mset {
        values: Vec<Bytes>,
        only_if_all_absent: bool,
    },
    /// `DEL` and `UNLINK`.
    Delete,
    /// `DELEX key IFEQ value`, and Valkey's `DELIFEQ key value`.
    DeleteIfEqual(Bytes),
    /// `EXPIRE`, `PEXPIRE`, `EXPIREAT` and `PEXPIREAT`.
    Expire {
        ms: i64,
        /// Whether `ms` is a Unix time.
        is_absolute: bool,
        condition: ExpireCondition,
    },
    Persist,
    /// `PUBLISH`, which is a no-op. Nodes notify subscribers of lock releases themselves.
    Publish,
    /// `LPUSH` of this many items to a [`CompanionKey::SignalList`]. A no-op, like `PUBLISH`.
    Signal(usize),
    /// `LEASEHOLD.TOKEN key owner`.
    Token(Bytes),
    /// `INCR`, and `INCRBY` with 1.
    Increment,
    /// `HEXISTS key owner`.
    HasHoldCount(Bytes),
    /// `HGET key owner`.
    GetHoldCount(Bytes),
    /// `HINCRBY key owner amount`.
    AddHoldCount {
        owner: Bytes,
        amount: i64,
    },
}

/// `SET key value …`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SetArgs {
    pub(crate) value: Bytes,
    pub(crate) condition: SetCondition,
    pub(crate) ttl_ms: Option<u64>,
    /// Whether `ttl_ms` is a Unix time.
    pub(crate) is_absolute: bool,
    /// The `GET` option.
    pub(crate) returns_previous: bool,
}

/// The `NX`, `XX` or `IFEQ` option of `SET`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum SetCondition {
    Always,
    IfAbsent,
    IfPresent,
    /// The key must have this value.
    IfEqual(Bytes),
}

/// The `NX`, `XX`, `GT` and `LT` options of `EXPIRE`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ExpireCondition {
    pub(crate) if_no_ttl: bool,
    pub(crate) if_has_ttl: bool,
    pub(crate) if_longer: bool,
    pub(crate) if_shorter: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ArgumentError {
    /// Redis would also reject the command, with this text after `ERR`.
    Invalid(String),
    /// Redis would accept the command, but Leasehold does not support it.
    Unsupported(String),
}

impl ArgumentError {
    fn invalid(text: &str) -> Self {
        Self::Invalid(text.into())
    }

    /// Returns the text of the error reply.
    pub(crate) fn into_message(self) -> String {
        match self {
            Self::Invalid(text) => format!("ERR {text}"),
            Self::Unsupported(text) => format!("{} {text}", crate::ERROR_CODE),
        }
    }
}

pub(crate) fn parse_integer(arg: &[u8]) -> Result<i64, ArgumentError> {
    parse_canonical_integer(arg).ok_or_else(|| ArgumentError::invalid("value is not an integer or out of range"))
}

impl KeyOperation {
    /// Parses the arguments of the command `name`. The caller must have checked the arity against the command table.
    pub(crate) fn parse(name: &str, args: &[Bytes]) -> Result<Self, ArgumentError> {
        let too_few = || ArgumentError::Invalid(format!("wrong number of arguments for '{name}' command"));
        let (first, rest) = args.split_first().ok_or_else(too_few)?;
        let on_first_key = |operation| Ok(Self { operation, keys: vec![first.clone()] });
        let on_all_keys = |operation| Ok(Self { operation, keys: args.to_vec() });
        match (name, rest) {
            ("get", _) => on_first_key(Operation::Get),
            ("strlen", _) => on_first_key(Operation::Strlen),
            ("ttl" | "pttl", _) => on_first_key(Operation::Ttl { in_ms: name == "pttl" }),
            ("getrange" | "substr", [start, end]) => {
                on_first_key(Operation::GetRange { start: parse_integer(start)?, end: parse_integer(end)? })
            }
            ("mget", _) => on_all_keys(Operation::Mget),
            ("exists", _) => on_all_keys(Operation::Exists),
            ("del" | "unlink", _) => on_all_keys(Operation::Delete),
            ("delex", []) => on_first_key(Operation::Delete),
            ("delex", [condition, value]) if condition.eq_ignore_ascii_case(b"ifeq") => {
                on_first_key(Operation::DeleteIfEqual(value.clone()))
            }
            ("delex", [condition, _]) => Err(ArgumentError::Unsupported(format!(
                "DELEX with {}: only IFEQ is supported",
                to_printable(condition)
            ))),
            ("delifeq", [value]) => on_first_key(Operation::DeleteIfEqual(value.clone())),
            ("publish", _) => Ok(Self { operation: Operation::Publish, keys: Vec::new() }),
            ("setnx", [value]) => on_first_key(Operation::Setnx(value.clone())),
            ("set", [value, options @ ..]) => on_first_key(Operation::Set(parse_set(value, options)?)),
            ("setex", [time, value]) => on_first_key(setex_operation(value, parse_ttl_ms(name, time, MS_PER_SECOND)?)),
            ("psetex", [time, value]) => on_first_key(setex_operation(value, parse_ttl_ms(name, time, 1)?)),
            ("mset" | "msetnx", _) if args.len().is_multiple_of(2) => {
                let (keys, values) = args.as_chunks().0.iter().map(|[key, value]| (key.clone(), value.clone())).unzip();
                Ok(Self { operation: Operation::Mset { values, only_if_all_absent: name == "msetnx" }, keys })
            }
            ("expire" | "pexpire" | "expireat" | "pexpireat", [time, options @ ..]) => {
                on_first_key(parse_expire(name, time, options)?)
            }
            ("persist", []) => on_first_key(Operation::Persist),
            ("leasehold.token", [owner]) => on_first_key(Operation::Token(owner.clone())),
            ("incrby", [amount]) if parse_integer(amount)? != 1 => Err(ArgumentError::Unsupported(
                "INCRBY is not supported for amounts other than 1: a counter can only be a fencing token".into(),
            )),
            ("incr" | "incrby", _) => on_first_key(Operation::Increment),
            ("hexists", [owner]) => on_first_key(Operation::HasHoldCount(owner.clone())),
            ("hget", [owner]) => on_first_key(Operation::GetHoldCount(owner.clone())),
            ("hincrby", [owner, amount]) => {
                on_first_key(Operation::AddHoldCount { owner: owner.clone(), amount: parse_integer(amount)? })
            }
            ("lpush", items) => signalled_lock(first).and_then(|_| on_first_key(Operation::Signal(items.len()))),
            _ => Err(too_few()),
        }
    }
}

/// Returns the key of the lock whose release `list` signals.
pub(crate) fn signalled_lock(list: &[u8]) -> Result<Bytes, ArgumentError> {
    match CompanionKey::parse(list) {
        Some(CompanionKey::SignalList(name)) => Ok(format!("lock:{name}").into()),
        _ => Err(ArgumentError::Unsupported(
            "a list is not supported, except lock-signal:NAME of python-redis-lock: keep other lists on Redis".into(),
        )),
    }
}

fn parse_set(value: &Bytes, options: &[Bytes]) -> Result<SetArgs, ArgumentError> {
    let syntax_error = || ArgumentError::invalid("syntax error");
    let mut condition = SetCondition::Always;
    // The number, its unit, and whether it is a Unix time.
    let mut time: Option<(&Bytes, i64, bool)> = None;
    let mut returns_previous = false;
    let mut options = options.iter();
    while let Some(option) = options.next() {
        let mut argument = || options.next().ok_or_else(syntax_error);
        match (to_printable_lowercase(option).as_str(), &condition, time) {
            ("nx", SetCondition::Always | SetCondition::IfAbsent, _) => condition = SetCondition::IfAbsent,
            ("xx", SetCondition::Always | SetCondition::IfPresent, _) => condition = SetCondition::IfPresent,
            ("ifeq", SetCondition::Always | SetCondition::IfEqual(_), _) => {
                condition = SetCondition::IfEqual(argument()?.clone());
            }
            ("get", _, _) => returns_previous = true,
            (name @ ("ex" | "px" | "exat" | "pxat"), _, _) => {
                let (unit_ms, is_absolute) =
                    (if name.starts_with('e') { MS_PER_SECOND } else { 1 }, name.ends_with("at"));
                if time.is_some_and(|(_, unit, absolute)| (unit, absolute) != (unit_ms, is_absolute)) {
                    return Err(syntax_error());
                }
                time = Some((argument()?, unit_ms, is_absolute));
            }
            ("keepttl", _, _) => {
                let problem = "syntax error: the SET option KEEPTTL is not supported; set the TTL with EX or PX";
                return Err(ArgumentError::Unsupported(problem.into()));
            }
            // This includes IFNE, IFDEQ and IFDNE. Libraries fall back to their scripts on exactly this error.
            _ => return Err(syntax_error()),
        }
    }
    let ttl_ms = time.map(|(number, unit_ms, _)| parse_ttl_ms("set", number, unit_ms)).transpose()?;
    let is_absolute = time.is_some_and(|(_, _, is_absolute)| is_absolute);
    Ok(SetArgs { value: value.clone(), condition, ttl_ms, is_absolute, returns_previous })
}

/// Builds the `SET` that is equivalent to `SETEX` or `PSETEX`.
fn setex_operation(value: &Bytes, ttl_ms: u64) -> Operation {
    let condition = SetCondition::Always;
    Operation::Set(SetArgs {
        value: value.clone(),
        condition,
        ttl_ms: Some(ttl_ms),
        is_absolute: false,
        returns_previous: false,
    })
}

fn parse_expire(name: &str, time: &[u8], options: &[Bytes]) -> Result<Operation, ArgumentError> {
    let mut condition = ExpireCondition::default();
    for option in options {
        match to_printable_lowercase(option).as_str() {
            "nx" => condition.if_no_ttl = true,
            "xx" => condition.if_has_ttl = true,
            "gt" => condition.if_longer = true,
            "lt" => condition.if_shorter = true,
            _ => return Err(ArgumentError::Invalid(format!("Unsupported option {}", to_printable(option)))),
        }
    }
    if condition.if_no_ttl && (condition.if_has_ttl || condition.if_longer || condition.if_shorter) {
        return Err(ArgumentError::invalid("NX and XX, GT or LT options at the same time are not compatible"));
    }
    if condition.if_longer && condition.if_shorter {
        return Err(ArgumentError::invalid("GT and LT options at the same time are not compatible"));
    }
    let unit_ms = if name.starts_with('e') { MS_PER_SECOND } else { 1 };
    Ok(Operation::Expire {
        ms: checked_millis(name, parse_integer(time)?, unit_ms)?,
        condition,
        is_absolute: name.ends_with("at"),
    })
}

/// Parses the TTL argument of the command `name` into milliseconds. The TTL must be positive.
fn parse_ttl_ms(name: &str, number: &[u8], unit_ms: i64) -> Result<u64, ArgumentError> {
    let ms = checked_millis(name, parse_integer(number)?, unit_ms)?;
    u64::try_from(ms).ok().filter(|ms| *ms > 0).ok_or_else(|| invalid_expire_time(name))
}

fn checked_millis(name: &str, number: i64, unit_ms: i64) -> Result<i64, ArgumentError> {
    let in_range = |ms: &i64| (-TTL_MS_MAX..=TTL_MS_MAX).contains(ms);
    number.checked_mul(unit_ms).filter(in_range).ok_or_else(|| invalid_expire_time(name))
}

fn invalid_expire_time(name: &str) -> ArgumentError {
    ArgumentError::Invalid(format!("invalid expire time in '{name}' command"))
}
