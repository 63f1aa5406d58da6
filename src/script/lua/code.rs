//! What the machine runs: instructions on the registers of a function.

use std::rc::Rc;

use super::text::Text;
use super::value::Value;
use super::{compiler, parser};

/// A register of the function that runs.
pub(super) type Register = u8;

/// As many values as there are.
pub(super) const OPEN: u8 = u8::MAX;

/// A register, or a constant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Operand(pub(super) u16);

/// The first number of an operand that stands for a constant.
pub(super) const CONSTANTS: u16 = 256;

/// One instruction. What it changes comes first.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Op {
    Move(Register, Register),
    Constant(Register, u32),
    /// `nil` to so many registers.
    Nil(Register, u8),
    Boolean(Register, bool),
    /// From here on functions share the variable in this register.
    Share(Register),
    /// The value of a shared variable, and a new one for it.
    GetShared(Register, Register),
    SetShared(Register, Register),
    /// The same for one that the function captured.
    GetCaptured(Register, u8),
    SetCaptured(u8, Register),
    GetGlobal(Register, u32),
    SetGlobal(u32, Register),
    /// Something of a table by its key.
    Index(Register, Register, Operand),
    SetIndex(Register, Operand, Operand),
    /// A method by its name, and behind it the value whose method it is.
    Method(Register, Register, Operand),
    Add(Register, Operand, Operand),
    Subtract(Register, Operand, Operand),
    Multiply(Register, Operand, Operand),
    Divide(Register, Operand, Operand),
    Modulo(Register, Operand, Operand),
    Power(Register, Operand, Operand),
    Minus(Register, Register),
    Not(Register, Register),
    Length(Register, Register),
    /// Joins so many values, from the second register on.
    Concat(Register, Register, u8),
    Jump(i32),
    /// Jumps if the value counts as this.
    JumpIf(Register, bool, i32),
    /// Compares; the jump behind it is taken if the answer is this.
    Equal(bool, Operand, Operand),
    Less(bool, Operand, Operand),
    LessEqual(bool, Operand, Operand),
    /// Calls with so many arguments, which lie behind the function, and takes so many results.
    Call(Register, u8, u8),
    /// The same in the place of the function that runs.
    TailCall(Register, u8),
    Return(Register, u8),
    /// A loop over numbers: its number, limit and step, and then the variable.
    CountStart(Register, i32),
    CountNext(Register, i32),
    /// A loop over what a function gives: the function, its two arguments, and then so many
    /// variables. The jump behind it goes on.
    EachNext(Register, u8),
    Table(Register, u16),
    /// Puts so many values into the table in front of them, behind its first ones.
    List(Register, u8, u32),
    Function(Register, u32),
    /// The arguments that have no name.
    Rest(Register, u8),
}

/// A function as the machine runs it.
#[derive(Debug)]
pub(super) struct Code {
    pub(super) ops: Vec<Op>,
    /// The line of each instruction.
    pub(super) lines: Vec<u32>,
    pub(super) constants: Vec<Value>,
    pub(super) functions: Vec<Rc<Self>>,
    /// Which variables a new function captures: whether it is one of this frame, and which.
    pub(super) captures: Vec<(bool, u8)>,
    pub(super) registers: u8,
    pub(super) parameters: u8,
    pub(super) is_variadic: bool,
    /// The register of the variable `arg`.
    pub(super) arg: Option<Register>,
    /// What the operands of instructions are called, for errors.
    pub(super) names: Vec<Name>,
    /// What the script is called.
    pub(super) script: Rc<str>,
}

/// What a value is called in the script.
#[derive(Clone, Debug)]
pub(super) struct Name {
    /// The instruction.
    pub(super) at: usize,
    /// Its operand, in the order of the script.
    pub(super) operand: u8,
    pub(super) kind: &'static str,
    pub(super) text: Text,
}

impl Code {
    /// Understands a script.
    pub(super) fn of(source: &[u8], script: &str) -> Result<Rc<Self>, String> {
        let tree = parser::parse(source);
        let code = tree.and_then(|tree| compiler::compile(&tree, &script.into()));
        code.map(Rc::new).map_err(|error| format!("{script}:{}: {}", error.line, error.text))
    }

    /// The line of the instruction before this one.
    pub(super) fn line(&self, next: usize) -> u32 {
        next.checked_sub(1).and_then(|at| self.lines.get(at)).copied().unwrap_or_default()
    }

    /// The place of the instruction before this one: `script:line: `.
    pub(super) fn place(&self, next: usize) -> String {
        format!("{}:{}: ", self.script, self.line(next))
    }

    /// What an operand is called: ` global 'x'`. Empty if it has no name.
    pub(super) fn name_of(&self, at: usize, operand: u8) -> String {
        let name = self.names_at(at).find(|name| name.operand == operand);
        name.map_or_else(String::new, |name| {
            format!(" {} '{}'", name.kind, String::from_utf8_lossy(&name.text))
        })
    }

    /// What a function is called by the instruction that calls it.
    pub(super) fn called(&self, at: usize) -> Option<&Name> {
        self.names_at(at).next()
    }

    fn names_at(&self, at: usize) -> impl Iterator<Item = &Name> {
        let first = self.names.partition_point(|name| name.at < at);
        self.names.iter().skip(first).take_while(move |name| name.at == at)
    }
}

const _: () = assert!(size_of::<Op>() == 8);
