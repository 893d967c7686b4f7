//! The built-in functions.

use super::{Abort, Interpreter, Result, VALUE_BYTES};
use crate::script::{
    ast::Builtin,
    value::{LuaString, Table, Value},
};

impl Interpreter<'_> {
    pub(super) fn call_builtin(&mut self, line: u32, builtin: Builtin, arguments: &[Value]) -> Result<Vec<Value>> {
        let value = match builtin {
            Builtin::Call => self.redis_call(line, arguments)?,
            Builtin::ProtectedCall => self.redis_pcall(line, arguments)?,
            Builtin::StatusReply => self.status_or_error_table("ok", arguments)?,
            Builtin::ErrorReply => self.status_or_error_table("err", arguments)?,
            Builtin::ToNumber => self.builtin_tonumber(line, arguments)?,
            Builtin::ToString => self.builtin_tostring(line, self.first_argument(line, "tostring", arguments)?)?,
            Builtin::Type => Value::client_string(self.first_argument(line, "type", arguments)?.type_name()),
            Builtin::Unpack => return self.builtin_unpack(line, arguments),
            Builtin::Substring => self.builtin_sub(line, arguments)?,
            Builtin::Len => Value::Number(self.string_argument(line, "len", arguments, 0)?.bytes.len() as f64),
            Builtin::Lower => self.map_string(line, "lower", arguments, <[u8]>::to_ascii_lowercase)?,
            Builtin::Upper => self.map_string(line, "upper", arguments, <[u8]>::to_ascii_uppercase)?,
            Builtin::Format => self.builtin_format(line, arguments)?,
            Builtin::Insert => {
                self.builtin_insert(line, arguments)?;
                return Ok(Vec::new());
            }
            Builtin::Min => self.min_or_max(line, "min", arguments, f64::min)?,
            Builtin::Max => self.min_or_max(line, "max", arguments, f64::max)?,
            Builtin::Floor => Value::Number(self.number_argument(line, "floor", arguments, 0)?.floor()),
        };
        Ok(vec![value])
    }

    fn first_argument<'v>(&self, line: u32, function: &str, arguments: &'v [Value]) -> Result<&'v Value> {
        let missing = || self.runtime_error(line, format_args!("bad argument #1 to '{function}' (value expected)"));
        arguments.first().ok_or_else(missing)
    }

    fn bad_argument(&self, line: u32, function: &str, arguments: &[Value], index: usize, expected: &str) -> Abort {
        if let Some(Value::Token(_)) = arguments.get(index) {
            return self.token_use_error(line);
        }
        let got = arguments.get(index).map_or("no value", Value::type_name);
        let number = index + 1;
        let text = format!("bad argument #{number} to '{function}' ({expected} expected, got {got})");
        self.runtime_error(line, text)
    }

    fn number_argument(&self, line: u32, function: &str, arguments: &[Value], index: usize) -> Result<f64> {
        let number = arguments.get(index).and_then(Value::to_number);
        number.ok_or_else(|| self.bad_argument(line, function, arguments, index, "number"))
    }

    fn string_argument(&self, line: u32, function: &str, arguments: &[Value], index: usize) -> Result<LuaString> {
        let text = arguments.get(index).and_then(Value::to_lua_string);
        text.ok_or_else(|| self.bad_argument(line, function, arguments, index, "string"))
    }

    fn table_argument(&self, line: u32, function: &str, arguments: &[Value]) -> Result<usize> {
        match arguments.first() {
            Some(Value::Table(table)) => Ok(*table),
            _ => Err(self.bad_argument(line, function, arguments, 0, "table")),
        }
    }

    /// Implements `redis.status_reply` and `redis.error_reply`.
    fn status_or_error_table(&mut self, field: &'static str, arguments: &[Value]) -> Result<Value> {
        let [Value::String(text)] = arguments else {
            // Redis returns this error as a value instead of ending the script.
            return self.single_field_table("err", Value::client_string("ERR wrong number or type of arguments"));
        };
        let mut text = text.clone();
        if field == "err" {
            // An error must start with a code, such as `ERR`. A one-word message is assumed to lack one.
            let bytes = text.bytes.strip_prefix(b"-").unwrap_or(&text.bytes);
            let prefix = if bytes.contains(&b' ') { &b""[..] } else { b"ERR " };
            self.charge_memory(prefix.len() + bytes.len())?;
            text.bytes = [prefix, bytes].concat().into();
        }
        self.single_field_table(field, Value::String(text))
    }

    pub(super) fn single_field_table(&mut self, field: &'static str, value: Value) -> Result<Value> {
        let table = self.new_table(Table::default())?;
        self.set_field(0, &table, &Value::client_string(field), value)?;
        Ok(table)
    }

    fn builtin_tonumber(&self, line: u32, arguments: &[Value]) -> Result<Value> {
        let value = self.first_argument(line, "tonumber", arguments)?;
        match arguments.get(1) {
            None | Some(Value::Nil | Value::Number(10.0)) => {}
            Some(_) => return Err(self.unsupported_error(line, "'tonumber' with a base other than 10")),
        }
        if let Value::Token(_) = value {
            return Ok(value.clone());
        }
        Ok(value.to_number().map_or(Value::Nil, Value::Number))
    }

    fn builtin_tostring(&self, line: u32, value: &Value) -> Result<Value> {
        match value {
            Value::String(text) => Ok(Value::String(text.clone())),
            Value::Number(number) => Ok(Value::String(LuaString::from_number(*number))),
            Value::Nil => Ok(Value::client_string("nil")),
            Value::Token(_) => Err(self.token_use_error(line)),
            Value::Boolean(true) => Ok(Value::client_string("true")),
            Value::Boolean(false) => Ok(Value::client_string("false")),
            other => Err(self.unsupported_error(line, format_args!("'tostring' of a {}", other.type_name()))),
        }
    }

    fn builtin_unpack(&mut self, line: u32, arguments: &[Value]) -> Result<Vec<Value>> {
        let table = self.table_argument(line, "unpack", arguments)?;
        let from = if arguments.len() > 1 { self.number_argument(line, "unpack", arguments, 1)? } else { 1.0 };
        let length = self.tables[table].len();
        let to = if arguments.len() > 2 { self.number_argument(line, "unpack", arguments, 2)? } else { length as f64 };
        let mut values = Vec::new();
        let mut index = from.floor();
        while index <= to {
            self.charge_steps(1)?;
            self.charge_memory(VALUE_BYTES)?;
            values.push(self.tables[table].get(&Value::Number(index)));
            index += 1.0;
        }
        Ok(values)
    }

    fn builtin_sub(&mut self, line: u32, arguments: &[Value]) -> Result<Value> {
        let text = self.string_argument(line, "sub", arguments, 0)?;
        let from = self.number_argument(line, "sub", arguments, 1)?;
        let to = if arguments.len() > 2 { self.number_argument(line, "sub", arguments, 2)? } else { -1.0 };
        let length = text.bytes.len() as f64;
        let absolute = |index: f64| if index < 0.0 { (length + index + 1.0).max(0.0) } else { index };
        let (from, to) = (absolute(from.trunc()).max(1.0), absolute(to.trunc()).min(length));
        let bytes = if from <= to { text.bytes.slice(from as usize - 1..to as usize) } else { Default::default() };
        Ok(Value::String(LuaString { bytes, origin: text.origin.to_derived() }))
    }

    fn map_string(&mut self, line: u32, name: &str, arguments: &[Value], map: fn(&[u8]) -> Vec<u8>) -> Result<Value> {
        let text = self.string_argument(line, name, arguments, 0)?;
        self.charge_memory(text.bytes.len())?;
        self.charge_steps_for_bytes(text.bytes.len())?;
        Ok(Value::String(LuaString { bytes: map(&text.bytes).into(), origin: text.origin.to_derived() }))
    }

    /// Implements `string.format` for `%s`, `%d`, `%i` and `%%`.
    fn builtin_format(&mut self, line: u32, arguments: &[Value]) -> Result<Value> {
        let format = self.string_argument(line, "format", arguments, 0)?;
        self.charge_steps_for_bytes(format.bytes.len())?;
        let mut origin = format.origin.to_derived();
        let (mut out, mut next) = (Vec::new(), 1);
        let mut bytes = format.bytes.iter();
        while let Some(byte) = bytes.next() {
            self.charge_memory(1)?;
            if *byte != b'%' {
                out.push(*byte);
                continue;
            }
            match bytes.next() {
                Some(b'%') => {
                    out.push(b'%');
                    continue;
                }
                Some(b's') if next >= arguments.len() => {
                    let text = format!("bad argument #{} to 'format' (no value)", next + 1);
                    return Err(self.runtime_error(line, text));
                }
                Some(b's') => {
                    let text = self.string_argument(line, "format", arguments, next)?;
                    self.charge_memory(text.bytes.len())?;
                    self.charge_steps_for_bytes(text.bytes.len())?;
                    origin = origin.combine(text.origin);
                    out.extend_from_slice(&text.bytes);
                }
                Some(b'd' | b'i') => {
                    let number = self.number_argument(line, "format", arguments, next)?;
                    let digits = (number as i64).to_string();
                    self.charge_memory(digits.len())?;
                    out.extend_from_slice(digits.as_bytes());
                }
                _ => {
                    return Err(
                        self.unsupported_error(line, "'string.format' with specifiers other than %s, %d and %%")
                    );
                }
            }
            next += 1;
        }
        Ok(Value::String(LuaString { bytes: out.into(), origin }))
    }

    fn builtin_insert(&mut self, line: u32, arguments: &[Value]) -> Result<()> {
        let table = self.table_argument(line, "insert", arguments)?;
        self.charge_memory(VALUE_BYTES)?;
        let length = self.tables[table].len();
        let (index, value) = match arguments {
            [_, value] => (length + 1, value),
            [_, _, value] => (self.number_argument(line, "insert", arguments, 1)?.floor() as usize, value),
            _ => return Err(self.runtime_error(line, "wrong number of arguments to 'insert'")),
        };
        self.charge_steps_for_bytes((length.saturating_sub(index)) * VALUE_BYTES)?;
        if self.tables[table].insert(index, value.clone()) {
            return Ok(());
        }
        Err(self.unsupported_error(line, "'table.insert' with an out-of-bounds position"))
    }

    fn min_or_max(&self, line: u32, function: &str, arguments: &[Value], choose: fn(f64, f64) -> f64) -> Result<Value> {
        let mut chosen = self.number_argument(line, function, arguments, 0)?;
        for index in 1..arguments.len() {
            chosen = choose(chosen, self.number_argument(line, function, arguments, index)?);
        }
        Ok(Value::Number(chosen))
    }
}
