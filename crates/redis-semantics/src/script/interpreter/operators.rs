//! Binary operators.

use bytes::Bytes;

use super::{Interpreter, Result};
use crate::script::{
    ast::BinaryOp,
    value::{LuaString, StringOrigin, Value},
};

impl Interpreter<'_> {
    /// Returns whether two values are equal. If an owner read from a key equals a client-supplied string, marks that
    /// owner as checked.
    pub(super) fn values_equal(&mut self, left: &Value, right: &Value) -> Result<bool> {
        Ok(match (left, right) {
            (Value::Nil, Value::Nil) => true,
            (Value::Boolean(left), Value::Boolean(right)) => left == right,
            (Value::Number(left), Value::Number(right)) => left == right,
            (Value::Table(left), Value::Table(right)) => left == right,
            (Value::Builtin(left), Value::Builtin(right)) => left == right,
            (Value::Function(left), Value::Function(right)) => std::rc::Rc::ptr_eq(left, right),
            (Value::String(left), Value::String(right)) => {
                self.charge_steps_for_bytes(left.bytes.len().min(right.bytes.len()))?;
                let equal = left.bytes == right.bytes;
                if let (
                    true,
                    (StringOrigin::Key(key), StringOrigin::Client) | (StringOrigin::Client, StringOrigin::Key(key)),
                ) = (equal, (left.origin, right.origin))
                {
                    self.keyspace.mark_owner_checked(key);
                }
                equal
            }
            _ => false,
        })
    }

    pub(super) fn less_than(&mut self, line: u32, left: &Value, right: &Value, or_equal: bool) -> Result<Value> {
        let less = match (left, right) {
            (Value::Number(left), Value::Number(right)) => left < right || or_equal && left == right,
            (Value::String(left), Value::String(right)) => {
                self.charge_steps_for_bytes(left.bytes.len().min(right.bytes.len()))?;
                left.bytes < right.bytes || or_equal && left.bytes == right.bytes
            }
            _ => {
                let (left, right) = (left.type_name(), right.type_name());
                let text = if left == right {
                    format!("attempt to compare two {left} values")
                } else {
                    format!("attempt to compare {left} with {right}")
                };
                return Err(self.runtime_error(line, text));
            }
        };
        Ok(Value::Boolean(less))
    }

    pub(super) fn numeric_operand(&self, line: u32, value: &Value) -> Result<f64> {
        value.to_number().ok_or_else(|| self.type_error(line, "perform arithmetic on", value))
    }

    pub(super) fn eval_arithmetic(&self, line: u32, operator: BinaryOp, left: &Value, right: &Value) -> Result<Value> {
        let (left, right) = (self.numeric_operand(line, left)?, self.numeric_operand(line, right)?);
        Ok(Value::Number(match operator {
            BinaryOp::Add => left + right,
            BinaryOp::Subtract => left - right,
            BinaryOp::Multiply => left * right,
            BinaryOp::Divide => left / right,
            BinaryOp::Modulo => left - (left / right).floor() * right,
            BinaryOp::Power => left.powf(right),
            _ => return Err(self.unsupported_error(line, "a non-arithmetic operator")),
        }))
    }

    pub(super) fn concatenate(&mut self, line: u32, left: &Value, right: &Value) -> Result<Value> {
        let (left, right) = (self.concat_operand(line, left)?, self.concat_operand(line, right)?);
        let length = left.bytes.len() + right.bytes.len();
        self.charge_memory(length)?;
        self.charge_steps_for_bytes(length)?;
        let bytes = Bytes::from([left.bytes, right.bytes].concat());
        Ok(Value::String(LuaString { bytes, origin: left.origin.combine(right.origin) }))
    }

    fn concat_operand(&self, line: u32, value: &Value) -> Result<LuaString> {
        value.to_lua_string().ok_or_else(|| self.type_error(line, "concatenate", value))
    }
}
