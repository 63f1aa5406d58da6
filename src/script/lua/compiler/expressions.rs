//! Compilation of expressions: values go into registers, and conditions become jumps.

use std::rc::Rc;

use super::{Compiler, Jumps, Result, compile};
use crate::lua::code::{BinaryOperands, Code, OPEN, Op, Operand, Register};
use crate::lua::syntax::{Binary, Expression, Field, FunctionTree, Suffix, Unary};
use crate::lua::text::Text;
use crate::lua::value::Value;

/// The number of items that a table constructor stores with one instruction.
const LIST_BATCH: u8 = 50;
/// The most operators in a condition that is compiled recursively into jumps. A longer chain is
/// evaluated into a register, which is then tested.
const JUMPS_MAX: usize = 32;

impl Compiler<'_> {
    /// Evaluates an expression into a register. If the register belongs to a variable, the
    /// expression must read all its operands before it writes that register, because the variable
    /// may be one of them: see [`reads_first`].
    pub(super) fn value(&mut self, expression: &Expression, to: Register) -> Result<()> {
        let free = self.free;
        match expression {
            Expression::Nil => {
                self.emit(Op::Nil(to, 1));
            }
            Expression::Boolean(value) => {
                self.emit(Op::Boolean(to, *value));
            }
            Expression::Number(number) => self.load(Value::Number(*number), to),
            Expression::Text(text) => self.load(Value::Text(text.clone()), to),
            Expression::Varargs => {
                self.emit(Op::Varargs(to, 1));
            }
            Expression::Function(function) => self.function(function, to)?,
            Expression::Table(fields, line) => self.table(fields, *line, to)?,
            Expression::Local(number) => {
                let from = self.local_register(*number);
                if self.is_shared(*number) {
                    self.emit(Op::GetShared(to, from));
                } else if from != to {
                    self.emit(Op::Move(to, from));
                }
            }
            Expression::Captured(number) => {
                self.emit(Op::GetCaptured(to, u8::try_from(*number).unwrap_or(0)));
            }
            Expression::Global(name) => {
                let name = self.constant(Value::Text(name.clone()));
                self.emit(Op::GetGlobal(to, name));
            }
            Expression::Unary(operator, operand, line) => {
                let from = self.register(operand)?;
                self.line = *line;
                let at = self.emit(match operator {
                    Unary::Minus => Op::Minus(to, from),
                    Unary::Not => Op::Not(to, from),
                    Unary::Length => Op::Length(to, from),
                });
                self.record_name(at, 0, name_of(self.tree, operand));
            }
            Expression::Chain(first, rest) => self.chain(first, rest, to)?,
            Expression::Suffixed(first, suffixes) => self.suffixed(first, suffixes, to, 1)?,
            Expression::Parenthesized(inner) => self.value(inner, to)?,
        }
        self.free = free;
        Ok(())
    }

    fn load(&mut self, value: Value, to: Register) {
        let constant = self.constant(value);
        self.emit(Op::Constant(to, constant));
    }

    pub(super) fn function(&mut self, tree: &FunctionTree, to: Register) -> Result<()> {
        let code = compile(tree, &Rc::clone(&self.code.script))?;
        let captures = tree.captures.iter().map(|capture| {
            let number = if capture.is_local {
                self.local_register(capture.number)
            } else {
                u8::try_from(capture.number).unwrap_or(0)
            };
            (capture.is_local, number)
        });
        self.code.functions.push(Rc::new(Code { captures: captures.collect(), ..code }));
        let number = u32::try_from(self.code.functions.len() - 1).unwrap_or(u32::MAX);
        self.emit(Op::Function(to, number));
        Ok(())
    }

    fn table(&mut self, fields: &[Field], line: u32, to: Register) -> Result<()> {
        let items = fields.iter().filter(|field| matches!(field, Field::Item(_))).count();
        // The items need the registers directly after the table.
        let table = if self.free == to + 1 { to } else { self.reserve()? };
        self.line = line;
        self.emit(Op::Table(table, u16::try_from(items).unwrap_or(u16::MAX)));
        let mut waiting = 0;
        let mut done = 0_u32;
        for (number, field) in fields.iter().enumerate() {
            match field {
                Field::Pair(key, value) => {
                    let free = self.free;
                    let key = self.operand(key)?;
                    let value = self.operand(value)?;
                    self.emit(Op::SetIndex(table, key, value));
                    self.free = free;
                }
                Field::Item(value) if number + 1 == fields.len() && value.is_multi_valued() => {
                    let register = self.reserve()?;
                    self.results(value, register, OPEN)?;
                    waiting = OPEN;
                }
                Field::Item(value) => {
                    let register = self.reserve()?;
                    self.value(value, register)?;
                    waiting += 1;
                    if waiting == LIST_BATCH {
                        self.emit(Op::List(table, waiting, done));
                        done += u32::from(waiting);
                        (waiting, self.free) = (0, table + 1);
                    }
                }
            }
        }
        if waiting > 0 {
            self.emit(Op::List(table, waiting, done));
        }
        if table != to {
            self.emit(Op::Move(to, table));
        }
        Ok(())
    }

    /// Compiles a chain of binary operators. Each takes the result so far as its left operand.
    fn chain(
        &mut self,
        first: &Expression,
        rest: &[(Binary, Expression, u32)],
        to: Register,
    ) -> Result<()> {
        let free = self.free;
        let mut left = None;
        let mut name = name_of(self.tree, first);
        for (operator, right, line) in rest {
            if matches!(operator, Binary::And | Binary::Or) {
                match left.take() {
                    None => self.value(first, to)?,
                    Some(Operand(from)) if from != u16::from(to) => {
                        self.emit(Op::Move(to, Register::try_from(from).unwrap_or(0)));
                    }
                    Some(_) => {}
                }
                let skip = self.emit(Op::JumpIf(to, *operator == Binary::Or, 0));
                self.value(right, to)?;
                self.patch_to_here(vec![skip]);
            } else if *operator == Binary::Concat {
                // All operands of a concatenation go into consecutive registers.
                let from = self.reserve()?;
                match left.take() {
                    None => self.value(first, from)?,
                    Some(Operand(left)) => {
                        self.emit(Op::Move(from, Register::try_from(left).unwrap_or(0)));
                    }
                }
                let mut names = vec![name.take()];
                let mut next = Some(right);
                while let Some(right) = next {
                    next = self.concat_operand(right, &mut names)?;
                }
                self.line = *line;
                let at = self.emit(Op::Concat(to, from, self.free - from));
                for (operand, name) in (0..).zip(names) {
                    self.record_name(at, operand, name);
                }
            } else {
                let one = match left.take() {
                    None => self.operand(first)?,
                    Some(left) => left,
                };
                let other = self.operand(right)?;
                self.line = *line;
                if let Some(op) = arithmetic(*operator, to, one, other) {
                    let at = self.emit(op);
                    self.record_name(at, 0, name.take());
                    self.record_name(at, 1, name_of(self.tree, right));
                } else {
                    self.compare(*operator, true, one, other);
                    let is_true = self.emit(Op::Jump(0));
                    self.emit(Op::Boolean(to, false));
                    let end = self.emit(Op::Jump(0));
                    self.patch_to_here(vec![is_true]);
                    self.emit(Op::Boolean(to, true));
                    self.patch_to_here(vec![end]);
                }
            }
            name = None;
            self.free = free;
            left = Some(Operand(u16::from(to)));
        }
        Ok(())
    }

    /// Evaluates the next operand of a concatenation into a new register. If it is itself a
    /// concatenation, evaluates only its left operand and returns the right one.
    fn concat_operand<'e>(
        &mut self,
        value: &'e Expression,
        names: &mut Vec<Option<(&'static str, Text)>>,
    ) -> Result<Option<&'e Expression>> {
        let register = self.reserve()?;
        if let Expression::Chain(first, rest) = value
            && let [(Binary::Concat, next, _)] = rest.as_slice()
        {
            self.value(first, register)?;
            names.push(name_of(self.tree, first));
            return Ok(Some(next));
        }
        self.value(value, register)?;
        names.push(name_of(self.tree, value));
        Ok(None)
    }

    /// Emits a comparison. The following jump is taken if the result equals `expected`.
    fn compare(&mut self, operator: Binary, expected: bool, one: Operand, other: Operand) {
        self.emit(match operator {
            Binary::Equal => Op::Equal(expected, one, other),
            Binary::NotEqual => Op::Equal(!expected, one, other),
            Binary::Less => Op::Less(expected, one, other),
            Binary::Greater => Op::Less(expected, other, one),
            Binary::LessEqual => Op::LessEqual(expected, one, other),
            _ => Op::LessEqual(expected, other, one),
        });
    }

    /// Emits jumps that are taken if the expression's truthiness equals `when`. Otherwise execution
    /// falls through.
    pub(super) fn branch(&mut self, expression: &Expression, when: bool) -> Result<Jumps> {
        let free = self.free;
        let jumps = match expression {
            Expression::Boolean(value) if *value != when => Jumps::new(),
            Expression::Unary(Unary::Not, inner, _) => self.branch(inner, !when)?,
            Expression::Parenthesized(inner) => self.branch(inner, when)?,
            Expression::Chain(first, rest) if rest.len() <= JUMPS_MAX => {
                self.branch_chain(first, rest, when)?
            }
            _ => {
                let register = self.register(expression)?;
                vec![self.emit(Op::JumpIf(register, when, 0))]
            }
        };
        self.free = free;
        Ok(jumps)
    }

    fn branch_chain(
        &mut self,
        first: &Expression,
        rest: &[(Binary, Expression, u32)],
        when: bool,
    ) -> Result<Jumps> {
        let Some(((operator, right, line), before)) = rest.split_last() else {
            return self.branch(first, when);
        };
        match operator {
            Binary::And | Binary::Or => {
                // An operand with this truthiness short-circuits the operator.
                let decides = *operator == Binary::Or;
                let mut jumps = self.branch_chain(first, before, decides)?;
                if decides == when {
                    jumps.extend(self.branch(right, when)?);
                    return Ok(jumps);
                }
                let taken = self.branch(right, when)?;
                self.patch_to_here(jumps);
                Ok(taken)
            }
            Binary::Less
            | Binary::Greater
            | Binary::LessEqual
            | Binary::GreaterEqual
            | Binary::Equal
            | Binary::NotEqual
                if before.is_empty() =>
            {
                let one = self.operand(first)?;
                let other = self.operand(right)?;
                self.line = *line;
                self.compare(*operator, when, one, other);
                Ok(vec![self.emit(Op::Jump(0))])
            }
            _ => {
                let register = self.reserve()?;
                self.chain(first, rest, register)?;
                Ok(vec![self.emit(Op::JumpIf(register, when, 0))])
            }
        }
    }

    /// Evaluates `wanted` values of a multi-valued expression into consecutive registers, starting
    /// at `to`. If `wanted` is `OPEN`, evaluates all its values. `to` must be the last register in
    /// use.
    pub(super) fn results(
        &mut self,
        expression: &Expression,
        to: Register,
        wanted: u8,
    ) -> Result<()> {
        if let Expression::Suffixed(first, suffixes) = expression {
            return self.suffixed(first, suffixes, to, wanted);
        }
        self.emit(Op::Varargs(to, wanted));
        Ok(())
    }

    /// Compiles an expression with index and call suffixes. If the last suffix is a call, it yields
    /// `wanted` values, or all its values if `wanted` is `OPEN`.
    pub(super) fn suffixed(
        &mut self,
        first: &Expression,
        suffixes: &[(Suffix, u32)],
        to: Register,
        wanted: u8,
    ) -> Result<()> {
        let free = self.free;
        let mut at = if let Some(register) = self.unshared_register(first) {
            register
        } else {
            // The suffixes need the registers after this one.
            let register = if free == to + 1 { to } else { self.reserve()? };
            self.value(first, register)?;
            register
        };
        let mut name = name_of(self.tree, first);
        for (number, (suffix, line)) in suffixes.iter().enumerate() {
            let results = if number + 1 == suffixes.len() { wanted } else { 1 };
            let register = if self.free == to + 1 { to } else { self.reserve_again(free)? };
            let arguments = match suffix {
                Suffix::Index(key) => {
                    let key_operand = self.operand(key)?;
                    self.line = *line;
                    let op = self.emit(Op::Index(register, at, key_operand));
                    self.record_name(op, 0, name.take());
                    name = name_of_key(key);
                    (at, self.free) = (register, register + 1);
                    continue;
                }
                Suffix::Call(arguments) => {
                    if at != register {
                        self.emit(Op::Move(register, at));
                    }
                    arguments
                }
                Suffix::Method(method, arguments) => {
                    let key = self.operand(&Expression::Text(method.clone()))?;
                    self.line = *line;
                    let op = self.emit(Op::Method(register, at, key));
                    self.record_name(op, 0, name.take());
                    name = Some(("method", method.clone()));
                    // The receiver follows the method, and replaces a key that needed a register.
                    self.reserve_again(register + 1)?;
                    arguments
                }
            };
            let is_method = u8::from(matches!(suffix, Suffix::Method(..)));
            let count = match self.list(arguments)? {
                OPEN => OPEN,
                count => count + is_method,
            };
            self.line = *line;
            let op = self.emit(Op::Call(register, count, results));
            self.record_name(op, 0, name.take());
            (at, self.free) = (register, register + 1);
        }
        if at != to {
            self.emit(Op::Move(to, at));
        }
        self.free = free;
        Ok(())
    }

    /// Reserves the register `free` for the result of the next suffix, and releases all registers
    /// above it. The contents of `free` are kept: it holds the value to which that suffix applies,
    /// unless that value is a local variable in its own register.
    fn reserve_again(&mut self, free: Register) -> Result<Register> {
        self.free = free;
        self.reserve()
    }
}

