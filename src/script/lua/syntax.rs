//! The syntax tree.
//!
//! Its depth is bounded: sequences such as operator chains are stored as lists, and the parser
//! limits nesting.

use super::text::Text;

/// A function. The script itself is one too.
#[derive(Debug, Default)]
pub(super) struct FunctionTree {
    /// All local variables in declaration order. The first ones are the parameters.
    pub(super) locals: Vec<Local>,
    /// The number of parameters.
    pub(super) parameters: usize,
    /// Whether the function takes variable arguments.
    pub(super) is_variadic: bool,
    /// The index in `locals` of `arg`, Lua's implicit table of the variable arguments, if the
    /// function uses it.
    pub(super) arg: Option<usize>,
    /// The upvalues.
    pub(super) captures: Vec<Capture>,
    pub(super) body: Block,
    pub(super) line: u32,
    pub(super) end_line: u32,
}

#[derive(Debug)]
pub(super) struct Local {
    pub(super) name: Text,
    /// Whether a nested function uses the variable.
    pub(super) is_captured: bool,
}

/// An upvalue: a variable of an enclosing function.
#[derive(Debug)]
pub(super) struct Capture {
    pub(super) name: Text,
    /// Whether it is a local variable of the enclosing function, rather than one of its upvalues.
    pub(super) is_local: bool,
    /// The index among those local variables or upvalues.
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
    /// `local a, b = …`: the index of the first variable in the function's `locals`, the number of
    /// variables, and the values.
    Local(usize, usize, Vec<Expression>),
    /// `local function f`, where `f` is in scope in its own body.
    LocalFunction(usize, Box<FunctionTree>),
    Assign(Vec<Expression>, Vec<Expression>),
    Call(Expression),
    Do(Block),
    While(Expression, Block),
    /// `repeat … until`. The block's variables are in scope in the condition.
    Repeat(Block, Expression),
    /// Conditions with their blocks, and the block of `else`.
    If(Vec<(Expression, Block)>, Block),
    /// A numeric `for`: the variable's index in `locals`; the start, limit and step; and the body.
    NumericFor(usize, Box<[Expression; 3]>, Block),
    /// A generic `for`: the first variable's index in `locals`, the number of variables, the
    /// expressions after `in`, and the body.
    GenericFor(usize, usize, Vec<Expression>, Block),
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
    Varargs,
    Function(Box<FunctionTree>),
    Table(Vec<Field>, u32),
    Local(usize),
    Captured(usize),
    Global(Text),
    Unary(Unary, Box<Self>, u32),
    /// The first operand, and the binary operations that are applied to it in order.
    Chain(Box<Self>, Vec<(Binary, Self, u32)>),
    /// An expression with index and call suffixes: `a.b[c](d):e()`.
    Suffixed(Box<Self>, Vec<(Suffix, u32)>),
    /// A parenthesized expression, which yields exactly one value.
    Parenthesized(Box<Self>),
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

    /// Returns the operator's left and right precedence; higher binds tighter. The right one is
    /// lower for a right-associative operator.
    pub(super) const fn precedence(self) -> (u8, u8) {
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
    /// Returns whether the expression can be assigned to.
    pub(super) fn is_assignable(&self) -> bool {
        match self {
            Self::Local(_) | Self::Captured(_) | Self::Global(_) => true,
            Self::Suffixed(..) => !self.is_multi_valued(),
            _ => false,
        }
    }

    /// Returns whether the expression can yield any number of values.
    pub(super) fn is_multi_valued(&self) -> bool {
        match self {
            Self::Varargs => true,
            Self::Suffixed(_, suffixes) => {
                matches!(suffixes.last(), Some((Suffix::Call(_) | Suffix::Method(..), _)))
            }
            _ => false,
        }
    }
}
