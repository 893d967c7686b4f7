//! Parses expressions.

use std::sync::Arc;

use super::{NESTING_MAX, Parser};
use crate::{
    script::{
        ast::{BinaryOp, Builtin, Expression, ExpressionKind, Function, UnaryOp},
        lexer::{ParseError, Token},
    },
    text::to_printable,
};

const UNARY_PRECEDENCE: u8 = 8;

enum InfixOp {
    And,
    Or,
    Binary(BinaryOp),
}

/// Returns the operator for `symbol`, with its left and right precedence.
fn infix_operator(symbol: &str) -> Option<(InfixOp, u8, u8)> {
    let binary = |operator, left, right| Some((InfixOp::Binary(operator), left, right));
    match symbol {
        "or" => Some((InfixOp::Or, 1, 1)),
        "and" => Some((InfixOp::And, 2, 2)),
        "==" => binary(BinaryOp::Equal, 3, 3),
        "~=" => binary(BinaryOp::NotEqual, 3, 3),
        "<" => binary(BinaryOp::Less, 3, 3),
        "<=" => binary(BinaryOp::LessOrEqual, 3, 3),
        ">" => binary(BinaryOp::Greater, 3, 3),
        ">=" => binary(BinaryOp::GreaterOrEqual, 3, 3),
        ".." => binary(BinaryOp::Concatenate, 5, 4),
        "+" => binary(BinaryOp::Add, 6, 6),
        "-" => binary(BinaryOp::Subtract, 6, 6),
        "*" => binary(BinaryOp::Multiply, 7, 7),
        "/" => binary(BinaryOp::Divide, 7, 7),
        "%" => binary(BinaryOp::Modulo, 7, 7),
        "^" => binary(BinaryOp::Power, 10, 9),
        _ => None,
    }
}

impl Parser {
    pub(super) fn parse_expression(&mut self) -> Result<Expression, ParseError> {
        self.parse_subexpression(0)
    }

    /// Parses one or more comma-separated expressions.
    pub(super) fn parse_expression_list(&mut self) -> Result<Vec<Expression>, ParseError> {
        let mut expressions = vec![self.parse_expression()?];
        while self.eat(",") {
            expressions.push(self.parse_expression()?);
        }
        Ok(expressions)
    }

    /// Creates a syntax tree node, or fails if the tree would be too deep.
    fn new_node(&self, line: u32, kind: ExpressionKind) -> Result<Expression, ParseError> {
        let child_depth = kind.children().into_iter().map(|child| child.depth).max().unwrap_or_default();
        if child_depth >= NESTING_MAX {
            return self.error(format!("an expression nested more than {NESTING_MAX} levels deep"));
        }
        Ok(Expression { line, depth: child_depth + 1, kind })
    }

    /// Parses an expression whose binary operators have a precedence above `min_precedence`.
    fn parse_subexpression(&mut self, min_precedence: u8) -> Result<Expression, ParseError> {
        self.parse_nested(|parser| {
            let mut left = parser.parse_unary()?;
            while let Token::Reserved(symbol) = *parser.peek()
                && let Some((operator, left_precedence, right_precedence)) = infix_operator(symbol)
                && left_precedence > min_precedence
            {
                let line = parser.current_line();
                parser.position += 1;
                let right = Box::new(parser.parse_subexpression(right_precedence)?);
                let left_side = Box::new(left);
                let kind = match operator {
                    InfixOp::And => ExpressionKind::And(left_side, right),
                    InfixOp::Or => ExpressionKind::Or(left_side, right),
                    InfixOp::Binary(operator) => ExpressionKind::Binary(operator, left_side, right),
                };
                left = parser.new_node(line, kind)?;
            }
            Ok(left)
        })
    }

    fn parse_unary(&mut self) -> Result<Expression, ParseError> {
        let line = self.current_line();
        let operator = match self.peek() {
            Token::Reserved("not") => UnaryOp::Not,
            Token::Reserved("-") => UnaryOp::Negate,
            Token::Reserved("#") => UnaryOp::Length,
            _ => return self.parse_simple(),
        };
        self.position += 1;
        let operand = Box::new(self.parse_subexpression(UNARY_PRECEDENCE)?);
        self.new_node(line, ExpressionKind::Unary(operator, operand))
    }

    fn parse_simple(&mut self) -> Result<Expression, ParseError> {
        let line = self.current_line();
        let kind = match self.peek() {
            Token::Reserved("nil") => ExpressionKind::Nil,
            Token::Reserved("true") => ExpressionKind::Boolean(true),
            Token::Reserved("false") => ExpressionKind::Boolean(false),
            Token::Number(number) => ExpressionKind::Number(*number),
            Token::String(text) => ExpressionKind::String(text.clone()),
            Token::Reserved("{") => return self.parse_table(),
            Token::Reserved("function") => {
                self.position += 1;
                let function = self.parse_function_body()?;
                return self.new_node(line, ExpressionKind::Function(function));
            }
            _ => return self.parse_suffixed(),
        };
        self.position += 1;
        self.new_node(line, kind)
    }

