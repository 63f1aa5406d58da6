//! The interpreter loop.

use std::ops::{Add as _, Div as _, Mul as _, Sub as _};
use std::rc::Rc;

use super::code::{BinaryOperands, Code, FIRST_CONSTANT, OPEN, Op, Operand, Register};
use super::coroutine::Frame;
use super::error::Error;
use super::library::MetaEvent::{self, Add, Divide, Modulo, Multiply, Power, Subtract};
use super::value::{Function, Upvalue, Value};
use super::vm::{BYTES_PER_WORK_UNIT, Outcome, Vm};

/// The next step after control leaves a function.
enum Next {
    /// Continue with the frame that is now on top.
    Frame,
    /// The entry frame has returned, with the stack index of its first result and the number of
    /// results.
    Finished((usize, usize)),
}

/// The position of the running instruction.
#[derive(Clone, Copy)]
struct Site<'c> {
    code: &'c Code,
    /// The stack index of the frame's first register.
    base: usize,
    /// The index of the following instruction.
    next: usize,
}

/// Returns the register or constant that an operand refers to.
fn read<'v>(stack: &'v [Value], code: &'v Code, base: usize, operand: Operand) -> &'v Value {
    let found = match operand.0.checked_sub(FIRST_CONSTANT) {
        Some(constant) => code.constants.get(usize::from(constant)),
        None => stack.get(base + usize::from(operand.0)),
    };
    found.unwrap_or(&Value::Nil)
}

fn jump(next: usize, by: i32) -> usize {
    next.wrapping_add_signed(by as isize)
}

