//! The compiler, which turns the syntax tree of a function into instructions.
//!
//! Each variable has a register while it is in scope. Temporaries use the registers above them, and
//! are released in reverse order. This file compiles statements; `expressions` compiles
//! expressions.

mod expressions;

use std::rc::Rc;

use super::code::{Code, FIRST_CONSTANT, OPEN, Op, Operand, OperandName, Register};
use super::lexer::SyntaxError;
use super::syntax::{Block, Expression, FunctionTree, Statement, StatementKind, Suffix};
use super::text::Text;
use super::value::Value;

/// Maximum registers of a function.
const REGISTERS_MAX: u8 = 250;

use expressions::{is_same, name_of, name_of_last, reads_first};

type Result<T> = std::result::Result<T, SyntaxError>;

/// Jumps whose target is not known yet.
type Jumps = Vec<usize>;

struct Compiler<'t> {
    tree: &'t FunctionTree,
    code: Code,
    /// The register of each declared variable.
    local_registers: Vec<Register>,
    /// The first free register.
    free: Register,
    line: u32,
    /// The jumps out of each enclosing loop.
    breaks: Vec<Jumps>,
}

/// Compiles a function.
pub(super) fn compile(tree: &FunctionTree, script: &Rc<str>) -> Result<Code> {
    let mut compiler = Compiler {
        tree,
        code: Code {
            ops: Vec::new(),
            lines: Vec::new(),
            constants: Vec::new(),
            functions: Vec::new(),
            captures: Vec::new(),
            registers: 0,
            parameters: 0,
            is_variadic: tree.is_variadic,
            arg: None,
            names: Vec::new(),
            script: Rc::clone(script),
        },
        local_registers: vec![0; tree.locals.len()],
        free: 0,
        line: tree.line,
        breaks: Vec::new(),
    };
    compiler.code.parameters = u8::try_from(tree.parameters).unwrap_or(REGISTERS_MAX);
    for number in (0..tree.parameters).chain(tree.arg) {
        let register = compiler.reserve()?;
        compiler.bind_local(number, register);
        if tree.arg == Some(number) {
            compiler.code.arg = Some(register);
        }
    }
    compiler.block(&tree.body)?;
    compiler.line = tree.end_line;
    compiler.emit(Op::Return(0, 0));
    Ok(compiler.code)
}

/// Returns the offset of a jump at `from` to the instruction at `to`.
fn distance(from: usize, to: usize) -> i32 {
    let from = i64::try_from(from);
    let to = i64::try_from(to);
    i32::try_from(to.unwrap_or(0) - from.unwrap_or(0) - 1).unwrap_or(0)
}

