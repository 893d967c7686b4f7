//! Converts a script's return value to a reply.

use super::{Interpreter, Result, VALUE_BYTES};
use crate::{Reply, script::value::Value};

/// The maximum nesting depth of tables in a reply.
const REPLY_DEPTH_MAX: u32 = 16;

impl Interpreter<'_> {
    /// Converts a value to a reply by the same rules as Redis.
    pub(super) fn value_to_reply(&mut self, value: &Value) -> Result<Reply> {
        self.value_to_reply_at_depth(value, 0)
    }

    fn value_to_reply_at_depth(&mut self, value: &Value, depth: u32) -> Result<Reply> {
        self.charge_steps(1)?;
        self.charge_memory(VALUE_BYTES)?;
        match value {
            Value::Nil | Value::Boolean(false) => Ok(Reply::Nil),
            Value::Boolean(true) => Ok(Reply::Integer(1)),
            Value::Number(number) => Ok(Reply::Integer(truncate_to_i64(*number))),
            Value::Token(key) => Ok(Reply::Token(*key)),
            Value::String(text) => {
                self.charge_memory(text.bytes.len())?;
                Ok(Reply::Bulk(text.bytes.clone()))
            }
            Value::Table(table) => self.table_to_reply(*table, depth),
            // Redis also converts a function to nil.
            Value::Function(_) | Value::Builtin(_) => Ok(Reply::Nil),
        }
    }

    fn table_to_reply(&mut self, table: usize, depth: u32) -> Result<Reply> {
        for (field, reply) in [("err", Reply::Error as fn(String) -> Reply), ("ok", Reply::Status)] {
            if let Value::String(text) = self.tables[table].get_field(field) {
                self.charge_memory(text.bytes.len())?;
                return Ok(reply(String::from_utf8_lossy(&text.bytes).into_owned()));
            }
        }
        if depth == REPLY_DEPTH_MAX {
            return Err(self.rejection("depth", format_args!("its reply exceeds {REPLY_DEPTH_MAX} levels of nesting")));
        }
        let mut items = Vec::new();
        for index in 1.. {
            // The array ends at the first nil.
            match self.tables[table].get_index(index) {
                Value::Nil => break,
                value => items.push(self.value_to_reply_at_depth(&value, depth + 1)?),
            }
        }
        Ok(Reply::Array(items))
    }
}

/// Truncates toward zero. NaN and out-of-range numbers become `i64::MIN`, as with a C cast on common hardware.
fn truncate_to_i64(number: f64) -> i64 {
    let is_in_range = number >= i64::MIN as f64 && number < -(i64::MIN as f64);
    if is_in_range { number as i64 } else { i64::MIN }
}