impl Vm<'_> {
    /// Runs until the *entry frame* returns: the frame of the Lua function that native code called.
    /// Returns the stack index of that function's first result, and the number of results.
    pub(super) fn run(&mut self) -> Result<(usize, usize), Error> {
        loop {
            if let Next::Finished(results) = self.run_function()? {
                return Ok(results);
            }
        }
    }

    /// Saves the position of the running function, before an operation that may fail or call other
    /// functions.
    fn save_position(&mut self, next: usize) {
        self.mark_in_script();
        if let Some(frame) = self.calls.frames.last_mut() {
            frame.next = next;
            self.top = frame.base + usize::from(frame.function.code.registers) + 3;
        }
    }

    fn run_function(&mut self) -> Result<Next, Error> {
        let Some(frame) = self.calls.frames.last() else { return Ok(Next::Finished((0, 0))) };
        let function = Rc::clone(&frame.function);
        let base = frame.base;
        let mut next = frame.next;
        let code = &*function.code;
        while let Some(op) = code.ops.get(next).copied() {
            next += 1;
            let site = Site { code, base, next };
            match op {
                Op::Move(to, from) => {
                    self.put(base + usize::from(to), self.at(base + usize::from(from)).clone());
                }
                Op::Index(to, from, key) => self.load_field(site, to, from, key)?,
                Op::Add(operands) => self.compute(site, operands, Add, f64::add)?,
                Op::Subtract(operands) => self.compute(site, operands, Subtract, f64::sub)?,
                Op::Multiply(operands) => self.compute(site, operands, Multiply, f64::mul)?,
                Op::Divide(operands) => self.compute(site, operands, Divide, f64::div)?,
                Op::Modulo(operands) => self.compute(site, operands, Modulo, modulo)?,
                Op::Jump(by) => next = self.take_jump(next, by)?,
                Op::JumpIf(from, when, by) => {
                    if self.at(base + usize::from(from)).is_true() == when {
                        next = self.take_jump(next, by)?;
                    }
                }
                Op::Equal(..) | Op::Less(..) | Op::LessEqual(..) => {
                    next += usize::from(!self.compares(op, code, base, next)?);
                }
                Op::NumericForNext(at, by) => {
                    if self.step_numeric_for(base + usize::from(at)) {
                        next = jump(next, by);
                        self.charge(1)?;
                    }
                }
                Op::Call(at, count, wanted) => {
                    self.save_position(next);
                    self.charge(1)?;
                    let at = base + usize::from(at);
                    if self.call_at(at, self.count(at + 1, count), wanted)? {
                        return Ok(Next::Frame);
                    }
                }
                Op::TailCall(at, count) => {
                    self.save_position(next);
                    self.charge(1)?;
                    if self.tail_call(base, at, count)? {
                        return Ok(Next::Frame);
                    }
                }
                Op::Return(at, count) => {
                    let at = base + usize::from(at);
                    return Ok(self.leave(at, self.count(at, count)));
                }
                _ => next = self.run_other(op, &function, base, next)?,
            }
        }
        Ok(self.leave(base, 0))
    }

    /// Returns the target of a jump. A backward jump is charged, so that every loop can be stopped.
    #[inline]
    fn take_jump(&mut self, next: usize, by: i32) -> Result<usize, Error> {
        if by < 0 {
            self.charge(1)?;
        }
        Ok(jump(next, by))
    }

    /// Loads a field of the value in register `from` into register `to`.
    #[inline]
    fn load_field(
        &mut self,
        site: Site<'_>,
        to: Register,
        from: Register,
        key: Operand,
    ) -> Outcome {
        let value = self.field(site, from, key)?;
        self.put(site.base + usize::from(to), value);
        Ok(())
    }

    /// Returns a field of the value in a register.
    fn field(&mut self, site: Site<'_>, from: Register, key: Operand) -> Result<Value, Error> {
        let Site { code, base, next } = site;
        let of = self.at(base + usize::from(from));
        let key = read(&self.calls.stack, code, base, key);
        if let Some(value) = of.field(key) {
            return Ok(value);
        }
        let of = of.clone();
        let key = key.clone();
        self.save_position(next);
        self.index(&of, &key)
    }

    /// Returns the number of values that an instruction takes. A `count` of [`OPEN`] stands for all
    /// values from stack index `at` up to `self.end`, the end of a list whose length is known only
    /// at run time, such as all results of a call.
    const fn count(&self, at: usize, count: u8) -> usize {
        if count == OPEN { self.end.saturating_sub(at) } else { count as usize }
    }

    /// Advances a numeric `for` loop. Returns `false` if it has finished.
    fn step_numeric_for(&mut self, at: usize) -> bool {
        let (Value::Number(number), Value::Number(limit), Value::Number(step)) =
            (self.at(at), self.at(at + 1), self.at(at + 2))
        else {
            return false;
        };
        let number = number + step;
        let limit = *limit;
        let step = *step;
        let continues = if step > 0.0 { number <= limit } else { limit <= number };
        if continues {
            self.put_number(at, number);
            self.put_number(at + 3, number);
        }
        continues
    }

    /// Evaluates a comparison, and returns whether the jump after it is taken.
    fn compares(&mut self, op: Op, code: &Code, base: usize, next: usize) -> Result<bool, Error> {
        let (Op::Equal(expected, one, other)
        | Op::Less(expected, one, other)
        | Op::LessEqual(expected, one, other)) = op
        else {
            return Ok(false);
        };
        let stack = &self.calls.stack;
        if let Value::Text(text) = read(stack, code, base, one) {
            let work = text.len() / BYTES_PER_WORK_UNIT;
            self.charge(work)?;
        }
        let stack = &self.calls.stack;
        let one = read(stack, code, base, one);
        let other = read(stack, code, base, other);
        let answer = match (op, one, other) {
            (Op::Less(..), Value::Number(one), Value::Number(other)) => one < other,
            (Op::LessEqual(..), Value::Number(one), Value::Number(other)) => one <= other,
            (Op::Equal(..), one, other) if one.raw_equals(other) => true,
            (Op::Equal(..), Value::Table(_), Value::Table(_))
            | (Op::Less(..) | Op::LessEqual(..), ..) => {
                let one = one.clone();
                let other = other.clone();
                self.save_position(next);
                match op {
                    Op::Equal(..) => self.equals(&one, &other)?,
                    Op::Less(..) => self.is_less(&one, &other)?,
                    _ => self.is_less_or_equal(&one, &other)?,
                }
            }
            _ => false,
        };
        Ok(answer == expected)
    }

    /// Returns from a function, and moves its results to the caller's registers.
    fn leave(&mut self, at: usize, count: usize) -> Next {
        let Some(frame) = self.calls.frames.pop() else { return Next::Finished((at, 0)) };
        let (to, wanted) = frame.results;
        let wanted = if frame.is_entry || wanted == OPEN { count } else { usize::from(wanted) };
        let stack = &mut self.calls.stack;
        for number in 0..wanted {
            let value = if number < count { stack.get_mut(at + number) } else { None };
            let value = value.map(std::mem::take).unwrap_or_default();
            if let Some(place) = stack.get_mut(to + number) {
                *place = value;
            }
        }
        // Frees the values in registers that are no longer reachable.
        let used = (at + count).max(frame.base + usize::from(frame.function.code.registers));
        if let Some(left) = stack.get_mut(to + wanted..used) {
            left.fill(Value::Nil);
        }
        self.end = to + wanted;
        if frame.is_entry { Next::Finished((to, wanted)) } else { Next::Frame }
    }

    /// Replaces the running frame with a tail call. If the callee is not a function written in Lua,
    /// the frame stays: the callee is called normally, and the next instruction returns its
    /// results. Returns whether a frame was pushed that must run next.
    fn tail_call(&mut self, base: usize, at: Register, count: u8) -> Result<bool, Error> {
        let at = base + usize::from(at);
        let count = self.count(at + 1, count);
        if !matches!(self.at(at), Value::Function(_)) {
            return self.call_at(at, count, OPEN);
        }
        let Some(Frame { results: (to, wanted), is_entry: is_first, .. }) = self.calls.frames.pop()
        else {
            return Ok(false);
        };
        for number in 0..=count {
            let value = self.calls.stack.get_mut(at + number).map(std::mem::take);
            self.put(to + number, value.unwrap_or_default());
        }
        self.call_at(to, count, wanted)?;
        if let Some(frame) = self.calls.frames.last_mut() {
            frame.is_entry = is_first;
        }
        Ok(true)
    }

    /// Applies `result` to two numbers. Other operands are coerced, or use the metamethod for
    /// `event`.
    #[inline]
    fn compute(
        &mut self,
        site: Site<'_>,
        operands: BinaryOperands,
        event: MetaEvent,
        result: impl FnOnce(f64, f64) -> f64,
    ) -> Outcome {
        let Site { code, base, next } = site;
        let BinaryOperands { to, left, right } = operands;
        let stack = &self.calls.stack;
        let to = base + usize::from(to);
        match (read(stack, code, base, left), read(stack, code, base, right)) {
            (Value::Number(one), Value::Number(other)) => self.put_number(to, result(*one, *other)),
            (one, other) => {
                let one = one.clone();
                let other = other.clone();
                self.save_position(next);
                let value = self.arithmetic(event, &one, &other)?;
                self.put(to, value);
            }
        }
        Ok(())
    }

    /// Like `put`. A register that holds a number has nothing to drop, and keeps its type.
    #[inline]
    fn put_number(&mut self, place: usize, number: f64) {
        match self.calls.stack.get_mut(place) {
            Some(Value::Number(there)) => *there = number,
            _ => self.put(place, Value::Number(number)),
        }
    }

    /// Returns the value of a global variable.
    fn global_value(&mut self, name: &Value, next: usize) -> Result<Value, Error> {
        let globals = Value::Table(Rc::clone(&self.library.globals));
        if let Some(value) = globals.field(name) {
            return Ok(value);
        }
        self.save_position(next);
        self.index(&globals, name)
    }

    /// Puts the values of `...` into the registers from `to` on.
    fn load_varargs(&mut self, to: usize, wanted: u8) -> Outcome {
        let since = self.results.len();
        let most = if wanted == OPEN { usize::MAX } else { usize::from(wanted) };
        if let Some(frame) = self.calls.frames.last() {
            self.results.extend(frame.varargs.values().iter().take(most).cloned());
        }
        self.charge((self.results.len() - since) / 8)?;
        self.place_results(to, wanted, since)
    }

    /// Executes the less frequent instructions. Returns the index of the next instruction.
    fn run_other(
        &mut self,
        op: Op,
        function: &Rc<Function>,
        base: usize,
        next: usize,
    ) -> Result<usize, Error> {
        let code = &*function.code;
        let register = |number: Register| base + usize::from(number);
        let constant =
            |number: u32| code.constants.get(number as usize).cloned().unwrap_or_default();
        let read = |vm: &Self, operand| read(&vm.calls.stack, code, base, operand).clone();
        match op {
            Op::Constant(to, number) => self.put(register(to), constant(number)),
            Op::Nil(to, count) => {
                (0..usize::from(count)).for_each(|more| self.put(register(to) + more, Value::Nil));
            }
            Op::Boolean(to, value) => self.put(register(to), value.into()),
            Op::Share(at) => {
                let value = std::mem::take(
                    self.calls.stack.get_mut(register(at)).unwrap_or(&mut Value::Nil),
                );
                let captured = self.capture(value);
                self.put(register(at), Value::Captured(captured));
            }
            Op::GetShared(to, from) => {
                let value = with_upvalue(self.at(register(from)), Upvalue::get);
                self.put(register(to), value);
            }
            Op::SetShared(to, from) => {
                let value = self.at(register(from)).clone();
                with_upvalue(self.at(register(to)), |it| {
                    it.set(value);
                    Value::Nil
                });
            }
            Op::GetGlobal(to, name) => {
                let value = self.global_value(&constant(name), next)?;
                self.put(register(to), value);
            }
            Op::SetGlobal(name, from) => {
                let value = self.at(register(from)).clone();
                let globals = Value::Table(Rc::clone(&self.library.globals));
                self.save_position(next);
                self.set_index(&globals, constant(name), value)?;
            }
            Op::SetIndex(table, key, value) => {
                let of = self.at(register(table)).clone();
                let key = read(self, key);
                let value = read(self, value);
                self.save_position(next);
                self.set_index(&of, key, value)?;
            }
            Op::Method(to, from, name) => {
                let of = self.at(register(from)).clone();
                let name = read(self, name);
                self.save_position(next);
                let method = self.index(&of, &name)?;
                self.put(register(to) + 1, of);
                self.put(register(to), method);
            }
            _ => return self.run_rare(op, function, base, next),
        }
        Ok(next)
    }

    fn run_rare(
        &mut self,
        op: Op,
        function: &Rc<Function>,
        base: usize,
        next: usize,
    ) -> Result<usize, Error> {
        let site = Site { code: &function.code, base, next };
        let register = |number: Register| base + usize::from(number);
        match op {
            Op::Power(operands) => self.compute(site, operands, Power, f64::powf)?,
            Op::GetCaptured(to, number) => {
                let value = function.captured.get(usize::from(number)).map(|it| it.get());
                self.put(register(to), value.unwrap_or_default());
            }
            Op::SetCaptured(number, from) => {
                if let Some(captured) = function.captured.get(usize::from(number)) {
                    captured.set(self.at(register(from)).clone());
                }
            }
            Op::Minus(to, from) => {
                let value = self.at(register(from)).clone();
                self.save_position(next);
                let minus = self.minus(&value)?;
                self.put(register(to), minus);
            }
            Op::Not(to, from) => {
                let is_true = self.at(register(from)).is_true();
                self.put(register(to), Value::Boolean(!is_true));
            }
            Op::Length(to, from) => {
                let value = self.at(register(from)).clone();
                self.save_position(next);
                let length = self.length(&value)?;
                self.put(register(to), length);
            }
            Op::Concat(to, from, count) => {
                self.save_position(next);
                let joined = self.concat(register(from), usize::from(count))?;
                self.put(register(to), joined);
            }
            Op::NumericForStart(at, by) => {
                self.save_position(next);
                self.prepare_numeric_for(register(at))?;
                return Ok(jump(next, by));
            }
            Op::GenericForNext(at, count) => {
                return self.step_generic_for(register(at), count, next);
            }
            Op::Table(to, capacity) => {
                let table = self.table(usize::from(capacity));
                self.put(register(to), Value::Table(table));
            }
            Op::List(table, count, start) => {
                self.set_list(register(table), count, start as usize)?;
            }
            Op::Function(to, number) => {
                let closure = self.make_closure(function, base, number as usize);
                self.put(register(to), closure);
            }
            Op::Varargs(to, wanted) => self.load_varargs(register(to), wanted)?,
            _ => {}
        }
        Ok(next)
    }

    /// Moves the `count` values that follow the table at stack index `at` into the array part of
    /// that table.
    fn set_list(&mut self, at: usize, count: u8, start: usize) -> Outcome {
        let count = self.count(at + 1, count);
        self.charge(count)?;
        let values = self.calls.stack.iter_mut().skip(at + 1).take(count);
        let values: Vec<Value> = values.map(std::mem::take).collect();
        if let Value::Table(table) = self.at(at) {
            table.set_list(start, values.into_iter());
        }
        Ok(())
    }

    /// Creates a closure, and captures its upvalues.
    fn make_closure(&mut self, function: &Function, base: usize, number: usize) -> Value {
        let Some(code) = function.code.functions.get(number) else { return Value::Nil };
        let captured = code.captures.iter().map(|(is_local, number)| {
            let number = usize::from(*number);
            let known = match (is_local, self.at(base + number)) {
                (true, Value::Captured(captured)) => Some(captured),
                (true, _) => None,
                (false, _) => function.captured.get(number),
            };
            known.map_or_else(|| Upvalue::new(Value::Nil), Rc::clone)
        });
        let captured = captured.collect();
        Value::Function(Rc::new(Function::new(Rc::clone(code), captured)))
    }

    /// Prepares a numeric `for` loop. Its `NumericForNext` instruction starts the first iteration.
    fn prepare_numeric_for(&mut self, at: usize) -> Outcome {
        let mut bounds = [0.0; 3];
        for ((number, bound), name) in
            bounds.iter_mut().enumerate().zip(["initial value", "limit", "step"])
        {
            *bound = match self.at(at + number).to_number() {
                Some(number) => number,
                None => return Err(self.error(&format!("'for' {name} must be a number"))),
            };
        }
        let [start, limit, step] = bounds;
        self.put(at, Value::Number(start - step));
        self.put(at + 1, Value::Number(limit));
        self.put(at + 2, Value::Number(step));
        Ok(())
    }

    /// Advances a generic `for` loop by calling its iterator. Returns the index of the next
    /// instruction.
    fn step_generic_for(&mut self, at: usize, count: u8, next: usize) -> Result<usize, Error> {
        let call = at + 3;
        for number in 0..3 {
            let value = self.at(at + number).clone();
            self.put(call + number, value);
        }
        self.save_position(next);
        self.top = self.top.max(call + 3);
        self.charge(1)?;
        if let Value::Native(_) = self.at(call) {
            self.call_at(call, 2, count.max(1))?;
        } else {
            let arguments = [self.at(call + 1).clone(), self.at(call + 2).clone()];
            let function = self.at(call).clone();
            let can_be_called = matches!(function, Value::Function(_))
                || !self.metamethod(&function, MetaEvent::Call).is_nil();
            if !can_be_called {
                return Err(self.type_error("call", &function, 0));
            }
            let since = self.results.len();
            let results = self.call(&function, &arguments)?;
            self.results.extend(results);
            self.place_results(call, count.max(1), since)?;
        }
        let first = self.at(call).clone();
        if first.is_nil() {
            return Ok(next + 1);
        }
        self.put(at + 2, first);
        Ok(next)
    }
}

fn with_upvalue(value: &Value, access: impl FnOnce(&Upvalue) -> Value) -> Value {
    if let Value::Captured(captured) = value { access(captured) } else { Value::Nil }
}

/// Returns the remainder of a floored division.
#[expect(clippy::cast_possible_truncation, clippy::cast_precision_loss, reason = "it is in range")]
pub(super) fn modulo(one: f64, other: f64) -> f64 {
    let quotient = one / other;
    // On most targets `floor` is a call, and truncation an instruction.
    let is_truncated = quotient > 0.0 && quotient < 1e15;
    one - if is_truncated { quotient as i64 as f64 } else { quotient.floor() } * other
}
