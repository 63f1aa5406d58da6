//! The virtual machine, and its interface for native functions.
//!
//! Script functions, and the script functions that they call, run in one interpreter loop,
//! `Vm::run` in the module `run`. A native function that calls a script function starts a nested
//! loop. The nesting depth is bounded.

use std::rc::{Rc, Weak};

use super::code::{Code, OPEN};
use super::coroutine::{CallStack, Coroutine, Frame, Varargs};
use super::error::{Error, Stop};
use super::heap;
use super::library::Library;
use super::table::Table;
use super::value::{Function, Native, Upvalue, Value};

/// Maximum nested interpreter loops.
const DEPTH_MAX: usize = 180;
/// Maximum call frames on one stack.
const FRAMES_MAX: usize = 20_000;
/// Maximum registers of all frames on one stack.
const STACK_MAX: usize = 500_000;
/// Work units between two checks of the time and memory limits: about ten microseconds. A *work
/// unit* is the cost of one instruction.
const CHECK_INTERVAL: usize = 1_000;
/// Bytes that can be copied in the time of one instruction.
pub(super) const BYTES_PER_WORK_UNIT: usize = 64;
/// Values that can be copied in the time of one instruction.
const VALUES_PER_WORK_UNIT: usize = 8;
/// Empty positions of a table that can be skipped in the time of one instruction.
const GAPS_PER_WORK_UNIT: usize = 64;
/// `Vm::tracked` is cleared of freed objects only when it has at least this many elements.
const SWEEP_MIN: usize = 1_024;

/// The outcome of a native function. Its results are passed to [`Vm::push_result`].
pub(crate) type Outcome = Result<(), Error>;

/// The services that the embedding program provides to a script.
pub(crate) trait Host {
    /// Charges `work` units to the script, and checks whether it may continue. Called about every
    /// ten microseconds, or after a longer operation.
    ///
    /// # Errors
    /// Returns the reason why the script must stop.
    fn charge_work(&mut self, work: usize) -> Result<(), Stop>;

    /// Runs a Redis command and appends its reply. `is_used` is `false` if the script discards it.
    ///
    /// # Errors
    /// Returns the reason why the script must stop.
    fn command(&mut self, words: &[&[u8]], is_used: bool, reply: &mut Vec<u8>) -> Result<(), Stop>;

    /// Returns whether the script's user may run a command; `None` if there is no such command.
    fn may_run(&self, words: &[&[u8]]) -> Option<bool>;

    /// Returns the reading of a monotonic clock, in seconds.
    fn clock(&self) -> f64 {
        0.0
    }

    /// Lets later commands write although the memory is full.
    fn allow_oom(&mut self) {}

    /// Refuses all later commands that write.
    fn forbid_writes(&mut self);

    /// Selects RESP3 or RESP2 for the replies of later commands.
    fn set_resp3(&mut self, is_resp3: bool);

    /// Returns whether replies use RESP3.
    fn is_resp3(&self) -> bool;
}

/// The arguments of a call to a native function.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arguments<'n> {
    pub(super) at: usize,
    /// The number of arguments.
    pub count: usize,
    /// The called function.
    pub native: &'n Native,
    /// Whether the caller takes any result.
    pub is_used: bool,
}

/// The virtual machine for one run of a script.
pub(crate) struct Vm<'h> {
    pub(super) calls: CallStack,
    pub(super) library: &'h Library,
    host: &'h mut dyn Host,
    /// The results of native functions, until they are moved to their registers.
    pub(super) results: Vec<Value>,
    /// The first unused stack index.
    pub(super) top: usize,
    /// The stack index after the last value of a list whose length is known only at run time, such
    /// as all results of a call.
    pub(super) end: usize,
    /// The number of nested interpreter loops.
    pub(super) depth: usize,
    /// The value of `depth` when the running coroutine was resumed. It can yield only at that
    /// depth.
    pub(super) resume_depth: usize,
    /// The active coroutines, each resumed by the one before it.
    pub(super) running: Vec<Rc<Coroutine>>,
    /// The values of the `yield` in progress.
    pub(super) yielded: Vec<Value>,
    /// The line of the script at which the last error was raised.
    pub(super) failed_at: Option<u32>,
    /// Whether the running native function was called directly by script code.
    is_direct: bool,
    /// Whether a native function is running, rather than script code.
    is_native: bool,
    /// The work units since the last check of the limits.
    work: usize,
    memory_max: usize,
    /// The objects whose cycles [`Self::end`] breaks.
    tracked: Vec<TrackedObject>,
    sweep_at: usize,
    /// Whether the script has created a native function with state of its own.
    pub(super) has_hidden_state: bool,
}

