//! Parses statements, limiting the nesting depth and resolving all names.

mod expression;
mod scopes;

use scopes::Scopes;

use super::{
    ast::{AssignTarget, Block, Expression, ExpressionKind, Function, IteratorKind, Statement, StatementKind},
    lexer::{ParseError, Token, tokenize},
};

/// The maximum nesting depth of blocks and expressions.
const NESTING_MAX: u32 = 40;

/// Parses a script as the body of a function without parameters.
pub(super) fn parse(body: &[u8]) -> Result<Function, ParseError> {
    let mut parser = Parser { tokens: tokenize(body)?, position: 0, depth: 0, scopes: Scopes::default() };
    parser.scopes.begin_function();
    let body = parser.parse_block()?;
    parser.expect_end()?;
    let (slot_count, captures) = parser.scopes.end_function();
    Ok(Function { parameter_count: 0, slot_count, captures, body })
}

struct Parser {
    tokens: Vec<(Token, u32)>,
    position: usize,
    depth: u32,
    scopes: Scopes,
}

impl Parser {
    fn peek(&self) -> &Token {
        self.tokens.get(self.position).map_or(&Token::End, |(token, _)| token)
    }

    fn current_line(&self) -> u32 {
        self.tokens.get(self.position).or(self.tokens.last()).map_or(1, |(_, line)| *line)
    }

    fn is_at(&self, reserved: &str) -> bool {
        matches!(self.peek(), Token::Reserved(found) if *found == reserved)
    }

    fn eat(&mut self, reserved: &str) -> bool {
        let found = self.is_at(reserved);
        self.position += usize::from(found);
        found
    }

    fn expect(&mut self, reserved: &str) -> Result<(), ParseError> {
        if self.eat(reserved) {
            Ok(())
        } else {
            self.error(format!("expected '{reserved}', found {}", self.describe_token()))
        }
    }

    fn expect_end(&self) -> Result<(), ParseError> {
        if *self.peek() == Token::End { Ok(()) } else { self.error(self.describe_token()) }
    }

    fn error<T>(&self, message: impl Into<String>) -> Result<T, ParseError> {
        let is_literal = matches!(self.peek(), Token::String(_) | Token::Number(_));
        let literal = if is_literal { self.describe_token() } else { String::new() };
        Err(ParseError { line: self.current_line(), message: message.into(), literal })
    }

    /// Describes the next token for an error message.
    fn describe_token(&self) -> String {
        match self.peek() {
            Token::Reserved(reserved) => format!("'{reserved}'"),
            Token::Name(name) => format!("'{}'", crate::text::to_printable(name.as_bytes())),
            Token::String(text) => format!("the string '{}'", crate::text::to_printable(text)),
            Token::Number(number) => format!("the number {number}"),
            Token::End => "end of script".into(),
        }
    }

    fn expect_name(&mut self) -> Result<String, ParseError> {
        match self.peek() {
            Token::Name(name) => {
                let name = name.clone();
                self.position += 1;
                Ok(name)
            }
            Token::Reserved("...") => self.error("'...': variadic functions"),
            _ => self.error(format!("expected a name, found {}", self.describe_token())),
        }
    }

    /// Calls `parse` one nesting level deeper, enforcing `NESTING_MAX`.
    fn parse_nested<T>(&mut self, parse: impl FnOnce(&mut Self) -> Result<T, ParseError>) -> Result<T, ParseError> {
        if self.depth == NESTING_MAX {
            return self.error(format!("more than {NESTING_MAX} levels of nesting"));
        }
        self.depth += 1;
        let parsed = parse(self);
        self.depth -= 1;
        parsed
    }

    /// Parses statements in a new scope, up to a token that ends the block.
    fn parse_block(&mut self) -> Result<Block, ParseError> {
        let scope = self.scopes.begin_scope();
        let block = self.parse_nested(Self::parse_statements);
        self.scopes.end_scope(scope);
        block
    }

    fn parse_statements(&mut self) -> Result<Block, ParseError> {
        let mut statements = Vec::new();
        while !self.is_at_block_end() {
            if self.eat(";") {
                continue;
            }
            let line = self.current_line();
            let kind = self.parse_statement()?;
            let is_last = matches!(kind, StatementKind::Return(_));
            statements.push(Statement { line, kind });
            if is_last {
                self.eat(";");
                if !self.is_at_block_end() {
                    return self.error(format!("{} after 'return'", self.describe_token()));
                }
            }
        }
        Ok(Block { statements })
    }

    fn is_at_block_end(&self) -> bool {
        matches!(self.peek(), Token::End | Token::Reserved("end" | "else" | "elseif" | "until"))
    }

    fn parse_statement(&mut self) -> Result<StatementKind, ParseError> {
        let Token::Reserved(word) = *self.peek() else { return self.parse_assignment_or_call() };
        match word {
            "local" | "if" | "while" | "for" | "do" | "return" | "break" => self.position += 1,
            "repeat" => return self.error("'repeat'"),
            "function" => return self.error("global function definition (use 'local function')"),
            _ => return self.parse_assignment_or_call(),
        }
        match word {
            "local" if self.eat("function") => self.parse_local_function(),
            "local" => self.parse_local(),
            "if" => self.parse_if(),
            "while" => {
                let condition = self.parse_expression()?;
                self.expect("do")?;
                Ok(StatementKind::While { condition, body: self.parse_block_and_end()? })
            }
            "for" => self.parse_for(),
            "do" => self.parse_block_and_end().map(StatementKind::Do),
            "return" if self.is_at_block_end() || self.is_at(";") => Ok(StatementKind::Return(Vec::new())),
            "return" => self.parse_expression_list().map(StatementKind::Return),
            _ => Ok(StatementKind::Break),
        }
    }

