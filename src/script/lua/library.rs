//! The environment of every script: the global table and the string methods.

use std::rc::Rc;

use super::heap;
use super::table::Table;
use super::text::Text;
use super::value::{Native, NativeFn, Value};

/// An event that a metatable can handle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MetaEvent {
    /// A read of a missing key.
    Index,
    /// An assignment to a missing key.
    NewIndex,
    /// The value is called.
    Call,
    /// `+`
    Add,
    /// `-`
    Subtract,
    /// `*`
    Multiply,
    /// `/`
    Divide,
    /// `%`
    Modulo,
    /// `^`
    Power,
    /// Unary `-`
    Minus,
    /// `..`
    Concat,
    /// `==`
    Equal,
    /// `<`
    Less,
    /// `<=`
    LessEqual,
    /// A conversion by `tostring`.
    Text,
    /// A call of `getmetatable`, which returns the metatable's `__metatable` field, if that is set,
    /// instead of the metatable.
    Metatable,
}

const EVENTS: [&str; 16] = [
    "__index",
    "__newindex",
    "__call",
    "__add",
    "__sub",
    "__mul",
    "__div",
    "__mod",
    "__pow",
    "__unm",
    "__concat",
    "__eq",
    "__lt",
    "__le",
    "__tostring",
    "__metatable",
];

/// The functions and tables available to every script. They are reused between scripts, so they are
/// read-only.
#[derive(Debug)]
pub(crate) struct Library {
    /// The global table.
    pub(crate) globals: Rc<Table>,
    /// The metatable of strings.
    pub(crate) string_metatable: Rc<Table>,
    events: [Text; EVENTS.len()],
    /// `math.random`, which keeps the state of its generator.
    random: Option<Rc<Native>>,
}

impl Library {
    /// Creates the Lua 5.1 library, without the functions that access the system. `seed` makes this
    /// thread's table hashes unpredictable.
    pub(crate) fn new(seed: u64) -> Self {
        heap::seed(seed);
        let globals = Table::new(0);
        let of_text = Table::new(0);
        let mut library = Self {
            globals,
            string_metatable: of_text,
            events: EVENTS.map(Text::from),
            random: None,
        };
        super::base::add(&library);
        library.random = Some(super::maths::add(&library));
        super::tables::add(&library);
        super::strings::add(&library);
        super::coroutines::add(&library);
        library
    }

    /// Creates an environment that has only the string methods of this one.
    pub(crate) fn without_globals(&self) -> Self {
        Self {
            globals: Table::new(0),
            string_metatable: Rc::clone(&self.string_metatable),
            events: self.events.clone(),
            random: None,
        }
    }

    /// Seeds `math.random`.
    pub(crate) fn seed_random(&self, seed: u64) {
        self.random.iter().for_each(|generator| super::maths::seed_random(generator, seed));
    }

    /// Adds a global table of functions.
    pub(crate) fn add(&self, name: &str, functions: &[(&'static str, NativeFn)]) -> Rc<Table> {
        let table = Table::new(0);
        for (name, run) in functions {
            table.define(name, Value::Native(Native::new(name, *run)));
        }
        self.globals.define(name, Value::Table(Rc::clone(&table)));
        table
    }

    /// Makes the library read-only for scripts. This includes the global table, because that is the
    /// value of its own `_G` field.
    pub(crate) fn protect(&self) {
        let globals = &self.globals;
        let mut key = Value::Nil;
        while let Some((next, value)) = globals.next(&key).filter(|(next, _)| !next.is_nil()) {
            if let Value::Table(table) = value {
                table.protect();
            }
            key = next;
        }
        self.string_metatable.protect();
        globals.metatable().iter().for_each(|metatable| metatable.protect());
    }

    /// Returns the metatable key for an event.
    pub(super) fn name_of(&self, event: MetaEvent) -> &Text {
        let [first, ..] = &self.events;
        self.events.get(event as usize).unwrap_or(first)
    }
}