pub(super) fn is_same(one: &Value, other: &Value) -> bool {
    match (one, other) {
        // 0 and -0 compare equal, but are different constants.
        (Value::Number(one), Value::Number(other)) => one.to_bits() == other.to_bits(),
        (Value::Text(one), Value::Text(other)) => one == other,
        _ => false,
    }
}

fn arithmetic(operator: Binary, to: Register, left: Operand, right: Operand) -> Option<Op> {
    let operands = BinaryOperands { to, left, right };
    Some(match operator {
        Binary::Add => Op::Add(operands),
        Binary::Subtract => Op::Subtract(operands),
        Binary::Multiply => Op::Multiply(operands),
        Binary::Divide => Op::Divide(operands),
        Binary::Modulo => Op::Modulo(operands),
        Binary::Power => Op::Power(operands),
        _ => return None,
    })
}

/// Returns whether an expression reads all its operands before it writes its result. It may then be
/// evaluated into the register of one of its operands.
pub(super) fn reads_first(expression: &Expression) -> bool {
    let is_plain = |it: &Expression| {
        matches!(
            it,
            Expression::Nil
                | Expression::Boolean(_)
                | Expression::Number(_)
                | Expression::Text(_)
                | Expression::Local(_)
                | Expression::Captured(_)
                | Expression::Global(_)
        )
    };
    match expression {
        Expression::Chain(first, rest) => match rest.as_slice() {
            [(operator, right, _)] => {
                !matches!(operator, Binary::And | Binary::Or) && is_plain(first) && is_plain(right)
            }
            _ => false,
        },
        Expression::Unary(_, inner, _) => is_plain(inner),
        other => is_plain(other),
    }
}

/// Returns the kind and name of an expression, for error messages.
pub(super) fn name_of(
    tree: &FunctionTree,
    expression: &Expression,
) -> Option<(&'static str, Text)> {
    match expression {
        Expression::Local(number) => {
            tree.locals.get(*number).map(|local| ("local", local.name.clone()))
        }
        Expression::Captured(number) => {
            tree.captures.get(*number).map(|capture| ("upvalue", capture.name.clone()))
        }
        Expression::Global(name) => Some(("global", name.clone())),
        Expression::Suffixed(_, suffixes) => name_of_last(suffixes),
        _ => None,
    }
}

pub(super) fn name_of_last(suffixes: &[(Suffix, u32)]) -> Option<(&'static str, Text)> {
    match suffixes.last() {
        Some((Suffix::Index(key), _)) => name_of_key(key),
        _ => None,
    }
}

fn name_of_key(key: &Expression) -> Option<(&'static str, Text)> {
    match key {
        Expression::Text(name) => Some(("field", name.clone())),
        _ => None,
    }
}