    fn parse_block_and_end(&mut self) -> Result<Block, ParseError> {
        let block = self.parse_block()?;
        self.expect("end")?;
        Ok(block)
    }

    fn parse_local_function(&mut self) -> Result<StatementKind, ParseError> {
        let name = self.expect_name()?;
        // Declare the function before parsing its body, so that it can call itself.
        let slot = self.declare(name)?;
        let function = self.parse_function_body()?;
        Ok(StatementKind::LocalFunction { slot, function })
    }

    fn parse_local(&mut self) -> Result<StatementKind, ParseError> {
        let mut names = vec![self.expect_name()?];
        while self.eat(",") {
            names.push(self.expect_name()?);
        }
        let values = if self.eat("=") { self.parse_expression_list()? } else { Vec::new() };
        // Declare the names last, because they are not in scope in their own initializers.
        let slots = names.into_iter().map(|name| self.declare(name)).collect::<Result<_, _>>()?;
        Ok(StatementKind::Local { slots, values })
    }

    fn declare(&mut self, name: String) -> Result<usize, ParseError> {
        self.scopes.declare(name).or_else(|message| self.error(message))
    }

    fn parse_if(&mut self) -> Result<StatementKind, ParseError> {
        let mut arms = Vec::new();
        loop {
            let condition = self.parse_expression()?;
            self.expect("then")?;
            arms.push((condition, self.parse_block()?));
            if !self.eat("elseif") {
                break;
            }
        }
        let else_block = if self.eat("else") { self.parse_block()? } else { Block::default() };
        self.expect("end")?;
        Ok(StatementKind::If { arms, else_block })
    }

    fn parse_for(&mut self) -> Result<StatementKind, ParseError> {
        let mut names = vec![self.expect_name()?];
        if self.eat("=") {
            let start = self.parse_expression()?;
            self.expect(",")?;
            let limit = self.parse_expression()?;
            let step = if self.eat(",") { Some(self.parse_expression()?) } else { None };
            let (slots, body) = self.parse_loop_body(names)?;
            let slot = slots.first().copied().unwrap_or_default();
            return Ok(StatementKind::NumericFor { slot, start, limit, step, body });
        }
        while self.eat(",") {
            names.push(self.expect_name()?);
        }
        self.expect("in")?;
        let iterator = match self.peek() {
            Token::Name(name) if name == "ipairs" && self.scopes.is_global(name) => IteratorKind::Ipairs,
            Token::Name(name) if name == "pairs" && self.scopes.is_global(name) => IteratorKind::Pairs,
            _ => return self.error(format!("expected 'ipairs' or 'pairs', found {}", self.describe_token())),
        };
        self.position += 1;
        self.expect("(")?;
        let table = self.parse_expression()?;
        self.expect(")")?;
        let (slots, body) = self.parse_loop_body(names)?;
        Ok(StatementKind::GenericFor { slots, table, iterator, body })
    }

    fn parse_loop_body(&mut self, names: Vec<String>) -> Result<(Vec<usize>, Block), ParseError> {
        self.expect("do")?;
        let scope = self.scopes.begin_scope();
        let slots = names.into_iter().map(|name| self.declare(name)).collect::<Result<_, _>>()?;
        let body = self.parse_block_and_end()?;
        self.scopes.end_scope(scope);
        Ok((slots, body))
    }

    fn parse_assignment_or_call(&mut self) -> Result<StatementKind, ParseError> {
        let first = self.parse_target_or_call()?;
        if !self.is_at("=") && !self.is_at(",") {
            return match first.kind {
                ExpressionKind::Call(..) => Ok(StatementKind::Call(first)),
                _ => self.error(format!("expected an assignment or a function call, found {}", self.describe_token())),
            };
        }
        let mut targets = vec![self.to_assign_target(first)?];
        while self.eat(",") {
            let next = self.parse_target_or_call()?;
            targets.push(self.to_assign_target(next)?);
        }
        self.expect("=")?;
        Ok(StatementKind::Assign { targets, values: self.parse_expression_list()? })
    }

    fn parse_target_or_call(&mut self) -> Result<Expression, ParseError> {
        if let Token::Name(name) = self.peek()
            && self.scopes.is_global(name)
            && matches!(self.tokens.get(self.position + 1), Some((Token::Reserved("=" | ","), _)))
        {
            return self
                .error(format!("assignment to global variable {} (declare it with 'local')", self.describe_token()));
        }
        self.parse_suffixed()
    }

    fn to_assign_target(&self, expression: Expression) -> Result<AssignTarget, ParseError> {
        match expression.kind {
            ExpressionKind::Variable(variable) => Ok(AssignTarget::Variable(variable)),
            ExpressionKind::Index(table, key) => Ok(AssignTarget::Field(*table, *key)),
            _ => self.error("an assignment to something other than a variable or field"),
        }
    }
}