/// A weak reference to an object that can be part of a reference cycle.
enum TrackedObject {
    Table(Weak<Table>),
    Captured(Weak<Upvalue>),
    Coroutine(Weak<Coroutine>),
}

impl TrackedObject {
    fn break_cycles(&self) {
        match self {
            Self::Table(it) => it.upgrade().iter().for_each(|it| it.break_cycles()),
            Self::Captured(it) => it.upgrade().iter().for_each(|it| it.set(Value::Nil)),
            Self::Coroutine(it) => it.upgrade().iter().for_each(|it| it.break_cycles()),
        }
    }

    fn is_freed(&self) -> bool {
        match self {
            Self::Table(it) => it.strong_count() == 0,
            Self::Captured(it) => it.strong_count() == 0,
            Self::Coroutine(it) => it.strong_count() == 0,
        }
    }
}

impl<'h> Vm<'h> {
    /// Creates a VM whose values may use `memory` bytes beyond the thread's current use.
    pub(crate) fn new(library: &'h Library, host: &'h mut dyn Host, memory: usize) -> Self {
        Self {
            calls: CallStack::for_script(),
            library,
            host,
            results: Vec::new(),
            top: 0,
            end: 0,
            depth: 0,
            resume_depth: 0,
            running: Vec::new(),
            yielded: Vec::new(),
            failed_at: None,
            is_direct: false,
            is_native: true,
            work: 0,
            memory_max: heap::used().saturating_add(memory),
            tracked: Vec::new(),
            sweep_at: SWEEP_MIN,
            has_hidden_state: false,
        }
    }

    /// Switches to other global variables. Existing functions see them too.
    pub(crate) const fn set_library(&mut self, library: &'h Library) {
        self.library = library;
    }

    /// Returns the host.
    pub(crate) fn host(&mut self) -> &mut dyn Host {
        self.host
    }

    /// Charges the work of `amount` instructions.
    ///
    /// # Errors
    /// The script is stopped, because it exceeds its memory limit or the host stops it.
    pub(crate) fn charge(&mut self, amount: usize) -> Outcome {
        self.work = self.work.saturating_add(amount);
        if self.work < CHECK_INTERVAL {
            return Ok(());
        }
        let work = std::mem::take(&mut self.work);
        if heap::used() > self.memory_max {
            return Err(Error::Stopped(Stop::Memory));
        }
        self.host.charge_work(work).map_err(Error::Stopped)
    }

    /// Charges the work of skipping the empty positions of a table in one traversal.
    ///
    /// # Errors
    /// The script is stopped, because it exceeds its memory or time limit.
    pub(crate) fn charge_gaps(&mut self, table: &Table) -> Outcome {
        self.charge_skipped(table.gaps())
    }

    /// Charges the work of skipping `gaps` empty positions of a table.
    ///
    /// # Errors
    /// The script is stopped, because it exceeds its memory or time limit.
    pub(super) fn charge_skipped(&mut self, gaps: usize) -> Outcome {
        self.charge(gaps / GAPS_PER_WORK_UNIT)
    }

    /// Checks that `bytes` more fit within the memory limit, and charges the work of writing them.
    ///
    /// # Errors
    /// The script is stopped, because it exceeds its memory or time limit.
    pub(crate) fn reserve(&mut self, bytes: usize) -> Outcome {
        self.reserve_append(0, bytes)
    }

