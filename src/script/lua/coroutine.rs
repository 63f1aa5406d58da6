//! Coroutines: a stack of calls that can be left and gone on with.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use super::heap;
use super::value::{Function, Value};

/// Bytes of a coroutine beside its values.
const HEAD: usize = 256;

/// The calls of a coroutine, or of the script itself, with their values.
#[derive(Debug, Default)]
pub(super) struct Calls {
    /// The registers of all functions that were called, one behind the other.
    pub(super) stack: Vec<Value>,
    pub(super) frames: Vec<Frame>,
    /// Where the results of what it waits for go, and how many are wanted.
    pub(super) waits: Option<(usize, u8)>,
}

/// A function that runs.
#[derive(Debug)]
pub(super) struct Frame {
    pub(super) function: Rc<Function>,
    /// The next instruction.
    pub(super) next: usize,
    /// Where its registers begin.
    pub(super) base: usize,
    /// Where its results go, and how many are wanted.
    pub(super) results: (usize, u8),
    /// The arguments that have no name.
    pub(super) rest: Rest,
    /// Whether a function of this program waits for it.
    pub(super) is_first: bool,
}

/// Arguments that have no name; they count as memory.
#[derive(Debug, Default)]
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

/// What a coroutine does at the moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Status {
    #[default]
    Suspended,
    Running,
    /// It waits for another one that it has resumed.
    Normal,
    Dead,
}

/// A coroutine.
#[derive(Debug)]
pub(crate) struct Coroutine {
    /// Its calls while it does not run.
    pub(super) calls: RefCell<Calls>,
    pub(super) status: Cell<Status>,
    /// What it runs, until it has begun.
    pub(super) function: RefCell<Value>,
}

impl Coroutine {
    pub(super) fn new(function: Value) -> Rc<Self> {
        heap::take(HEAD);
        let (calls, status) = (RefCell::default(), Cell::default());
        Rc::new(Self { calls, status, function: RefCell::new(function) })
    }

    /// Forgets everything, also what holds the coroutine itself.
    pub(super) fn cut_open(&self) {
        let (_calls, function) = (self.calls.take(), self.function.take());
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
    /// Makes the stack longer.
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
