//! Call stacks, and the coroutines that suspend and resume them.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use super::heap;
use super::value::{Function, Value};

/// The overhead in bytes that is charged to the script's memory use for a coroutine, in addition to
/// its values.
const COROUTINE_OVERHEAD: usize = 256;
/// The initial capacity of the main stack, which most scripts fit.
const INITIAL_REGISTERS: usize = 32;

/// The call frames and registers of a coroutine, or of the main script.
#[derive(Debug, Default)]
pub(super) struct CallStack {
    /// The registers of all active functions, in call order.
    pub(super) stack: Vec<Value>,
    pub(super) frames: Vec<Frame>,
    /// For the `yield` call that suspended this stack: the stack index for its results, and the
    /// number of results that its caller wants. The arguments of the next `resume` become those
    /// results.
    pub(super) pending_yield: Option<(usize, u8)>,
}

/// The state of an active function call.
#[derive(Debug)]
pub(super) struct Frame {
    pub(super) function: Rc<Function>,
    /// The next instruction.
    pub(super) next: usize,
    /// The stack index of the first register.
    pub(super) base: usize,
    /// The stack index for the results, and the number that the caller wants.
    pub(super) results: (usize, u8),
    /// The variable arguments.
    pub(super) varargs: Varargs,
    /// Whether native code made this call, and so waits for it to return.
    pub(super) is_entry: bool,
}

/// The variable arguments of a call. They count towards the script's memory use.
#[derive(Debug, Default)]
pub(super) struct Varargs(Vec<Value>);

impl Varargs {
    pub(super) fn new(values: Vec<Value>) -> Self {
        heap::charge(values.capacity() * size_of::<Value>());
        Self(values)
    }

    pub(super) fn values(&self) -> &[Value] {
        &self.0
    }
}

impl Drop for Varargs {
    fn drop(&mut self) {
        let values = std::mem::take(&mut self.0);
        heap::release(values.capacity() * size_of::<Value>());
        heap::free(values.into_iter());
    }
}

/// The status of a coroutine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Status {
    #[default]
    Suspended,
    Running,
    /// It has resumed another coroutine, and waits for it.
    Normal,
    Dead,
}

/// A coroutine.
#[derive(Debug)]
pub(crate) struct Coroutine {
    /// The call stack, while the coroutine is not running.
    pub(super) calls: RefCell<CallStack>,
    pub(super) status: Cell<Status>,
    /// The body, until the coroutine has started.
    pub(super) function: RefCell<Value>,
}

impl Coroutine {
    pub(super) fn new(function: Value) -> Rc<Self> {
        heap::charge(COROUTINE_OVERHEAD);
        let calls = RefCell::default();
        let status = Cell::default();
        Rc::new(Self { calls, status, function: RefCell::new(function) })
    }

    /// Drops all contents, which breaks any reference cycle through this coroutine.
    pub(super) fn break_cycles(&self) {
        let _calls = self.calls.take();
        let function = self.function.take();
        heap::free(std::iter::once(function));
    }
}

impl Drop for Coroutine {
    fn drop(&mut self) {
        heap::release(COROUTINE_OVERHEAD);
        self.break_cycles();
    }
}

impl CallStack {
    /// Creates the stack of the main script, and charges the memory.
    pub(super) fn for_script() -> Self {
        let stack: Vec<Value> = Vec::with_capacity(INITIAL_REGISTERS);
        heap::charge(stack.capacity() * size_of::<Value>());
        Self { stack, frames: Vec::with_capacity(1), pending_yield: None }
    }

    /// Extends the stack to `length`, and charges the memory.
    pub(super) fn grow(&mut self, length: usize) {
        let before = self.stack.capacity();
        self.stack.resize_with(length, Value::default);
        heap::charge((self.stack.capacity() - before) * size_of::<Value>());
    }
}

impl Drop for CallStack {
    fn drop(&mut self) {
        let stack = std::mem::take(&mut self.stack);
        heap::release(stack.capacity() * size_of::<Value>());
        heap::free(stack.into_iter());
    }
}