    /// Parses a name or parenthesized expression, followed by any index operations and calls.
    pub(super) fn parse_suffixed(&mut self) -> Result<Expression, ParseError> {
        let mut expression = self.parse_primary()?;
        loop {
            let line = self.current_line();
            let kind = match self.peek() {
                Token::Reserved("(" | "{") | Token::String(_) => {
                    let arguments = self.parse_arguments()?;
                    ExpressionKind::Call(Box::new(expression), arguments)
                }
                Token::Reserved("[") => {
                    self.position += 1;
                    let key = self.parse_expression()?;
                    self.expect("]")?;
                    ExpressionKind::Index(Box::new(expression), Box::new(key))
                }
                Token::Reserved(".") => {
                    self.position += 1;
                    let line = self.current_line();
                    let name = self.expect_name()?;
                    let key = self.new_node(line, ExpressionKind::String(name.into()))?;
                    ExpressionKind::Index(Box::new(expression), Box::new(key))
                }
                Token::Reserved(":") => return self.error("':': method calls"),
                _ => return Ok(expression),
            };
            expression = self.new_node(line, kind)?;
        }
    }

    fn parse_primary(&mut self) -> Result<Expression, ParseError> {
        let line = self.current_line();
        if self.eat("(") {
            let inside = self.parse_expression()?;
            self.expect(")")?;
            return self.new_node(line, ExpressionKind::Parenthesized(Box::new(inside)));
        }
        let Token::Name(name) = self.peek() else { return self.error(self.describe_token()) };
        let name = name.clone();
        let kind = if let Some(variable) = self.scopes.resolve(&name) {
            self.position += 1;
            ExpressionKind::Variable(variable)
        } else {
            self.parse_global(&name)?
        };
        self.new_node(line, kind)
    }

    /// Parses one of the supported globals.
    fn parse_global(&mut self, name: &str) -> Result<ExpressionKind, ParseError> {
        let kind = match name {
            "KEYS" => ExpressionKind::Keys,
            "ARGV" => ExpressionKind::Argv,
            "redis" | "string" | "table" | "math" => {
                if !matches!(self.tokens.get(self.position + 1), Some((Token::Reserved("."), _))) {
                    return self.error(format!("expected '.' and a function name after '{name}'"));
                }
                self.position += 2;
                let function = self.expect_name()?;
                let found = Builtin::find(Some(name), &function);
                self.position -= 1;
                match found {
                    Some(builtin) => ExpressionKind::Builtin(builtin),
                    None => return self.error(format!("'{name}.{}'", to_printable(function.as_bytes()))),
                }
            }
            _ => match Builtin::find(None, name) {
                Some(builtin) => ExpressionKind::Builtin(builtin),
                None => return self.error(format!("'{}'", to_printable(name.as_bytes()))),
            },
        };
        self.position += 1;
        Ok(kind)
    }

    fn parse_arguments(&mut self) -> Result<Vec<Expression>, ParseError> {
        if matches!(self.peek(), Token::String(_) | Token::Reserved("{")) {
            return Ok(vec![self.parse_simple()?]);
        }
        self.expect("(")?;
        if self.eat(")") {
            return Ok(Vec::new());
        }
        let arguments = self.parse_expression_list()?;
        self.expect(")")?;
        Ok(arguments)
    }

    fn parse_table(&mut self) -> Result<Expression, ParseError> {
        let line = self.current_line();
        self.expect("{")?;
        let (mut list, mut fields) = (Vec::new(), Vec::new());
        while !self.eat("}") {
            let next_is_assigned = matches!(self.tokens.get(self.position + 1), Some((Token::Reserved("="), _)));
            if matches!(self.peek(), Token::Name(_)) && next_is_assigned {
                let name_line = self.current_line();
                let name = self.expect_name()?;
                let key = self.new_node(name_line, ExpressionKind::String(name.into()))?;
                self.expect("=")?;
                fields.push((key, self.parse_expression()?));
            } else if self.eat("[") {
                let key = self.parse_expression()?;
                self.expect("]")?;
                self.expect("=")?;
                fields.push((key, self.parse_expression()?));
            } else {
                list.push(self.parse_expression()?);
            }
            if !self.eat(",") && !self.eat(";") && !self.is_at("}") {
                return self.error(format!("{} in a table", self.describe_token()));
            }
        }
        self.new_node(line, ExpressionKind::Table(list, fields))
    }

    /// Parses a function's parameters and body. The caller has already consumed the keyword and any name.
    pub(super) fn parse_function_body(&mut self) -> Result<Arc<Function>, ParseError> {
        self.scopes.begin_function();
        self.expect("(")?;
        let mut parameter_count = 0;
        while !self.eat(")") {
            if parameter_count > 0 {
                self.expect(",")?;
            }
            let name = self.expect_name()?;
            self.declare(name)?;
            parameter_count += 1;
        }
        let body = self.parse_block_and_end()?;
        let (slot_count, captures) = self.scopes.end_function();
        Ok(Arc::new(Function { parameter_count, slot_count, captures, body }))
    }
}

impl ExpressionKind {
    /// Returns the direct subexpressions.
    fn children(&self) -> Vec<&Expression> {
        match self {
            Self::Table(list, fields) => {
                list.iter().chain(fields.iter().flat_map(|(key, value)| [key, value])).collect()
            }
            Self::Call(function, arguments) => std::iter::once(&**function).chain(arguments).collect(),
            Self::Parenthesized(inner) | Self::Unary(_, inner) => vec![inner],
            Self::Index(left, right)
            | Self::Binary(_, left, right)
            | Self::And(left, right)
            | Self::Or(left, right) => vec![left, right],
            _ => Vec::new(),
        }
    }
}
