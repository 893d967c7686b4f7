//! Redis commands called from a script.

use bytes::Bytes;

use super::{Abort, Interpreter, Result};
use crate::{
    CommandRejection, Reply,
    command::CommandSpec,
    companion::JAVA_CLIENT_HINT,
    operation::{ArgumentError, KeyOperation, Operation, parse_integer},
    script::{
        number::{self, ARGUMENT_PRECISION},
        value::{LuaString, StringOrigin, Table, Value},
    },
    text::to_printable,
};

/// Besides its data commands, Redis allows these in a script.
const OTHER_SCRIPT_COMMANDS: &str = "blpop cluster command echo info ping pubsub spublish time";

impl Interpreter<'_> {
    /// Implements `redis.call`, where a command error ends the script.
    pub(super) fn redis_call(&mut self, line: u32, arguments: &[Value]) -> Result<Value> {
        self.execute_command(line, arguments)?.map_err(|message| self.script_error(line, &message))
    }

    /// Implements `redis.pcall`, which returns a command error as a value.
    pub(super) fn redis_pcall(&mut self, line: u32, arguments: &[Value]) -> Result<Value> {
        match self.execute_command(line, arguments)? {
            Ok(value) => Ok(value),
            Err(message) => {
                self.charge_memory(message.len())?;
                self.single_field_table("err", Value::client_string(message))
            }
        }
    }

    /// Executes a command. The inner error is the command's error reply, which `redis.pcall` can catch.
    fn execute_command(&mut self, line: u32, arguments: &[Value]) -> Result<Result<Value, String>> {
        let mut words = Vec::with_capacity(arguments.len());
        let mut from_client = true;
        for argument in arguments {
            self.charge_steps(1)?;
            words.push(match argument {
                Value::String(text) => {
                    from_client &= text.origin == StringOrigin::Client;
                    text.bytes.clone()
                }
                Value::Number(number) => number::to_string(*number, ARGUMENT_PRECISION).into(),
                Value::Token(_) => return Err(self.token_use_error(line)),
                _ => return Ok(Err("ERR Lua redis lib command arguments must be strings or integers".into())),
            });
        }
        let Some((name, args)) = words.split_first() else {
            return Ok(Err("ERR Please specify at least one argument for this redis lib call".into()));
        };
        if let [database] = args
            && name.eq_ignore_ascii_case(b"select")
        {
            return self.select(line, database);
        }
        let Some(spec) = CommandSpec::find(name).filter(|spec| spec.is_allowed_in_scripts()) else {
            return Err(self.command_not_allowed(line, name));
        };
        if !spec.accepts_argc(words.len()) {
            return Ok(Err("ERR Wrong number of args calling Redis command from script".into()));
        }
        let call = match KeyOperation::parse(spec.name, args) {
            Ok(call) => call,
            Err(error @ ArgumentError::Invalid(_)) => return Ok(Err(error.into_message())),
            Err(ArgumentError::Unsupported(reason)) => return Err(self.unsupported_error(line, reason)),
        };
        let keys = self.declared_key_indices(line, &call.keys)?;
        match self.keyspace.execute(&call.operation, &keys, from_client)? {
            Reply::Error(message) => Ok(Err(message)),
            reply => self.reply_to_value(reply, &call.operation, &keys).map(Ok),
        }
    }

    /// Implements `SELECT`. The keys were read in the connection's database, so the script cannot leave it.
    fn select(&mut self, line: u32, database: &[u8]) -> Result<Result<Value, String>> {
        let current = self.keyspace.environment.database;
        match parse_integer(database) {
            Err(error) => Ok(Err(error.into_message())),
            Ok(number) if number == i64::from(current) => {
                self.single_field_table("ok", Value::client_string("OK")).map(Ok)
            }
            Ok(number) => {
                let reason = format!(
                    "on line {line} it selects database {number}, but its connection uses {current}: configure the \
                     library and the connection for the same database"
                );
                Err(self.rejection("another_database", reason))
            }
        }
    }

    /// Returns the rejection for a command that scripts cannot call. Even `redis.pcall` cannot catch it, because the
    /// script would then continue without the effect that it expects from the command.
    fn command_not_allowed(&self, line: u32, name: &[u8]) -> Abort {
        // The message contains the text that Redis has for such a command, because libraries search for it.
        let redis = match CommandSpec::find(name) {
            Some(_) => "This Redis command is not allowed from script",
            None => "Unknown Redis command called from script",
        };
        let (sha1, name) = (self.sha1, to_printable(name));
        let mut message = format!(
            "{redis} script: {sha1}, on @user_script:{line}. Scripts cannot call '{name}' here, and this script \
             had no effect"
        );
        // Redisson's read-write lock starts with `HSET`. Semaphores use sorted sets.
        if name.eq_ignore_ascii_case("hset") || name.starts_with(['z', 'Z']) {
            message = format!("{message}. {JAVA_CLIENT_HINT}");
        }
        let is_allowed_by_redis = crate::command::is_data_command(name.as_bytes())
            || OTHER_SCRIPT_COMMANDS.split(' ').any(|command| command.eq_ignore_ascii_case(&name));
        let reject = if is_allowed_by_redis { CommandRejection::new } else { CommandRejection::as_in_redis };
        Abort::Rejected(reject("not_understood", message))
    }

    /// Returns the keyspace indices of `keys`. Rejects keys that are not in `KEYS`, because their state has not been
    /// read.
    fn declared_key_indices(&mut self, line: u32, keys: &[Bytes]) -> Result<Vec<usize>> {
        let mut indices = Vec::with_capacity(keys.len());
        for key in keys {
            self.charge_steps_for_bytes(key.len())?;
            let Some(index) = self.key_indices.get(key) else {
                let key = to_printable(key);
                let reason = format!("on line {line} it uses the key '{key}', which is not in KEYS");
                return Err(self.rejection("undeclared_key", reason));
            };
            indices.push(*index);
        }
        Ok(indices)
    }

    /// Converts a reply to a Lua value. A string read from a key records that key as its origin.
    fn reply_to_value(&mut self, reply: Reply, operation: &Operation, keys: &[usize]) -> Result<Value> {
        let text = |bytes: Bytes, key: Option<&usize>| {
            let is_empty_range = bytes.is_empty() && matches!(operation, Operation::GetRange { .. });
            let origin = match key {
                _ if matches!(operation, Operation::GetHoldCount(_)) => StringOrigin::Derived,
                // Matching an empty substring does not prove that the client knows the owner.
                Some(key) if !is_empty_range => StringOrigin::Key(*key),
                _ => StringOrigin::Derived,
            };
            Value::String(LuaString { bytes, origin })
        };
        match reply {
            Reply::Nil => Ok(Value::Boolean(false)),
            Reply::Integer(number) => Ok(Value::Number(number as f64)),
            Reply::Token(key) => Ok(Value::Token(key)),
            Reply::Bulk(bytes) => Ok(text(bytes, keys.first())),
            Reply::Status(status) => self.single_field_table("ok", Value::client_string(status)),
            Reply::Array(items) => {
                let mut values = Vec::with_capacity(items.len());
                for (item, key) in items.into_iter().zip(keys) {
                    self.charge_steps(1)?;
                    values.push(match item {
                        Reply::Bulk(bytes) => text(bytes, Some(key)),
                        _ => Value::Boolean(false),
                    });
                }
                self.new_table(Table::new(values))
            }
            // No command that scripts can call produces these replies here.
            Reply::Error(_) | Reply::Map(_) | Reply::NilArray | Reply::Push(_) | Reply::Multiple(_) => Ok(Value::Nil),
        }
    }
}
