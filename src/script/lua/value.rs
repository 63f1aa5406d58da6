//! Lua values.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use super::code::Code;
use super::coroutine::Coroutine;
use super::table::Table;
use super::text::Text;
use super::vm::{Arguments, Outcome, Vm};
use super::{heap, number};

/// A Lua value.
#[derive(Clone, Debug, Default)]
pub(crate) enum Value {
    /// `nil`.
    #[default]
    Nil,
    /// `true` or `false`.
    Boolean(bool),
    /// A number. Lua 5.1 has only one kind.
    Number(f64),
    /// A string.
    Text(Text),
    /// A table.
    Table(Rc<Table>),
    /// A function that the script defined.
    Function(Rc<Function>),
    /// A native function.
    Native(Rc<Native>),
    /// A coroutine.
    Coroutine(Rc<Coroutine>),
    /// `cjson.null`, which is distinct from `nil`.
    Null,
    /// The cell of a local variable that closures capture. It is never visible to scripts.
    Captured(Rc<Upvalue>),
}

/// A closure: a function that the script defined, with its upvalues.
#[derive(Debug)]
pub(crate) struct Function {
    pub(super) code: Rc<Code>,
    pub(super) captured: Box<[Rc<Upvalue>]>,
}

/// The implementation of a native function. It reads its arguments, and returns results with
/// [`Vm::push_result`].
pub(crate) type NativeFn = fn(&mut Vm<'_>, Arguments<'_>) -> Outcome;

/// A function that is implemented in Rust.
pub(crate) struct Native {
    /// The name in `Debug` output. Error messages use the name at the call site instead.
    pub name: &'static str,
    /// The implementation.
    pub run: NativeFn,
    /// The state that persists between calls.
    pub(crate) upvalues: RefCell<Vec<Value>>,
}

/// A variable that is shared with closures.
#[derive(Debug, Default)]
pub(crate) struct Upvalue {
    value: RefCell<Value>,
    /// Whether the variable outlives the script that created it.
    pub(super) is_kept: Cell<bool>,
}

/// The overhead in bytes that is charged for a function, and for an upvalue.
const FUNCTION_OVERHEAD: usize = 64;
const UPVALUE_OVERHEAD: usize = 48;

impl Value {
    /// Returns whether the value is truthy: anything but `nil` and `false`.
    pub(crate) const fn is_true(&self) -> bool {
        !matches!(self, Self::Nil | Self::Boolean(false))
    }

    /// Returns whether the value is `nil`.
    pub(crate) const fn is_nil(&self) -> bool {
        matches!(self, Self::Nil)
    }

    /// Returns the name of the value's type.
    pub(crate) const fn type_name(&self) -> &'static str {
        match self {
            Self::Nil => "nil",
            Self::Boolean(_) => "boolean",
            Self::Number(_) => "number",
            Self::Text(_) => "string",
            Self::Table(_) => "table",
            Self::Function(_) | Self::Native(_) => "function",
            Self::Coroutine(_) => "thread",
            Self::Null | Self::Captured(_) => "userdata",
        }
    }

    /// Returns whether two values are equal, without consulting metatables.
    pub(crate) fn raw_equals(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Nil, Self::Nil) | (Self::Null, Self::Null) => true,
            (Self::Boolean(one), Self::Boolean(other)) => one == other,
            #[expect(clippy::float_cmp, reason = "this is Lua's `==`")]
            (Self::Number(one), Self::Number(other)) => one == other,
            (Self::Text(one), Self::Text(other)) => one == other,
            _ => self.address().is_some_and(|address| other.address() == Some(address)),
        }
    }

    /// Converts a number or a numeric string to a number.
    pub(crate) fn to_number(&self) -> Option<f64> {
        match self {
            Self::Number(number) => Some(*number),
            Self::Text(text) => number::parse(text),
            _ => None,
        }
    }

    /// Converts a string or a number to a string.
    pub(crate) fn to_text(&self) -> Option<Text> {
        match self {
            Self::Text(text) => Some(text.clone()),
            Self::Number(number) => Some(number::write(*number).into()),
            _ => None,
        }
    }

    /// Returns the address that identifies a reference value, such as a table or a function.
    pub(super) fn address(&self) -> Option<usize> {
        Some(match self {
            Self::Table(table) => Rc::as_ptr(table).addr(),
            Self::Function(function) => Rc::as_ptr(function).addr(),
            Self::Native(native) => Rc::as_ptr(native).addr(),
            Self::Coroutine(coroutine) => Rc::as_ptr(coroutine).addr(),
            Self::Captured(captured) => Rc::as_ptr(captured).addr(),
            _ => return None,
        })
    }

    /// Returns whether dropping this value may drop other values.
    pub(super) fn frees_others(&self) -> bool {
        match self {
            Self::Table(table) => Rc::strong_count(table) == 1,
            Self::Function(function) => Rc::strong_count(function) == 1,
            Self::Native(native) => Rc::strong_count(native) == 1,
            Self::Coroutine(coroutine) => Rc::strong_count(coroutine) == 1,
            Self::Captured(captured) => Rc::strong_count(captured) == 1,
            Self::Nil | Self::Boolean(_) | Self::Number(_) | Self::Text(_) | Self::Null => false,
        }
    }
}