    /// Works like [`Self::reserve`] for appending to a buffer of `written` bytes that is not yet
    /// charged as a value.
    ///
    /// # Errors
    /// The script is stopped, because it exceeds its memory or time limit.
    pub(crate) fn reserve_append(&mut self, written: usize, bytes: usize) -> Outcome {
        if heap::used().saturating_add(written).saturating_add(bytes) > self.memory_max {
            return Err(Error::Stopped(Stop::Memory));
        }
        self.charge(bytes / BYTES_PER_WORK_UNIT + 1)
    }

    /// Returns an argument, or `nil` if it is missing.
    pub(crate) fn argument(&self, arguments: Arguments<'_>, number: usize) -> Value {
        if number < arguments.count { self.at(arguments.at + number).clone() } else { Value::Nil }
    }

    /// Returns all arguments from index `from` on.
    pub(crate) fn arguments(&self, arguments: Arguments<'_>, from: usize) -> Vec<Value> {
        let all = self.calls.stack.get(arguments.at..arguments.at + arguments.count);
        all.and_then(|all| all.get(from..)).unwrap_or_default().to_vec()
    }

    /// Appends a result of the running native function.
    pub(crate) fn push_result(&mut self, value: impl Into<Value>) {
        self.results.push(value.into());
    }

    /// Removes the last result.
    pub(crate) fn pop_result(&mut self) {
        self.results.pop();
    }

    /// Creates an empty table, and records it so that `Vm::end` can break its reference cycles. Any
    /// table that scripts can change may become part of a cycle.
    pub(crate) fn table(&mut self, capacity: usize) -> Rc<Table> {
        let table = Table::new(capacity);
        self.track(TrackedObject::Table(Rc::downgrade(&table)));
        table
    }

    pub(super) fn capture(&mut self, value: Value) -> Rc<Upvalue> {
        let captured = Upvalue::new(value);
        self.track(TrackedObject::Captured(Rc::downgrade(&captured)));
        captured
    }

    pub(super) fn coroutine(&mut self, function: Value) -> Rc<Coroutine> {
        let coroutine = Coroutine::new(function);
        self.track(TrackedObject::Coroutine(Rc::downgrade(&coroutine)));
        coroutine
    }

    fn track(&mut self, born: TrackedObject) {
        if self.tracked.len() >= self.sweep_at {
            self.tracked.retain(|born| !born.is_freed());
            self.sweep_at = SWEEP_MIN.max(2 * self.tracked.len());
        }
        self.tracked.push(born);
    }

    /// Calls a function and returns all its results.
    ///
    /// # Errors
    /// The function raised an error, or the script was stopped.
    pub(crate) fn call(
        &mut self,
        function: &Value,
        arguments: &[Value],
    ) -> Result<Vec<Value>, Error> {
        let (at, count) = self.call_above(function, arguments)?;
        let results = self.calls.stack.get_mut(at..at + count).unwrap_or_default();
        Ok(results.iter_mut().map(std::mem::take).collect())
    }

    /// Calls a function and returns its first result.
    ///
    /// # Errors
    /// The function raised an error, or the script was stopped.
    pub(crate) fn call_for_one(
        &mut self,
        function: &Value,
        arguments: &[Value],
    ) -> Result<Value, Error> {
        let (at, count) = self.call_above(function, arguments)?;
        let first = self.calls.stack.get_mut(at).filter(|_| count > 0);
        Ok(first.map(std::mem::take).unwrap_or_default())
    }

    /// Pushes a function and its arguments on the stack, and calls it. Returns the stack index of
    /// its first result, and the number of results.
    fn call_above(
        &mut self,
        function: &Value,
        arguments: &[Value],
    ) -> Result<(usize, usize), Error> {
        self.charge(1)?;
        if self.depth >= DEPTH_MAX {
            return Err(self.error("stack overflow"));
        }
        let at = self.top;
        let frames = self.calls.frames.len();
        let runs = (self.is_direct, self.is_native);
        self.ensure_stack(at + arguments.len() + 1)?;
        self.put(at, function.clone());
        for (number, argument) in arguments.iter().enumerate() {
            self.put(at + 1 + number, argument.clone());
        }
        self.depth += 1;
        self.is_direct = false;
        let ran = self.call_at(at, arguments.len(), OPEN).and_then(|is_frame| {
            if !is_frame {
                return Ok((at, self.end.saturating_sub(at)));
            }
            if let Some(frame) = self.calls.frames.last_mut() {
                frame.is_entry = true;
            }
            self.run()
        });
        self.depth -= 1;
        (self.is_direct, self.is_native) = runs;
        self.top = at;
        if ran.is_err() {
            let line = self.calls.frames.last().map(|frame| frame.function.code.line(frame.next));
            self.failed_at = self.failed_at.or(line);
            self.calls.frames.truncate(frames);
        }
        ran
    }

