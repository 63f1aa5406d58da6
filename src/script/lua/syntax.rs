//! What a script says, as a tree.
//!
//! Its depth is bounded: what lies beside each other stands in lists, and what lies inside each
//! other is counted by the parser.

use super::text::Text;

/// A function; the script itself is one.
#[derive(Debug, Default)]
pub(super) struct FunctionTree {
    /// All local variables, in the order in which they begin. The first ones are the parameters.
    pub(super) locals: Vec<Local>,
    /// How many parameters there are.
    pub(super) parameters: usize,
    /// Whether it takes more arguments than it has names for.
    pub(super) is_variadic: bool,
    /// The variable `arg`, which has them in a table, if the function asks for it.
    pub(super) arg: Option<usize>,
    /// The variables around it that it uses.
    pub(super) captures: Vec<Capture>,
    pub(super) body: Block,
    pub(super) line: u32,
    pub(super) end_line: u32,
}

#[derive(Debug)]
pub(super) struct Local {
    pub(super) name: Text,
    /// Whether a function inside its scope uses it.
    pub(super) is_captured: bool,
}

/// A variable around a function.
#[derive(Debug)]
pub(super) struct Capture {
    pub(super) name: Text,
    /// Whether it is a local variable of the function around this one, or one that it captures.
    pub(super) is_local: bool,
    /// Its number there.
    pub(super) number: usize,
}

pub(super) type Block = Vec<Statement>;

#[derive(Debug)]
pub(super) struct Statement {
    pub(super) line: u32,
    pub(super) kind: StatementKind,
}

#[derive(Debug)]
pub(super) enum StatementKind {
    /// `local a, b = …`: the first variable and how many.
    Local(usize, usize, Vec<Expression>),
    /// `local function f`, which knows itself.
    LocalFunction(usize, Box<FunctionTree>),
    Assign(Vec<Expression>, Vec<Expression>),
    Call(Expression),
    Do(Block),
    While(Expression, Block),
    /// The condition sees the variables of the block.
    Repeat(Block, Expression),
    /// Conditions with their blocks, and the block of `else`.
    If(Vec<(Expression, Block)>, Block),
    /// The variable; start, limit and step.
    Count(usize, Box<[Expression; 3]>, Block),
    /// The first variable and how many; the expressions behind `in`.
    Each(usize, usize, Vec<Expression>, Block),
    Return(Vec<Expression>),
    Break,
}

#[derive(Debug)]
pub(super) enum Expression {
    Nil,
    Boolean(bool),
    Number(f64),
    Text(Text),
    /// `...`
    Rest,
    Function(Box<FunctionTree>),
    Table(Vec<Field>, u32),
    Local(usize),
    Captured(usize),
    Global(Text),
    Unary(Unary, Box<Self>, u32),
    /// The first operand, and what is done to it in turn.
    Chain(Box<Self>, Vec<(Binary, Self, u32)>),
    /// Something, and what is taken from it in turn: `a.b[c](d):e()`.
    Suffixed(Box<Self>, Vec<(Suffix, u32)>),
    /// In brackets: one value at most.
    One(Box<Self>),
}

#[derive(Debug)]
pub(super) enum Field {
    Item(Expression),
    Pair(Expression, Expression),
}

#[derive(Debug)]
pub(super) enum Suffix {
    Index(Expression),
    Call(Vec<Expression>),
    Method(Text, Vec<Expression>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unary {
    Minus,
    Not,
    Length,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Binary {
    Or,
    And,
    Less,
    Greater,
    LessEqual,
    GreaterEqual,
    NotEqual,
    Equal,
    Concat,
    Add,
    Subtract,
    Multiply,
    Divide,
    Modulo,
    Power,
}

impl Binary {
    pub(super) fn of(sign: &str) -> Option<Self> {
        Some(match sign {
            "or" => Self::Or,
            "and" => Self::And,
            "<" => Self::Less,
            ">" => Self::Greater,
            "<=" => Self::LessEqual,
            ">=" => Self::GreaterEqual,
            "~=" => Self::NotEqual,
            "==" => Self::Equal,
            ".." => Self::Concat,
            "+" => Self::Add,
            "-" => Self::Subtract,
            "*" => Self::Multiply,
            "/" => Self::Divide,
            "%" => Self::Modulo,
            "^" => Self::Power,
            _ => return None,
        })
    }

    /// How strongly it binds its left and its right operand.
    pub(super) const fn strength(self) -> (u8, u8) {
        match self {
            Self::Or => (1, 1),
            Self::And => (2, 2),
            Self::Less
            | Self::Greater
            | Self::LessEqual
            | Self::GreaterEqual
            | Self::NotEqual
            | Self::Equal => (3, 3),
            Self::Concat => (5, 4),
            Self::Add | Self::Subtract => (6, 6),
            Self::Multiply | Self::Divide | Self::Modulo => (7, 7),
            Self::Power => (10, 9),
        }
    }
}

impl Expression {
    /// Whether a value can be assigned to it.
    pub(super) fn can_be_set(&self) -> bool {
        match self {
            Self::Local(_) | Self::Captured(_) | Self::Global(_) => true,
            Self::Suffixed(..) => !self.is_open(),
            _ => false,
        }
    }

    /// Whether it may have any number of values.
    pub(super) fn is_open(&self) -> bool {
        match self {
            Self::Rest => true,
            Self::Suffixed(_, suffixes) => {
                matches!(suffixes.last(), Some((Suffix::Call(_) | Suffix::Method(..), _)))
            }
            _ => false,
        }
    }
}
