//! The machine that runs scripts, as functions of this program see it.
//!
//! A function of the script runs in the loop of `run`, and so do those that it calls. A function of
//! this program that calls one of the script's begins another such loop; how many there may be is
//! bounded.

use std::rc::{Rc, Weak};

use super::code::{Code, OPEN};
use super::coroutine::{Calls, Coroutine, Frame, Rest};
use super::error::{Error, Stop};
use super::heap;
use super::library::Library;
use super::table::Table;
use super::value::{Captured, Function, Native, Value};

/// Loops of the machine that may run one inside the other.
const DEPTH_MAX: usize = 180;
/// Functions of a script that may have called each other.
const FRAMES_MAX: usize = 20_000;
/// Registers of all of them.
const STACK_MAX: usize = 500_000;
/// Work between two looks at the time and the memory: about ten microseconds.
const SLICE: usize = 1_000;
/// Bytes that are copied in the time of one instruction.
pub(super) const BYTES_AT_ONCE: usize = 64;
/// Values that are copied in the time of one instruction.
const VALUES_AT_ONCE: usize = 8;
/// Tables and variables after which the machine looks which of them are gone.
const BORN_MAX: usize = 1_024;

/// How a function of this program ended; what it answers was [given](Vm::give).
pub(crate) type Outcome = Result<(), Error>;

/// What the program around a script does for it.
pub(crate) trait Host {
    /// Whether the script may go on that has done so much more work. Asked every ten microseconds
    /// or so, or after something that took longer.
    ///
    /// # Errors
    /// Why it is stopped.
    fn look(&mut self, work: usize) -> Result<(), Stop>;

    /// Runs a command of Redis and appends its reply.
    ///
    /// # Errors
    /// The script cannot go on here.
    fn command(&mut self, words: &[&[u8]], reply: &mut Vec<u8>) -> Result<(), Stop>;

    /// Returns whether the script's user may run a command; `None` if there is no such command.
    fn may_run(&self, words: &[&[u8]]) -> Option<bool>;

    /// From now on replies have the types of RESP3, or those of RESP2.
    fn set_resp3(&mut self, is_resp3: bool);

    /// Which of them they have.
    fn is_resp3(&self) -> bool;
}

/// The arguments with which a function of this program was called.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arguments<'n> {
    pub(super) at: usize,
    /// How many there are.
    pub count: usize,
    /// The function.
    pub native: &'n Native,
}

/// The machine.
pub(crate) struct Vm<'h> {
    pub(super) calls: Calls,
    pub(super) library: &'h Library,
    host: &'h mut dyn Host,
    /// What functions of this program answered, until it is where it belongs.
    pub(super) given: Vec<Value>,
    /// The first place of the stack that nobody uses.
    pub(super) top: usize,
    /// Where values end whose number is open.
    pub(super) end: usize,
    /// How many loops run one inside the other, and how many when the coroutine went on.
    pub(super) depth: usize,
    pub(super) floor: usize,
    /// The coroutines that have resumed each other.
    pub(super) running: Vec<Rc<Coroutine>>,
    /// What the coroutine gives that is left at this moment.
    pub(super) yielded: Vec<Value>,
    /// The line of the script at which the last error was raised.
    pub(super) failed_at: Option<u32>,
    /// Whether the function of this program that runs was called by the script itself.
    is_direct: bool,
    /// Whether a function of this program runs, and not the script itself.
    is_native: bool,
    /// Work since the last look.
    work: usize,
    memory_max: usize,
    born: Vec<Born>,
    born_max: usize,
}

/// Something that may hold itself.
enum Born {
    Table(Weak<Table>),
    Captured(Weak<Captured>),
    Coroutine(Weak<Coroutine>),
}

impl Born {
    fn is_gone(&self) -> bool {
        match self {
            Self::Table(it) => it.strong_count() == 0,
            Self::Captured(it) => it.strong_count() == 0,
            Self::Coroutine(it) => it.strong_count() == 0,
        }
    }
}

impl<'h> Vm<'h> {
    /// A machine whose values may take so many bytes beside those that the thread has already.
    pub(crate) fn new(library: &'h Library, host: &'h mut dyn Host, memory: usize) -> Self {
        Self {
            calls: Calls::default(),
            library,
            host,
            given: Vec::new(),
            top: 0,
            end: 0,
            depth: 0,
            floor: 0,
            running: Vec::new(),
            yielded: Vec::new(),
            failed_at: None,
            is_direct: false,
            is_native: true,
            work: 0,
            memory_max: heap::used().saturating_add(memory),
            born: Vec::new(),
            born_max: BORN_MAX,
        }
    }

    /// What the program around the script does for it.
    pub(crate) fn host(&mut self) -> &mut dyn Host {
        self.host
    }