impl From<bool> for Value {
    fn from(value: bool) -> Self {
        Self::Boolean(value)
    }
}

impl From<f64> for Value {
    fn from(number: f64) -> Self {
        Self::Number(number)
    }
}

impl From<usize> for Value {
    #[expect(clippy::cast_precision_loss, reason = "lengths in memory are far below 2^53")]
    fn from(count: usize) -> Self {
        Self::Number(count as f64)
    }
}

impl<T: Into<Text>> From<T> for Value {
    fn from(text: T) -> Self {
        Self::Text(text.into())
    }
}

impl Function {
    pub(super) fn new(code: Rc<Code>, captured: Box<[Rc<Upvalue>]>) -> Self {
        heap::charge(FUNCTION_OVERHEAD + captured.len() * size_of::<Rc<Upvalue>>());
        Self { code, captured }
    }
}

impl Drop for Function {
    fn drop(&mut self) {
        heap::release(FUNCTION_OVERHEAD + self.captured.len() * size_of::<Rc<Upvalue>>());
    }
}

impl Native {
    /// Creates a native function without state.
    pub(crate) fn new(name: &'static str, run: NativeFn) -> Rc<Self> {
        Self::with_upvalues(name, run, Vec::new())
    }

    /// Creates a native function with initial state.
    pub(crate) fn with_upvalues(name: &'static str, run: NativeFn, kept: Vec<Value>) -> Rc<Self> {
        heap::charge(FUNCTION_OVERHEAD + kept.len() * size_of::<Value>());
        Rc::new(Self { name, run, upvalues: RefCell::new(kept) })
    }
}

impl Drop for Native {
    fn drop(&mut self) {
        let kept = std::mem::take(self.upvalues.get_mut());
        heap::release(FUNCTION_OVERHEAD + kept.len() * size_of::<Value>());
        heap::free(kept.into_iter());
    }
}

impl std::fmt::Debug for Native {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name)
    }
}

impl Upvalue {
    pub(super) fn new(value: Value) -> Rc<Self> {
        heap::charge(UPVALUE_OVERHEAD);
        Rc::new(Self { value: RefCell::new(value), is_kept: Cell::new(false) })
    }

    pub(super) fn get(&self) -> Value {
        self.value.borrow().clone()
    }

    pub(super) fn set(&self, value: Value) {
        if self.is_kept.get() {
            heap::note_kept_change();
        }
        let _before = self.value.replace(value);
    }
}

impl Drop for Upvalue {
    fn drop(&mut self) {
        heap::release(UPVALUE_OVERHEAD);
        heap::free(std::iter::once(self.value.take()));
    }
}