    /// Calls the value at stack index `at`, with the `count` arguments after it. The results are
    /// stored from `at` on, and `wanted` is their number, or `OPEN` for all of them. Returns `true`
    /// if the value is a script function, whose frame has been pushed but has not run yet.
    pub(super) fn call_at(&mut self, at: usize, count: usize, wanted: u8) -> Result<bool, Error> {
        match self.at(at) {
            Value::Function(function) => {
                let function = Rc::clone(function);
                self.enter(function, at, count, wanted)?;
                Ok(true)
            }
            Value::Native(native) => {
                let native = Rc::clone(native);
                self.call_native(&native, at, count, wanted)?;
                Ok(false)
            }
            other => {
                let other = other.clone();
                let callee = self.metamethod(&other, super::library::MetaEvent::Call);
                if !matches!(callee, Value::Function(_) | Value::Native(_)) {
                    return Err(self.type_error("call", &other, 0));
                }
                self.ensure_stack(at + count + 2)?;
                for place in (at..=at + count).rev() {
                    let value = self.at(place).clone();
                    self.put(place + 1, value);
                }
                self.put(at, callee);
                self.charge(1)?;
                self.call_at(at, count + 1, wanted)
            }
        }
    }

    fn enter(&mut self, function: Rc<Function>, at: usize, count: usize, wanted: u8) -> Outcome {
        let code = Rc::clone(&function.code);
        let base = at + 1;
        let named = usize::from(code.parameters);
        self.charge(count / VALUES_PER_WORK_UNIT)?;
        if self.calls.frames.len() >= FRAMES_MAX {
            return Err(self.error("stack overflow"));
        }
        self.ensure_stack(base + count.max(usize::from(code.registers)) + 8)?;
        let mut rest = Vec::new();
        for number in named..count {
            let value = self.calls.stack.get_mut(base + number).map(std::mem::take);
            rest.extend(value.filter(|_| code.is_variadic));
        }
        for missing in count..named {
            self.put(base + missing, Value::Nil);
        }
        if let Some(register) = code.arg {
            let table = self.table(rest.len());
            table.define("n", rest.len());
            table.set_list(0, rest.iter().cloned());
            self.put(base + usize::from(register), Value::Table(table));
        }
        let results = (at, wanted);
        self.calls.frames.push(Frame {
            function,
            next: 0,
            base,
            results,
            varargs: Varargs::new(rest),
            is_entry: false,
        });
        Ok(())
    }

    fn call_native(&mut self, native: &Native, at: usize, count: usize, wanted: u8) -> Outcome {
        let given = self.results.len();
        self.charge(count / VALUES_PER_WORK_UNIT)?;
        self.top = at + 1 + count;
        let is_native = std::mem::replace(&mut self.is_native, true);
        let outcome =
            (native.run)(self, Arguments { at: at + 1, count, native, is_used: wanted != 0 });
        self.is_native = is_native;
        match outcome {
            Ok(()) => self.place_results(at, wanted, given),
            Err(error) => {
                self.results.truncate(given);
                if matches!(error, Error::Yielded) {
                    self.calls.pending_yield = Some((at, wanted));
                }
                Err(error)
            }
        }
    }

    /// Moves `self.results[since..]` to the stack, starting at stack index `at`.
    pub(super) fn place_results(&mut self, at: usize, wanted: u8, since: usize) -> Outcome {
        let count = self.results.len().saturating_sub(since);
        self.end = at + count;
        let wanted = if wanted == OPEN { count } else { usize::from(wanted) };
        self.ensure_stack(at + wanted)?;
        let mut given = self.results.drain(since.min(self.results.len())..);
        for place in self.calls.stack.iter_mut().skip(at).take(wanted) {
            *place = given.next().unwrap_or_default();
        }
        Ok(())
    }