    /// Notes work of so many instructions.
    ///
    /// # Errors
    /// The script is stopped.
    pub(crate) fn work(&mut self, amount: usize) -> Outcome {
        self.work = self.work.saturating_add(amount);
        if self.work < SLICE {
            return Ok(());
        }
        let work = std::mem::take(&mut self.work);
        if heap::used() > self.memory_max {
            return Err(Error::Stopped(Stop::Memory));
        }
        self.host.look(work).map_err(Error::Stopped)
    }

    /// Notes that so many bytes are about to be written.
    ///
    /// # Errors
    /// The script is stopped: there is no room for them, or its time is over.
    pub(crate) fn room(&mut self, bytes: usize) -> Outcome {
        self.room_behind(0, bytes)
    }

    /// Notes that so many bytes are about to be written behind others that no value has yet.
    ///
    /// # Errors
    /// The script is stopped: there is no room for them, or its time is over.
    pub(crate) fn room_behind(&mut self, written: usize, bytes: usize) -> Outcome {
        if heap::used().saturating_add(written).saturating_add(bytes) > self.memory_max {
            return Err(Error::Stopped(Stop::Memory));
        }
        self.work(bytes / BYTES_AT_ONCE + 1)
    }

    /// An argument; `nil` if there are not so many.
    pub(crate) fn argument(&self, arguments: Arguments<'_>, number: usize) -> Value {
        if number < arguments.count { self.at(arguments.at + number).clone() } else { Value::Nil }
    }

    /// All arguments from a number on.
    pub(crate) fn arguments(&self, arguments: Arguments<'_>, from: usize) -> Vec<Value> {
        let all = self.calls.stack.get(arguments.at..arguments.at + arguments.count);
        all.and_then(|all| all.get(from..)).unwrap_or_default().to_vec()
    }

    /// Answers a value, behind those that were answered already.
    pub(crate) fn give(&mut self, value: impl Into<Value>) {
        self.given.push(value.into());
    }

    /// Takes back what was answered last.
    pub(crate) fn take_back(&mut self) {
        self.given.pop();
    }

    /// An empty table that may hold itself, as all that scripts can change.
    pub(crate) fn table(&mut self, room: usize) -> Rc<Table> {
        let table = Table::new(room);
        self.note(Born::Table(Rc::downgrade(&table)));
        table
    }

    pub(super) fn capture(&mut self, value: Value) -> Rc<Captured> {
        let captured = Captured::new(value);
        self.note(Born::Captured(Rc::downgrade(&captured)));
        captured
    }

    pub(super) fn coroutine(&mut self, function: Value) -> Rc<Coroutine> {
        let coroutine = Coroutine::new(function);
        self.note(Born::Coroutine(Rc::downgrade(&coroutine)));
        coroutine
    }

    fn note(&mut self, born: Born) {
        if self.born.len() >= self.born_max {
            self.born.retain(|born| !born.is_gone());
            self.born_max = BORN_MAX.max(2 * self.born.len());
        }
        self.born.push(born);
    }

    /// Calls a function. Gives all its results.
    ///
    /// # Errors
    /// The function raised one, or was stopped.
    pub(crate) fn call(
        &mut self,
        function: &Value,
        arguments: &[Value],
    ) -> Result<Vec<Value>, Error> {
        let (at, count) = self.call_above(function, arguments)?;
        let results = self.calls.stack.get_mut(at..at + count).unwrap_or_default();
        Ok(results.iter_mut().map(std::mem::take).collect())
    }

    /// Calls a function. Gives its first result.
    ///
    /// # Errors
    /// The function raised one, or was stopped.
    pub(crate) fn call_for_one(
        &mut self,
        function: &Value,
        arguments: &[Value],
    ) -> Result<Value, Error> {
        let (at, count) = self.call_above(function, arguments)?;
        let first = self.calls.stack.get_mut(at).filter(|_| count > 0);
        Ok(first.map(std::mem::take).unwrap_or_default())
    }

