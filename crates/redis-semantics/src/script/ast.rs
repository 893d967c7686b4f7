//! The syntax tree of a script. Names are already resolved: variables to slots, and globals to the few supported ones.

use std::sync::Arc;

use bytes::Bytes;

/// A sequence of statements.
#[derive(Debug, Default)]
pub(super) struct Block {
    pub(super) statements: Vec<Statement>,
}

#[derive(Debug)]
pub(super) struct Statement {
    pub(super) line: u32,
    pub(super) kind: StatementKind,
}

#[derive(Debug)]
pub(super) enum StatementKind {
    Local { slots: Vec<usize>, values: Vec<Expression> },
    LocalFunction { slot: usize, function: Arc<Function> },
    Assign { targets: Vec<AssignTarget>, values: Vec<Expression> },
    Call(Expression),
    Do(Block),
    While { condition: Expression, body: Block },
    If { arms: Vec<(Expression, Block)>, else_block: Block },
    NumericFor { slot: usize, start: Expression, limit: Expression, step: Option<Expression>, body: Block },
    GenericFor { slots: Vec<usize>, table: Expression, iterator: IteratorKind, body: Block },
    Return(Vec<Expression>),
    Break,
}

/// The iterator of a generic `for` loop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum IteratorKind {
    /// Visits the array part, up to the first nil.
    Ipairs,
    /// Visits the array part, then the other fields.
    Pairs,
}

#[derive(Debug)]
pub(super) enum AssignTarget {
    Variable(VariableRef),
    Field(Expression, Expression),
}

/// A resolved reference to a variable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum VariableRef {
    /// A local variable of the current function.
    Slot(usize),
    /// A variable captured from an enclosing function.
    Captured(usize),
}

#[derive(Debug)]
pub(super) struct Expression {
    pub(super) line: u32,
    /// The height of this subtree. It is limited because the parser and the interpreter are recursive.
    pub(super) depth: u32,
    pub(super) kind: ExpressionKind,
}

#[derive(Debug)]
pub(super) enum ExpressionKind {
    Nil,
    Boolean(bool),
    Number(f64),
    String(Bytes),
    Variable(VariableRef),
    Keys,
    Argv,
    Builtin(Builtin),
    Function(Arc<Function>),
    /// A table constructor, with its positional and keyed fields.
    Table(Vec<Expression>, Vec<(Expression, Expression)>),
    Index(Box<Expression>, Box<Expression>),
    Call(Box<Expression>, Vec<Expression>),
    /// An expression in parentheses, which yields exactly one value and is not assignable.
    Parenthesized(Box<Expression>),
    Unary(UnaryOp, Box<Expression>),
    Binary(BinaryOp, Box<Expression>, Box<Expression>),
    And(Box<Expression>, Box<Expression>),
    Or(Box<Expression>, Box<Expression>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum UnaryOp {
    Not,
    Negate,
    Length,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BinaryOp {
    Add,
    Subtract,
    Multiply,
    Divide,
    Modulo,
    Power,
    Concatenate,
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

/// A function defined in a script. Parameters occupy the first slots.
#[derive(Debug)]
pub(super) struct Function {
    pub(super) parameter_count: usize,
    pub(super) slot_count: usize,
    /// The captured variables, as references in the enclosing function.
    pub(super) captures: Vec<VariableRef>,
    pub(super) body: Block,
}

/// A built-in function.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Builtin {
    Call,
    ProtectedCall,
    StatusReply,
    ErrorReply,
    ToNumber,
    ToString,
    Type,
    Unpack,
    Substring,
    Len,
    Format,
    Lower,
    Upper,
    Insert,
    Min,
    Max,
    Floor,
}

impl Builtin {
    /// Looks up a built-in function by library and name. `library` is `None` for global functions.
    pub(super) fn find(library: Option<&str>, name: &str) -> Option<Self> {
        Some(match (library, name) {
            (Some("redis"), "call") => Self::Call,
            (Some("redis"), "pcall") => Self::ProtectedCall,
            (Some("redis"), "status_reply") => Self::StatusReply,
            (Some("redis"), "error_reply") => Self::ErrorReply,
            (None, "tonumber") => Self::ToNumber,
            (None, "tostring") => Self::ToString,
            (None, "type") => Self::Type,
            (None, "unpack") | (Some("table"), "unpack") => Self::Unpack,
            (Some("string"), "sub") => Self::Substring,
            (Some("string"), "len") => Self::Len,
            (Some("string"), "format") => Self::Format,
            (Some("string"), "lower") => Self::Lower,
            (Some("string"), "upper") => Self::Upper,
            (Some("table"), "insert") => Self::Insert,
            (Some("math"), "min") => Self::Min,
            (Some("math"), "max") => Self::Max,
            (Some("math"), "floor") => Self::Floor,
            _ => return None,
        })
    }
}