    /// Grows the stack to at least `length`.
    pub(super) fn ensure_stack(&mut self, length: usize) -> Outcome {
        if length <= self.calls.stack.len() {
            return Ok(());
        }
        if length > STACK_MAX {
            return Err(self.error("stack overflow"));
        }
        self.calls.grow(length);
        Ok(())
    }

    pub(super) fn at(&self, place: usize) -> &Value {
        self.calls.stack.get(place).unwrap_or(&Value::Nil)
    }

    pub(super) fn put(&mut self, place: usize, value: Value) {
        if let Some(there) = self.calls.stack.get_mut(place) {
            *there = value;
        }
    }

    /// Records that script code is running again.
    pub(super) const fn mark_in_script(&mut self) {
        (self.is_direct, self.is_native) = (true, false);
    }

    pub(super) const fn set_direct(&mut self, is_direct: bool) {
        self.is_direct = is_direct;
    }

    /// Returns whether a native function is running, rather than script code.
    pub(super) const fn is_native(&self) -> bool {
        self.is_native
    }

    pub(super) const fn is_direct(&self) -> bool {
        self.is_direct
    }

    /// Returns a source location as `name:line: `. Level 1 is the caller of the running function,
    /// and level 2 is the caller of that caller.
    pub(crate) fn location(&self, level: usize) -> String {
        let frames = &self.calls.frames;
        let above = if self.is_direct { level } else { level.saturating_sub(1) };
        let Some(at) = frames.len().checked_sub(above).filter(|at| *at < frames.len()) else {
            return String::new();
        };
        // Native functions have no frames. If one called any of the frames above `at`, counting
        // frames does not find the requested level, so no location is returned.
        if frames.iter().skip(at + 1).any(|frame| frame.is_entry) {
            return String::new();
        }
        frames.get(at).map_or_else(String::new, |frame| frame.function.code.location(frame.next))
    }

    /// Creates an error with the current source location.
    pub(crate) fn error(&self, text: &str) -> Error {
        format!("{}{text}", self.location(1)).into()
    }

    /// Returns the line at which the error that ended the script was raised.
    pub(crate) fn failed_at(&self) -> u32 {
        self.failed_at.unwrap_or_default()
    }

    /// Breaks all reference cycles, so that they are freed. Must be called when the script has
    /// ended.
    pub(crate) fn end(mut self) {
        self.calls = CallStack::default();
        self.results.clear();
        self.tracked.iter().for_each(TrackedObject::break_cycles);
    }

    /// Lets the objects that the script has created so far outlive it. Returns `None` if a change
    /// to one of them could go unnoticed.
    pub(crate) fn keep_objects(&mut self) -> Option<KeptObjects> {
        if self.has_hidden_state {
            return None;
        }
        self.tracked.retain(|object| !object.is_freed());
        for object in &self.tracked {
            match object {
                TrackedObject::Table(it) => it.upgrade()?.is_kept.set(true),
                TrackedObject::Captured(it) => it.upgrade()?.is_kept.set(true),
                TrackedObject::Coroutine(_) => return None,
            }
        }
        Some(KeptObjects(std::mem::take(&mut self.tracked)))
    }
}

/// Objects that outlive the script that created them. Their cycles are broken when this is dropped.
pub(crate) struct KeptObjects(Vec<TrackedObject>);

impl KeptObjects {
    /// Calls `run`, and also returns whether it has changed any kept object.
    pub(crate) fn watch<T>(run: impl FnOnce() -> T) -> (T, bool) {
        heap::take_kept_change();
        (run(), heap::take_kept_change())
    }
}

impl Drop for KeptObjects {
    fn drop(&mut self) {
        self.0.iter().for_each(TrackedObject::break_cycles);
    }
}

/// Compiles source code to a function.
///
/// # Errors
/// Returns the message of the syntax error.
pub(crate) fn load(source: &[u8], name: &str) -> Result<Value, String> {
    let code = Code::compile(source, name)?;
    Ok(Value::Function(Rc::new(Function::new(code, Box::default()))))
}
