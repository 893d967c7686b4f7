//! The syntax tree of a script. Its names are resolved: a variable is a slot, and a global is one of the few that there
//! are.

use std::sync::Arc;

use bytes::Bytes;

/// Statements, one after the other.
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
    NumericFor { slot: usize, from: Expression, to: Expression, step: Option<Expression>, body: Block },
    GenericFor { slots: Vec<usize>, table: Expression, iteration: IteratorKind, body: Block },
    Return(Vec<Expression>),
    Break,
}

/// How a loop goes through a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum IteratorKind {
    /// The list, up to the first nil.
    Ipairs,
    /// The list, then the other fields.
    Pairs,
}

#[derive(Debug)]
pub(super) enum AssignTarget {
    Variable(VariableRef),
    Field(Expression, Expression),
}

/// Where a variable is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum VariableRef {
    /// A variable of the function itself.
    Slot(usize),
    /// A variable of a function around it.
    Captured(usize),
}

#[derive(Debug)]
pub(super) struct Expression {
    pub(super) line: u32,
    /// The depth of the tree below it. Parser and interpreter go down the tree on the stack, so it is bounded.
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
    /// The list, and the fields with keys.
    Table(Vec<Expression>, Vec<(Expression, Expression)>),
    Index(Box<Expression>, Box<Expression>),
    Call(Box<Expression>, Vec<Expression>),
    /// It has one value, and cannot be assigned to.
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

/// A function of a script. Its parameters are its first slots.
#[derive(Debug)]
pub(super) struct Function {
    pub(super) parameter_count: usize,
    pub(super) slot_count: usize,
    /// The captured variables, as the function around it knows them.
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
    Sub,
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
    /// Finds a function by the name of its library, if it has one, and its own.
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
            (Some("string"), "sub") => Self::Sub,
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
