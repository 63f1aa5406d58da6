//! Call stacks, and the coroutines that suspend and resume them.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use super::heap;
use super::value::{Function, Value};

/// The overhead in bytes that is charged for a coroutine, in addition to its values.
// RENAME HEAD COROUTINE_OVERHEAD
const HEAD: usize = 256;

/// The call frames and registers of a coroutine, or of the main script.
#[derive(Debug, Default)]
// RENAME Calls CallStack
pub(super) struct Calls {
    /// The registers of all active functions, in call order.
    pub(super) stack: Vec<Value>,
    pub(super) frames: Vec<Frame>,
    /// The stack index and the wanted number of results of the pending `yield`.
    // RENAME waits pending_yield
    pub(super) waits: Option<(usize, u8)>,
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
    // RENAME rest varargs
    pub(super) rest: Rest,
    /// Whether native code made this call, and so waits for it to return.
    // RENAME is_first is_entry
    pub(super) is_first: bool,
}

/// The variable arguments of a call. They are charged as memory.
#[derive(Debug, Default)]
// RENAME Rest Varargs
pub(super) struct Rest(Vec<Value>);

impl Rest {
    pub(super) fn new(values: Vec<Value>) -> Self {
        heap::take(values.capacity() * size_of::<Value>());
        Self(values)
    }

    pub(super) fn values(&self) -> &[Value] {
        &self.0
    }
}

impl Drop for Rest {
    fn drop(&mut self) {
        let values = std::mem::take(&mut self.0);
        heap::give_back(values.capacity() * size_of::<Value>());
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
    pub(super) calls: RefCell<Calls>,
    pub(super) status: Cell<Status>,
    /// The body, until the coroutine has started.
    pub(super) function: RefCell<Value>,
}

impl Coroutine {
    pub(super) fn new(function: Value) -> Rc<Self> {
        heap::take(HEAD);
        let calls = RefCell::default();
        let status = Cell::default();
        Rc::new(Self { calls, status, function: RefCell::new(function) })
    }

    /// Drops all contents, which breaks any reference cycle through this coroutine.
    // RENAME cut_open break_cycles
    pub(super) fn cut_open(&self) {
        let _calls = self.calls.take();
        let function = self.function.take();
        heap::free(std::iter::once(function));
    }
}

impl Drop for Coroutine {
    fn drop(&mut self) {
        heap::give_back(HEAD);
        self.cut_open();
    }
}

impl Calls {
    /// Extends the stack to `length`, and charges the memory.
    // RENAME reach grow
    pub(super) fn reach(&mut self, length: usize) {
        let before = self.stack.capacity();
        self.stack.resize(length, Value::Nil);
        heap::take((self.stack.capacity() - before) * size_of::<Value>());
    }
}

impl Drop for Calls {
    fn drop(&mut self) {
        let stack = std::mem::take(&mut self.stack);
        heap::give_back(stack.capacity() * size_of::<Value>());
        heap::free(stack.into_iter());
    }
}
