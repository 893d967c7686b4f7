//! Evaluates expressions.

use super::{ARGV_TABLE_INDEX, Frame, Interpreter, KEYS_TABLE_INDEX, Result, VALUE_BYTES, statements::cell_index};
use crate::script::{
    ast::{BinaryOp, Expression, ExpressionKind, UnaryOp},
    value::{Table, Value},
};

impl Interpreter<'_> {
    /// Evaluates an expression list. A call in the last position contributes all of its results.
    pub(super) fn eval_list(&mut self, expressions: &[Expression], frame: &mut Frame) -> Result<Vec<Value>> {
        let Some((last, others)) = expressions.split_last() else { return Ok(Vec::new()) };
        let mut values = Vec::with_capacity(expressions.len());
        for expression in others {
            values.push(self.eval(expression, frame)?);
        }
        if matches!(last.kind, ExpressionKind::Call(..)) {
            values.extend(self.eval_multi_value(last, frame)?);
        } else {
            values.push(self.eval(last, frame)?);
        }
        Ok(values)
    }

    /// Evaluates an expression and, if it is a call, returns all of its results.
    pub(super) fn eval_multi_value(&mut self, expression: &Expression, frame: &mut Frame) -> Result<Vec<Value>> {
        let ExpressionKind::Call(function, arguments) = &expression.kind else {
            return Ok(vec![self.eval(expression, frame)?]);
        };
        let line = expression.line;
        self.run_nested(|interpreter| {
            interpreter.charge_steps(1)?;
            let function = interpreter.eval(function, frame)?;
            let arguments = interpreter.eval_list(arguments, frame)?;
            match function {
                Value::Builtin(builtin) => interpreter.call_builtin(line, builtin, &arguments),
                Value::Function(closure) => {
                    interpreter.charge_memory(closure.captured_cells.len() * size_of::<usize>())?;
                    interpreter.run_function(&closure.function, closure.captured_cells.clone(), arguments)
                }
                other => Err(interpreter.type_error(line, "call", &other)),
            }
        })
    }

    /// Evaluates an expression to a single value. A call yields its first result.
    pub(super) fn eval(&mut self, expression: &Expression, frame: &mut Frame) -> Result<Value> {
        self.charge_steps(1)?;
        match &expression.kind {
            ExpressionKind::Nil => Ok(Value::Nil),
            ExpressionKind::Boolean(boolean) => Ok(Value::Boolean(*boolean)),
            ExpressionKind::Number(number) => Ok(Value::Number(*number)),
            ExpressionKind::String(text) => Ok(Value::client_string(text.clone())),
            ExpressionKind::Variable(variable) => Ok(self.cells[cell_index(*variable, frame)].clone()),
            ExpressionKind::Keys => Ok(Value::Table(KEYS_TABLE_INDEX)),
            ExpressionKind::Argv => Ok(Value::Table(ARGV_TABLE_INDEX)),
            ExpressionKind::Builtin(builtin) => Ok(Value::Builtin(*builtin)),
            ExpressionKind::Function(function) => self.new_closure(function, frame),
            ExpressionKind::Call(..) => {
                Ok(self.eval_multi_value(expression, frame)?.into_iter().next().unwrap_or(Value::Nil))
            }
            _ => self.run_nested(|interpreter| interpreter.eval_compound(expression, frame)),
        }
    }

    /// Evaluates an expression that has subexpressions.
    fn eval_compound(&mut self, expression: &Expression, frame: &mut Frame) -> Result<Value> {
        let line = expression.line;
        match &expression.kind {
            ExpressionKind::Table(list, fields) => self.eval_table(line, list, fields, frame),
            ExpressionKind::Index(table, key) => {
                let table = self.eval(table, frame)?;
                let key = self.eval(key, frame)?;
                self.get_field(line, &table, &key)
            }
            ExpressionKind::And(left, right) => {
                let left = self.eval(left, frame)?;
                if left.is_truthy() { self.eval(right, frame) } else { Ok(left) }
            }
            ExpressionKind::Or(left, right) => {
                let left = self.eval(left, frame)?;
                if left.is_truthy() { Ok(left) } else { self.eval(right, frame) }
            }
            ExpressionKind::Unary(operator, operand) => {
                let operand = self.eval(operand, frame)?;
                self.eval_unary(line, *operator, &operand)
            }
            ExpressionKind::Binary(operator, left, right) => {
                let left = self.eval(left, frame)?;
                let right = self.eval(right, frame)?;
                self.eval_binary(line, *operator, &left, &right)
            }
            ExpressionKind::Parenthesized(inner) => self.eval(inner, frame),
            _ => Err(self.unsupported_error(line, "a simple expression where a compound one was expected")),
        }
    }

    fn eval_table(
        &mut self,
        line: u32,
        list: &[Expression],
        fields: &[(Expression, Expression)],
        frame: &mut Frame,
    ) -> Result<Value> {
        let list = self.eval_list(list, frame)?;
        let table = self.new_table(Table::new(list))?;
        for (key, value) in fields {
            let key = self.eval(key, frame)?;
            let value = self.eval(value, frame)?;
            self.set_field(line, &table, &key, value)?;
        }
        Ok(table)
    }

    fn get_field(&mut self, line: u32, table: &Value, key: &Value) -> Result<Value> {
        if let Value::String(text) = key {
            self.charge_steps_for_bytes(text.bytes.len())?;
        }
        match table {
            _ if matches!(key, Value::Token(_)) => Err(self.token_use_error(line)),
            Value::Table(table) => Ok(self.tables[*table].get(key)),
            Value::String(_) => Err(self.unsupported_error(line, "indexing a string")),
            other => Err(self.type_error(line, "index", other)),
        }
    }

    pub(super) fn set_field(&mut self, line: u32, table: &Value, key: &Value, value: Value) -> Result<()> {
        if let Value::String(text) = key {
            self.charge_steps_for_bytes(text.bytes.len())?;
        }
        let Value::Table(table) = table else {
            return Err(self.type_error(line, "index", table));
        };
        self.charge_memory(2 * VALUE_BYTES)?;
        match key {
            Value::Table(_) | Value::Function(_) | Value::Builtin(_) => {
                Err(self.unsupported_error(line, format_args!("a {} used as a table key", key.type_name())))
            }
            Value::Token(_) => Err(self.token_use_error(line)),
            _ if self.tables[*table].set(key, value) => Ok(()),
            Value::Nil => Err(self.runtime_error(line, "table index is nil")),
            _ => Err(self.runtime_error(line, "table index is NaN")),
        }
    }

    fn eval_unary(&mut self, line: u32, operator: UnaryOp, operand: &Value) -> Result<Value> {
        match (operator, operand) {
            (UnaryOp::Not, operand) => Ok(Value::Boolean(!operand.is_truthy())),
            (UnaryOp::Negate, operand) => Ok(Value::Number(-self.numeric_operand(line, operand)?)),
            (UnaryOp::Length, Value::String(text)) => Ok(Value::Number(text.bytes.len() as f64)),
            (UnaryOp::Length, Value::Table(table)) => Ok(Value::Number(self.tables[*table].len() as f64)),
            (UnaryOp::Length, other) => Err(self.type_error(line, "get length of", other)),
        }
    }

    fn eval_binary(&mut self, line: u32, operator: BinaryOp, left: &Value, right: &Value) -> Result<Value> {
        if let (Value::Token(_), Value::Token(_) | Value::Number(_)) | (Value::Number(_), Value::Token(_)) =
            (left, right)
        {
            return Err(self.token_use_error(line));
        }
        match operator {
            BinaryOp::Equal => self.values_equal(left, right).map(Value::Boolean),
            BinaryOp::NotEqual => self.values_equal(left, right).map(|equal| Value::Boolean(!equal)),
            BinaryOp::Less => self.less_than(line, left, right, false),
            BinaryOp::LessOrEqual => self.less_than(line, left, right, true),
            BinaryOp::Greater => self.less_than(line, right, left, false),
            BinaryOp::GreaterOrEqual => self.less_than(line, right, left, true),
            BinaryOp::Concatenate => self.concatenate(line, left, right),
            _ => self.eval_arithmetic(line, operator, left, right),
        }
    }
}
