//! Bytecode: instructions that operate on the registers of a function.

use std::rc::Rc;

use super::text::Text;
use super::value::Value;
use super::{compiler, parser};

/// A register of the running function.
pub(super) type Register = u8;

/// The count that stands for a variable number of values.
pub(super) const OPEN: u8 = u8::MAX;

/// A register, or a constant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Operand(pub(super) u16);

/// The lowest operand that refers to a constant. Lower ones are registers.
pub(super) const FIRST_CONSTANT: u16 = 256;

/// The destination and the operands of an arithmetic instruction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BinaryOperands {
    pub(super) to: Register,
    pub(super) left: Operand,
    pub(super) right: Operand,
}

/// An instruction. If it has a destination, that is its first field. "This many" refers to its `u8`
/// count, and "the flag" to its `bool`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Op {
    Move(Register, Register),
    Constant(Register, u32),
    /// Sets this many registers to `nil`.
    Nil(Register, u8),
    Boolean(Register, bool),
    /// Moves the variable in this register into a cell that closures can share.
    Share(Register),
    /// Reads a shared local variable. `SetShared` writes it.
    GetShared(Register, Register),
    SetShared(Register, Register),
    /// Reads an upvalue. `SetCaptured` writes it.
    GetCaptured(Register, u8),
    SetCaptured(u8, Register),
    GetGlobal(Register, u32),
    SetGlobal(u32, Register),
    /// Reads a table field by key.
    Index(Register, Register, Operand),
    SetIndex(Register, Operand, Operand),
    /// Looks up a method by name in the value of the second register. Stores the method in the
    /// first register, and that value, the receiver, in the register after the first.
    Method(Register, Register, Operand),
    Add(BinaryOperands),
    Subtract(BinaryOperands),
    Multiply(BinaryOperands),
    Divide(BinaryOperands),
    Modulo(BinaryOperands),
    Power(BinaryOperands),
    Minus(Register, Register),
    Not(Register, Register),
    Length(Register, Register),
    /// Concatenates this many values, starting at the second register.
    Concat(Register, Register, u8),
    Jump(i32),
    /// Jumps if the value's truthiness equals the flag.
    JumpIf(Register, bool, i32),
    /// Compares two operands. The next instruction is a `Jump`, which is taken if the result equals
    /// the flag.
    Equal(bool, Operand, Operand),
    Less(bool, Operand, Operand),
    LessEqual(bool, Operand, Operand),
    /// Calls the function in the register. The counts are those of the arguments, which are in the
    /// following registers, and of the wanted results.
    Call(Register, u8, u8),
    /// Calls a function, replacing the running frame.
    TailCall(Register, u8),
    Return(Register, u8),
    /// Prepares a numeric `for`. The registers hold the counter, limit, step and loop variable.
    NumericForStart(Register, i32),
    NumericForNext(Register, i32),
    /// Advances a generic `for`. The registers hold the iterator, its two arguments, and this many
    /// loop variables. The next instruction is the `Jump` that continues the loop.
    GenericForNext(Register, u8),
    Table(Register, u16),
    /// Stores this many values from the following registers in the table. The `u32` is the number
    /// of items that precede them in the table.
    List(Register, u8, u32),
    Function(Register, u32),
    /// Loads the variable arguments.
    Varargs(Register, u8),
}

/// A compiled function.
#[derive(Debug)]
pub(super) struct Code {
    pub(super) ops: Vec<Op>,
    /// The line of each instruction.
    pub(super) lines: Vec<u32>,
    pub(super) constants: Vec<Value>,
    pub(super) functions: Vec<Rc<Self>>,
    /// The source of each upvalue: whether it is a register of the enclosing frame rather than one
    /// of its upvalues, and the index.
    pub(super) captures: Vec<(bool, u8)>,
    pub(super) registers: u8,
    pub(super) parameters: u8,
    pub(super) is_variadic: bool,
    /// The register of Lua's implicit variable `arg`, a table of the variable arguments.
    pub(super) arg: Option<Register>,
    /// The names that operands have in the source code, for error messages.
    pub(super) names: Vec<OperandName>,
    /// The name of the script.
    pub(super) script: Rc<str>,
}

/// The name that an instruction's operand has in the source code.
#[derive(Clone, Debug)]
pub(super) struct OperandName {
    /// The index of the instruction.
    pub(super) at: usize,
    /// The index of the operand, in source order.
    pub(super) operand: u8,
    pub(super) kind: &'static str,
    pub(super) text: Text,
}

impl Code {
    /// Parses and compiles a script.
    pub(super) fn compile(source: &[u8], script: &str) -> Result<Rc<Self>, String> {
        let tree = parser::parse(source);
        let code = tree.and_then(|tree| compiler::compile(&tree, &script.into()));
        code.map(Rc::new).map_err(|error| format!("{script}:{}: {}", error.line, error.text))
    }

    /// Returns the source line of the instruction before index `next`. If `next` is the program
    /// counter, that is the running instruction.
    pub(super) fn line(&self, next: usize) -> u32 {
        next.checked_sub(1).and_then(|at| self.lines.get(at)).copied().unwrap_or_default()
    }

    /// Returns the location of the instruction before `next`, as `script:line: `.
    pub(super) fn location(&self, next: usize) -> String {
        format!("{}:{}: ", self.script, self.line(next))
    }

    /// Describes an operand, as in ` global 'x'`. The result is empty if it has no name.
    pub(super) fn name_of(&self, at: usize, operand: u8) -> String {
        let name = self.names_at(at).find(|name| name.operand == operand);
        name.map_or_else(String::new, |name| {
            format!(" {} '{}'", name.kind, String::from_utf8_lossy(&name.text))
        })
    }

    /// Returns the name of the function that the instruction at `at` calls.
    pub(super) fn callee_name(&self, at: usize) -> Option<&OperandName> {
        self.names_at(at).next()
    }

    fn names_at(&self, at: usize) -> impl Iterator<Item = &OperandName> {
        let first = self.names.partition_point(|name| name.at < at);
        self.names.iter().skip(first).take_while(move |name| name.at == at)
    }
}

const _: () = assert!(size_of::<Op>() == 8);