impl Compiler<'_> {
    fn emit(&mut self, op: Op) -> usize {
        self.code.ops.push(op);
        self.code.lines.push(self.line);
        self.code.ops.len() - 1
    }

    fn here(&self) -> usize {
        self.code.ops.len()
    }

    fn reserve(&mut self) -> Result<Register> {
        let register = self.free;
        if register >= REGISTERS_MAX {
            let text = "function or expression too complex".to_owned();
            return Err(SyntaxError { text, line: self.line });
        }
        self.free += 1;
        self.code.registers = self.code.registers.max(self.free);
        Ok(register)
    }

    fn constant(&mut self, value: Value) -> u32 {
        // Searches only the latest constants: repeated uses tend to be close together.
        let known = self.code.constants.iter().enumerate().rev().take(64);
        let place = known.into_iter().find_map(|(at, known)| is_same(known, &value).then_some(at));
        let place = place.unwrap_or_else(|| {
            self.code.constants.push(value);
            self.code.constants.len() - 1
        });
        u32::try_from(place).unwrap_or(u32::MAX)
    }

    fn set_jump(&mut self, at: usize, to: usize) {
        let offset = distance(at, to);
        if let Some(
            Op::Jump(by)
            | Op::JumpIf(_, _, by)
            | Op::NumericForStart(_, by)
            | Op::NumericForNext(_, by),
        ) = self.code.ops.get_mut(at)
        {
            *by = offset;
        }
    }

    fn patch_to_here(&mut self, jumps: Jumps) {
        let here = self.here();
        for jump in jumps {
            self.set_jump(jump, here);
        }
    }

    fn jump_to(&mut self, to: usize) {
        let jump = self.emit(Op::Jump(0));
        self.set_jump(jump, to);
    }

    /// Binds a variable to the register that holds its initial value.
    fn bind_local(&mut self, number: usize, register: Register) {
        if let Some(place) = self.local_registers.get_mut(number) {
            *place = register;
        }
        if self.is_shared(number) {
            self.emit(Op::Share(register));
        }
    }

    fn is_shared(&self, number: usize) -> bool {
        self.tree.locals.get(number).is_some_and(|local| local.is_captured)
    }

    fn local_register(&self, number: usize) -> Register {
        self.local_registers.get(number).copied().unwrap_or_default()
    }

    /// Returns the register of an expression that is a local variable which no closure captures.
    fn unshared_register(&self, expression: &Expression) -> Option<Register> {
        match expression {
            Expression::Local(number) if !self.is_shared(*number) => {
                Some(self.local_register(*number))
            }
            _ => None,
        }
    }

    fn block(&mut self, block: &Block) -> Result<()> {
        let free = self.free;
        for statement in block {
            self.statement(statement)?;
        }
        self.free = free;
        Ok(())
    }

    fn statement(&mut self, statement: &Statement) -> Result<()> {
        self.line = statement.line;
        let free = self.free;
        match &statement.kind {
            StatementKind::Local(first, count, values) => {
                return self.local(*first, *count, values);
            }
            StatementKind::LocalFunction(variable, function) => {
                let register = self.reserve()?;
                if self.is_shared(*variable) {
                    self.emit(Op::Nil(register, 1));
                    self.bind_local(*variable, register);
                    let closure = self.reserve()?;
                    self.function(function, closure)?;
                    self.emit(Op::SetShared(register, closure));
                    self.free = closure;
                } else {
                    self.bind_local(*variable, register);
                    self.function(function, register)?;
                }
                return Ok(());
            }
            StatementKind::Assign(targets, values) => self.assign(targets, values)?,
            StatementKind::Call(call) => {
                let at = self.reserve()?;
                self.results(call, at, 0)?;
            }
            StatementKind::Do(block) => self.block(block)?,
            StatementKind::While(condition, body) => {
                let start = self.here();
                let out = self.branch(condition, false)?;
                self.loop_body(body, out, |it| it.jump_to(start))?;
            }
            StatementKind::Repeat(body, condition) => self.repeat(body, condition)?,
            StatementKind::If(parts, otherwise) => self.if_statement(parts, otherwise)?,
            StatementKind::NumericFor(variable, bounds, body) => {
                self.numeric_for(*variable, bounds, body)?;
            }
            StatementKind::GenericFor(first, count, values, body) => {
                self.generic_for(*first, *count, values, body)?;
            }
            StatementKind::Return(values) => self.return_statement(values)?,
            StatementKind::Break => {
                let jump = self.emit(Op::Jump(0));
                if let Some(breaks) = self.breaks.last_mut() {
                    breaks.push(jump);
                }
            }
        }
        self.free = free;
        Ok(())
    }

    /// Compiles a loop body, and calls `continuation` to emit the code that starts the next
    /// iteration. Then points the jumps in `out` and those of `break` statements past the loop.
    fn loop_body(
        &mut self,
        body: &Block,
        out: Jumps,
        continuation: impl FnOnce(&mut Self),
    ) -> Result<()> {
        self.breaks.push(out);
        self.block(body)?;
        continuation(self);
        let out = self.breaks.pop().unwrap_or_default();
        self.patch_to_here(out);
        Ok(())
    }

    fn repeat(&mut self, body: &Block, condition: &Expression) -> Result<()> {
        let start = self.here();
        let free = self.free;
        self.breaks.push(Jumps::new());
        for statement in body {
            self.statement(statement)?;
        }
        for jump in self.branch(condition, false)? {
            self.set_jump(jump, start);
        }
        self.free = free;
        let out = self.breaks.pop().unwrap_or_default();
        self.patch_to_here(out);
        Ok(())
    }

    fn if_statement(&mut self, parts: &[(Expression, Block)], otherwise: &Block) -> Result<()> {
        let mut ends = Jumps::new();
        for (number, (condition, block)) in parts.iter().enumerate() {
            let next = self.branch(condition, false)?;
            self.block(block)?;
            if number + 1 < parts.len() || !otherwise.is_empty() {
                ends.push(self.emit(Op::Jump(0)));
            }
            self.patch_to_here(next);
        }
        self.block(otherwise)?;
        self.patch_to_here(ends);
        Ok(())
    }

    fn numeric_for(
        &mut self,
        variable: usize,
        bounds: &[Expression; 3],
        body: &Block,
    ) -> Result<()> {
        let at = self.free;
        for bound in bounds {
            let register = self.reserve()?;
            self.value(bound, register)?;
        }
        let register = self.reserve()?;
        let start = self.emit(Op::NumericForStart(at, 0));
        let first = self.here();
        self.bind_local(variable, register);
        self.loop_body(body, Jumps::new(), |it| {
            let here = it.here();
            it.set_jump(start, here);
            let next = it.emit(Op::NumericForNext(at, 0));
            it.set_jump(next, first);
        })
    }

    fn generic_for(
        &mut self,
        first: usize,
        count: usize,
        values: &[Expression],
        body: &Block,
    ) -> Result<()> {
        let at = self.free;
        self.values(values, 3)?;
        let start = self.emit(Op::Jump(0));
        let again = self.here();
        for number in first..first + count {
            let register = self.reserve()?;
            self.bind_local(number, register);
        }
        // Makes sure that the frame has three more registers for the iterator call.
        for _ in 0..3 {
            self.reserve()?;
        }
        self.free -= 3;
        let count = u8::try_from(count).unwrap_or(REGISTERS_MAX);
        self.loop_body(body, Jumps::new(), |it| {
            let here = it.here();
            it.set_jump(start, here);
            it.emit(Op::GenericForNext(at, count));
            it.jump_to(again);
        })
    }

    fn return_statement(&mut self, values: &[Expression]) -> Result<()> {
        let at = self.free;
        if let [only] = values {
            if let Some(register) = self.unshared_register(only) {
                self.emit(Op::Return(register, 1));
                return Ok(());
            }
            if only.is_multi_valued() {
                self.reserve()?;
                self.results(only, at, OPEN)?;
                if let Some(Op::Call(function, count, _)) = self.code.ops.last().copied() {
                    self.code.ops.pop();
                    self.code.lines.pop();
                    self.emit(Op::TailCall(function, count));
                }
                // A tail call needs the `Return` too. A called Lua function replaces the running
                // frame, but after a native (Rust) function, execution continues at this `Return`.
                self.emit(Op::Return(at, OPEN));
                return Ok(());
            }
        }
        let count = self.list(values)?;
        self.emit(Op::Return(at, count));
        Ok(())
    }

    fn local(&mut self, first: usize, count: usize, values: &[Expression]) -> Result<()> {
        let at = self.free;
        self.values(values, count)?;
        for (number, register) in (first..first + count).zip(at..) {
            self.bind_local(number, register);
        }
        Ok(())
    }

    /// Evaluates expressions into the next registers, adjusted to exactly `count` values.
    fn values(&mut self, values: &[Expression], count: usize) -> Result<()> {
        let at = self.free;
        let mut filled = 0;
        for (number, value) in values.iter().enumerate() {
            let register = self.reserve()?;
            let is_last = number + 1 == values.len();
            if is_last && value.is_multi_valued() && count > number + 1 {
                let wanted = u8::try_from(count - number).unwrap_or(REGISTERS_MAX);
                self.results(value, register, wanted)?;
                for _ in 1..wanted {
                    self.reserve()?;
                }
                filled = count;
                break;
            }
            self.value(value, register)?;
            filled = number + 1;
            if filled > count {
                self.free = register;
            }
        }
        if filled < count {
            let start = self.free;
            let left = u8::try_from(count - filled).unwrap_or(REGISTERS_MAX);
            for _ in 0..left {
                self.reserve()?;
            }
            self.emit(Op::Nil(start, left));
        }
        self.free = at.saturating_add(u8::try_from(count).unwrap_or(REGISTERS_MAX));
        Ok(())
    }

    /// Evaluates all expressions into the next registers. Returns their number, or [`OPEN`] if the
    /// last one can yield any number of values.
    fn list(&mut self, values: &[Expression]) -> Result<u8> {
        for (number, value) in values.iter().enumerate() {
            let register = self.reserve()?;
            if number + 1 == values.len() && value.is_multi_valued() {
                self.results(value, register, OPEN)?;
                return Ok(OPEN);
            }
            self.value(value, register)?;
        }
        Ok(u8::try_from(values.len()).unwrap_or(REGISTERS_MAX))
    }

    fn assign(&mut self, targets: &[Expression], values: &[Expression]) -> Result<()> {
        if let ([target], [value]) = (targets, values) {
            if let (Some(register), true) = (self.unshared_register(target), reads_first(value)) {
                return self.value(value, register);
            }
            let place = self.target(target, false)?;
            let value = match place {
                AssignTarget::Index(..) => self.operand(value)?,
                AssignTarget::Variable => Operand(u16::from(self.register(value)?)),
            };
            self.store(target, place, value);
            return Ok(());
        }
        let places: Result<Vec<_>> = targets.iter().map(|it| self.target(it, true)).collect();
        let places = places?;
        let at = self.free;
        self.values(values, targets.len())?;
        let stores: Vec<_> = targets.iter().zip(places).zip(at..).collect();
        for ((target, place), from) in stores.into_iter().rev() {
            self.store(target, place, Operand(u16::from(from)));
        }
        Ok(())
    }

    /// Evaluates the target of an assignment. In a multiple assignment its table and key are
    /// copied, so that the other assignments cannot change them.
    fn target(&mut self, target: &Expression, is_multiple: bool) -> Result<AssignTarget> {
        let Expression::Suffixed(first, suffixes) = target else {
            return Ok(AssignTarget::Variable);
        };
        let Some(((Suffix::Index(key), line), before)) = suffixes.split_last() else {
            return Ok(AssignTarget::Variable);
        };
        let table = if is_multiple || !before.is_empty() {
            let register = self.reserve()?;
            self.suffixed(first, before, register, 1)?;
            register
        } else {
            self.register(first)?
        };
        let key_operand = if is_multiple && self.unshared_register(key).is_some() {
            let register = self.reserve()?;
            self.value(key, register)?;
            Operand(u16::from(register))
        } else {
            self.operand(key)?
        };
        let name = if before.is_empty() { name_of(self.tree, first) } else { name_of_last(before) };
        Ok(AssignTarget::Index(table, key_operand, *line, name))
    }

    fn store(&mut self, target: &Expression, place: AssignTarget, value: Operand) {
        let from = Register::try_from(value.0).unwrap_or_default();
        match (target, place) {
            (_, AssignTarget::Index(table, key, line, name)) => {
                self.line = line;
                let at = self.emit(Op::SetIndex(table, key, value));
                self.record_name(at, 0, name);
            }
            (Expression::Local(number), _) => {
                let to = self.local_register(*number);
                let is_shared = self.is_shared(*number);
                self.emit(if is_shared { Op::SetShared(to, from) } else { Op::Move(to, from) });
            }
            (Expression::Captured(number), _) => {
                self.emit(Op::SetCaptured(u8::try_from(*number).unwrap_or(0), from));
            }
            (Expression::Global(name), _) => {
                let name = self.constant(Value::Text(name.clone()));
                self.emit(Op::SetGlobal(name, from));
            }
            _ => {}
        }
    }

    fn record_name(&mut self, at: usize, operand: u8, name: Option<(&'static str, Text)>) {
        if let Some((kind, text)) = name {
            self.code.names.push(OperandName { at, operand, kind, text });
        }
    }

    /// Returns a register with the expression's value: the variable's own, or a new one.
    fn register(&mut self, expression: &Expression) -> Result<Register> {
        if let Some(register) = self.unshared_register(expression) {
            return Ok(register);
        }
        let register = self.reserve()?;
        self.value(expression, register)?;
        Ok(register)
    }

    fn operand(&mut self, expression: &Expression) -> Result<Operand> {
        let constant = match expression {
            Expression::Number(number) => Some(Value::Number(*number)),
            Expression::Text(text) => Some(Value::Text(text.clone())),
            _ => None,
        };
        if let Some(constant) = constant {
            let place = self.constant(constant);
            let place =
                u16::try_from(place).ok().and_then(|place| place.checked_add(FIRST_CONSTANT));
            if let Some(place) = place {
                return Ok(Operand(place));
            }
        }
        self.register(expression).map(|register| Operand(u16::from(register)))
    }
}

/// The target of an assignment.
enum AssignTarget {
    Variable,
    Index(Register, Operand, u32, Option<(&'static str, Text)>),
}
