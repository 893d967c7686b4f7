//! Parsing of connection commands: `HELLO`, `AUTH`, `SELECT` and `CLIENT`.

use bytes::Bytes;

use super::{
    ClientCommand, Command, Hello,
    parse::{arity_error, unknown_subcommand},
};
use crate::{
    Protocol, Reply,
    operation::parse_integer,
    request::parse_canonical_integer,
    text::{to_printable, to_printable_lowercase},
};

pub(super) fn parse_hello(args: &[Bytes]) -> Result<Hello, Reply> {
    let mut hello = Hello { protocol: None, auth: None, name: None };
    let Some((version, mut rest)) = args.split_first() else { return Ok(hello) };
    let version = parse_canonical_integer(version)
        .ok_or_else(|| Reply::err("Protocol version is not an integer or out of range"))?;
    hello.protocol = match version {
        2 => Some(Protocol::Resp2),
        3 => Some(Protocol::Resp3),
        _ => return Err(Reply::Error("NOPROTO unsupported protocol version".into())),
    };
    while let Some((option, values)) = rest.split_first() {
        rest = match (to_printable_lowercase(option).as_str(), values) {
            ("auth", [user, password, rest @ ..]) => {
                hello.auth = Some((user.clone(), password.clone()));
                rest
            }
            ("setname", [name, rest @ ..]) => {
                hello.name = Some(validate_name("Client names", name)?);
                rest
            }
            _ => return Err(Reply::err(format_args!("Syntax error in HELLO option '{}'", to_printable(option)))),
        };
    }
    Ok(hello)
}

pub(super) fn parse_auth(args: &[Bytes]) -> Result<Command, Reply> {
    match args {
        [password] => Ok(Command::Auth { user: None, password: password.clone() }),
        [user, password] => Ok(Command::Auth { user: Some(user.clone()), password: password.clone() }),
        _ => Err(Reply::err("syntax error")),
    }
}

pub(super) fn parse_select(args: &[Bytes]) -> Result<Command, Reply> {
    let number = parse_integer(&args[0]).map_err(|error| Reply::Error(error.into_message()))?;
    match i32::try_from(number) {
        Ok(0) => Ok(Command::Select),
        Ok(number) => Ok(Command::SelectNonZero(number)),
        Err(_) => {
            let (min, max) = (i32::MIN, i32::MAX);
            Err(Reply::err(format_args!("value is out of range, value must between {min} and {max}")))
        }
    }
}

pub(super) fn parse_client(args: &[Bytes]) -> Result<ClientCommand, Reply> {
    let (subcommand, args) = args.split_first().ok_or_else(|| arity_error("client"))?;
    let name = to_printable_lowercase(subcommand);
    match (name.as_str(), args) {
        ("setinfo", [attribute, value]) => {
            let attribute = to_printable_lowercase(attribute);
            if !matches!(attribute.as_str(), "lib-name" | "lib-ver") {
                return Err(Reply::err(format_args!("Unrecognized option '{attribute}'")));
            }
            let value = validate_name(&attribute, value)?;
            Ok(ClientCommand::SetInfo { attribute, value })
        }
        ("setname", [name]) => validate_name("Client names", name).map(ClientCommand::SetName),
        ("getname", []) => Ok(ClientCommand::GetName),
        ("id", []) => Ok(ClientCommand::Id),
        ("info", []) => Ok(ClientCommand::Info),
        ("setinfo" | "setname" | "getname" | "id" | "info", _) => Err(arity_error(&format!("client|{name}"))),
        _ => Err(unknown_subcommand("CLIENT", subcommand)),
    }
}

/// Validates a name and copies it, so that it does not keep the read buffer alive for the life of the connection.
fn validate_name(label: &str, name: &[u8]) -> Result<Bytes, Reply> {
    if !name.iter().all(u8::is_ascii_graphic) {
        return Err(Reply::err(format_args!("{label} cannot contain spaces, newlines or special characters.")));
    }
    if name.len() > ClientCommand::NAME_BYTES_MAX {
        let max = ClientCommand::NAME_BYTES_MAX;
        return Err(Reply::err(format_args!("{label} cannot be longer than {max} bytes")));
    }
    Ok(Bytes::copy_from_slice(name))
}
