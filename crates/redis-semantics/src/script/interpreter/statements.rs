//! Executes statements and script-defined functions.

use super::{Frame, Interpreter, Result, VALUE_BYTES};
use crate::script::{
    ast::{AssignTarget, Block, Expression, Function, IteratorKind, Statement, StatementKind, VariableRef},
    value::{Closure, Value},
};

/// The control flow after a statement.
pub(super) enum Flow {
    Next,
    Break,
    Return(Vec<Value>),
}

impl Interpreter<'_> {
    /// Calls a script-defined function and returns its results.
    pub(super) fn run_function(
        &mut self,
        function: &Function,
        upvalues: Vec<usize>,
        arguments: Vec<Value>,
    ) -> Result<Vec<Value>> {
        self.charge_memory(function.slot_count * size_of::<usize>())?;
        let mut frame = Frame { slots: vec![0; function.slot_count], upvalues };
        let mut arguments = arguments.into_iter();
        for slot in &mut frame.slots[..function.parameter_count] {
            let argument = arguments.next().unwrap_or(Value::Nil);
            *slot = self.new_cell(argument)?;
        }
        match self.run_nested(|interpreter| interpreter.run_block(&function.body, &mut frame))? {
            Flow::Return(results) => Ok(results),
            Flow::Next | Flow::Break => Ok(Vec::new()),
        }
    }

    fn run_block(&mut self, block: &Block, frame: &mut Frame) -> Result<Flow> {
        for statement in &block.statements {
            match self.run_statement(statement, frame)? {
                Flow::Next => {}
                flow => return Ok(flow),
            }
        }
        Ok(Flow::Next)
    }

    fn run_nested_block(&mut self, block: &Block, frame: &mut Frame) -> Result<Flow> {
        self.run_nested(|interpreter| interpreter.run_block(block, frame))
    }

    fn run_statement(&mut self, statement: &Statement, frame: &mut Frame) -> Result<Flow> {
        self.charge_steps(1)?;
        let line = statement.line;
        match &statement.kind {
            StatementKind::Local { slots, values } => {
                let mut values = self.eval_list(values, frame)?.into_iter();
                for slot in slots {
                    frame.slots[*slot] = self.new_cell(values.next().unwrap_or(Value::Nil))?;
                }
            }
            StatementKind::LocalFunction { slot, function } => {
                frame.slots[*slot] = self.new_cell(Value::Nil)?;
                let closure = self.new_closure(function, frame)?;
                self.cells[frame.slots[*slot]] = closure;
            }
            StatementKind::Assign { targets, values } => self.run_assignment(line, targets, values, frame)?,
            StatementKind::Call(call) => {
                self.eval_multi_value(call, frame)?;
            }
            StatementKind::Do(body) => return self.run_nested_block(body, frame),
            StatementKind::While { condition, body } => {
                while self.eval(condition, frame)?.is_truthy() {
                    match self.run_nested_block(body, frame)? {
                        Flow::Next => self.charge_steps(1)?,
                        Flow::Break => break,
                        flow => return Ok(flow),
                    }
                }
            }
            StatementKind::If { arms, else_block } => {
                for (condition, body) in arms {
                    if self.eval(condition, frame)?.is_truthy() {
                        return self.run_nested_block(body, frame);
                    }
                }
                return self.run_nested_block(else_block, frame);
            }
            StatementKind::NumericFor { slot, start, limit, step, body } => {
                let start = self.eval_loop_bound("initial value", start, frame)?;
                let limit = self.eval_loop_bound("limit", limit, frame)?;
                let step = step.as_ref().map_or(Ok(1.0), |step| self.eval_loop_bound("step", step, frame))?;
                return self.run_numeric_for(*slot, start, limit, step, body, frame);
            }
            StatementKind::GenericFor { slots, table: table_expression, iterator, body } => {
                return self.run_generic_for(slots, table_expression, *iterator, body, frame);
            }
            StatementKind::Return(values) => return self.eval_list(values, frame).map(Flow::Return),
            StatementKind::Break => return Ok(Flow::Break),
        }
        Ok(Flow::Next)
    }

    fn run_assignment(
        &mut self,
        line: u32,
        targets: &[AssignTarget],
        values: &[Expression],
        frame: &mut Frame,
    ) -> Result<()> {
        let mut values = self.eval_list(values, frame)?.into_iter();
        for target in targets {
            let value = values.next().unwrap_or(Value::Nil);
            match target {
                AssignTarget::Variable(variable) => {
                    let cell = cell_index(*variable, frame);
                    self.cells[cell] = value;
                }
                AssignTarget::Field(table, key) => {
                    let table = self.eval(table, frame)?;
                    let key = self.eval(key, frame)?;
                    self.set_field(line, &table, &key, value)?;
                }
            }
        }
        Ok(())
    }

    /// Evaluates the initial value, limit or step of a numeric `for`.
    fn eval_loop_bound(&mut self, label: &str, expression: &Expression, frame: &mut Frame) -> Result<f64> {
        let number = self.eval(expression, frame)?.to_number();
        number.ok_or_else(|| self.runtime_error(expression.line, format_args!("'for' {label} must be a number")))
    }

    fn run_numeric_for(
        &mut self,
        slot: usize,
        from: f64,
        to: f64,
        step: f64,
        body: &Block,
        frame: &mut Frame,
    ) -> Result<Flow> {
        let mut number = from;
        while if step > 0.0 { number <= to } else { number >= to } {
            self.charge_steps(1)?;
            frame.slots[slot] = self.new_cell(Value::Number(number))?;
            match self.run_nested_block(body, frame)? {
                Flow::Next => {}
                Flow::Break => break,
                flow => return Ok(flow),
            }
            number += step;
        }
        Ok(Flow::Next)
    }

    fn run_generic_for(
        &mut self,
        slots: &[usize],
        table_expression: &Expression,
        iteration: IteratorKind,
        body: &Block,
        frame: &mut Frame,
    ) -> Result<Flow> {
        let value = self.eval(table_expression, frame)?;
        let Value::Table(table) = value else {
            let function = if iteration == IteratorKind::Ipairs { "ipairs" } else { "pairs" };
            let got = value.type_name();
            let text = format!("bad argument #1 to '{function}' (table expected, got {got})");
            return Err(self.runtime_error(table_expression.line, text));
        };
        let pairs = if iteration == IteratorKind::Pairs {
            self.charge_memory(2 * self.tables[table].entry_count() * VALUE_BYTES)?;
            Some(self.tables[table].pairs())
        } else {
            None
        };
        for index in 0.. {
            self.charge_steps(1)?;
            let pair = match &pairs {
                Some(pairs) => pairs.get(index).cloned(),
                // Read the table on each iteration, because the loop body may modify it.
                None => match self.tables[table].get_index(index + 1) {
                    Value::Nil => None,
                    value => Some((Value::Number((index + 1) as f64), value)),
                },
            };
            let Some((key, value)) = pair else { break };
            for (slot, value) in slots.iter().zip([key, value].into_iter().chain(std::iter::repeat(Value::Nil))) {
                frame.slots[*slot] = self.new_cell(value)?;
            }
            match self.run_nested_block(body, frame)? {
                Flow::Next => {}
                Flow::Break => break,
                flow => return Ok(flow),
            }
        }
        Ok(Flow::Next)
    }

    /// Creates a closure, capturing its variables from `frame`.
    pub(super) fn new_closure(&mut self, function: &std::sync::Arc<Function>, frame: &Frame) -> Result<Value> {
        self.charge_memory(size_of::<Closure>() + function.captures.len() * size_of::<usize>())?;
        let captured_cells = function.captures.iter().map(|variable| cell_index(*variable, frame)).collect();
        Ok(Value::Function(Closure { function: function.clone(), captured_cells }.into()))
    }
}

pub(super) fn cell_index(variable: VariableRef, frame: &Frame) -> usize {
    match variable {
        VariableRef::Slot(slot) => frame.slots[slot],
        VariableRef::Captured(captured) => frame.upvalues[captured],
    }
}