    /// Calls a function above everything that is in use. Tells where its results are.
    fn call_above(
        &mut self,
        function: &Value,
        arguments: &[Value],
    ) -> Result<(usize, usize), Error> {
        self.work(1)?;
        if self.depth >= DEPTH_MAX {
            return Err(self.error("stack overflow"));
        }
        let (at, frames) = (self.top, self.calls.frames.len());
        let runs = (self.is_direct, self.is_native);
        self.reach(at + arguments.len() + 1)?;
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
                frame.is_first = true;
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

    /// Calls what lies at a place of the stack, with the arguments behind it. Its results take its
    /// place. `true` if it is a function of the script, which has yet to run.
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
                let callee = self.event(&other, super::library::Event::Call);
                if !matches!(callee, Value::Function(_) | Value::Native(_)) {
                    return Err(self.fault("call", &other, 0));
                }
                self.reach(at + count + 2)?;
                for place in (at..=at + count).rev() {
                    let value = self.at(place).clone();
                    self.put(place + 1, value);
                }
                self.put(at, callee);
                self.work(1)?;
                self.call_at(at, count + 1, wanted)
            }
        }
    }

    fn enter(&mut self, function: Rc<Function>, at: usize, count: usize, wanted: u8) -> Outcome {
        let code = Rc::clone(&function.code);
        let (base, named) = (at + 1, usize::from(code.parameters));
        self.work(count / VALUES_AT_ONCE)?;
        if self.calls.frames.len() >= FRAMES_MAX {
            return Err(self.error("stack overflow"));
        }
        self.reach(base + count.max(usize::from(code.registers)) + 8)?;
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
            rest: Rest::new(rest),
            is_first: false,
        });
        Ok(())
    }

    fn call_native(&mut self, native: &Native, at: usize, count: usize, wanted: u8) -> Outcome {
        let given = self.given.len();
        self.work(count / VALUES_AT_ONCE)?;
        self.top = at + 1 + count;
        let is_native = std::mem::replace(&mut self.is_native, true);
        let outcome = (native.run)(self, Arguments { at: at + 1, count, native });
        self.is_native = is_native;
        match outcome {
            Ok(()) => self.place_results(at, wanted, given),
            Err(error) => {
                self.given.truncate(given);
                if matches!(error, Error::Yielded) {
                    self.calls.waits = Some((at, wanted));
                }
                Err(error)
            }
        }
    }

    /// Puts what was given since then where somebody waits for it.
    pub(super) fn place_results(&mut self, at: usize, wanted: u8, since: usize) -> Outcome {
        let count = self.given.len().saturating_sub(since);
        self.end = at + count;
        let wanted = if wanted == OPEN { count } else { usize::from(wanted) };
        self.reach(at + wanted)?;
        let mut given = self.given.drain(since.min(self.given.len())..);
        for place in self.calls.stack.iter_mut().skip(at).take(wanted) {
            *place = given.next().unwrap_or_default();
        }
        Ok(())
    }

    /// Makes the stack long enough.
    pub(super) fn reach(&mut self, length: usize) -> Outcome {
        if length <= self.calls.stack.len() {
            return Ok(());
        }
        if length > STACK_MAX {
            return Err(self.error("stack overflow"));
        }
        self.calls.reach(length);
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

    /// The script itself runs again.
    pub(super) const fn is_script(&mut self) {
        (self.is_direct, self.is_native) = (true, false);
    }

    pub(super) const fn set_direct(&mut self, is_direct: bool) {
        self.is_direct = is_direct;
    }

    /// Whether a function of this program runs, and not the script itself.
    pub(super) const fn is_native(&self) -> bool {
        self.is_native
    }

    pub(super) const fn is_direct(&self) -> bool {
        self.is_direct
    }

    /// Where the script is: `name:line: `. Level 1 is the function that called this one, level 2
    /// the one that called that.
    pub(crate) fn place(&self, level: usize) -> String {
        let frames = &self.calls.frames;
        let above = if self.is_direct { level } else { level.saturating_sub(1) };
        let Some(at) = frames.len().checked_sub(above).filter(|at| *at < frames.len()) else {
            return String::new();
        };
        // Between them may lie a function of this program, which has no lines.
        if frames.iter().skip(at + 1).any(|frame| frame.is_first) {
            return String::new();
        }
        frames.get(at).map_or_else(String::new, |frame| frame.function.code.place(frame.next))
    }

    /// An error with the place of the script.
    pub(crate) fn error(&self, text: &str) -> Error {
        format!("{}{text}", self.place(1)).into()
    }

    /// The line of the script at which the error was raised with which it ended.
    pub(crate) fn failed_at(&self) -> u32 {
        self.failed_at.unwrap_or_default()
    }

    /// Frees what holds itself. To be called when the script has ended.
    pub(crate) fn end(mut self) {
        self.calls = Calls::default();
        self.given.clear();
        for born in std::mem::take(&mut self.born) {
            match born {
                Born::Table(it) => it.upgrade().iter().for_each(|it| it.cut_open()),
                Born::Captured(it) => it.upgrade().iter().for_each(|it| it.set(Value::Nil)),
                Born::Coroutine(it) => it.upgrade().iter().for_each(|it| it.cut_open()),
            }
        }
    }
}

/// Makes a function of a script's text.
///
/// # Errors
/// What is wrong with the text.
pub(crate) fn load(source: &[u8], name: &str) -> Result<Value, String> {
    let code = Code::of(source, name)?;
    Ok(Value::Function(Rc::new(Function::new(code, Box::default()))))
}
