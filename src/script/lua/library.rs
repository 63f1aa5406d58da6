//! What every script finds: the global table, and the methods of strings.

use std::rc::Rc;

use super::heap;
use super::table::Table;
use super::text::Text;
use super::value::{Native, Run, Value};

/// What a metatable may say about a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// What is not there.
    Index,
    /// What is set and was not there.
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
    /// `-` in front of it.
    Minus,
    /// `..`
    Concat,
    /// `==`
    Equal,
    /// `<`
    Less,
    /// `<=`
    LessEqual,
    /// Its text.
    Text,
    /// What is told in the place of the metatable.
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

/// The functions and tables that every script has. They stay from script to script: none can change
/// them.
#[derive(Debug)]
pub(crate) struct Library {
    /// The global table.
    pub globals: Rc<Table>,
    /// What strings have in the place of a metatable.
    pub of_text: Rc<Table>,
    events: [Text; EVENTS.len()],
    /// `math.random`, which keeps the state of its generator.
    random: Option<Rc<Native>>,
}

impl Library {
    /// The library of Lua 5.1, without what reaches out of a script. The seed makes the hashes of
    /// this thread's tables hard to foresee.
    pub(crate) fn new(seed: u64) -> Self {
        heap::seed(seed);
        let globals = Table::new(0);
        let of_text = Table::new(0);
        let mut library = Self { globals, of_text, events: EVENTS.map(Text::from), random: None };
        super::base::add(&library);
        library.random = Some(super::maths::add(&library));
        super::tables::add(&library);
        super::strings::add(&library);
        super::coroutines::add(&library);
        library
    }

    /// Makes `math.random` return the numbers that follow from a seed.
    pub(crate) fn seed_random(&self, seed: u64) {
        self.random.iter().for_each(|generator| super::maths::seed_random(generator, seed));
    }

    /// Adds a table of functions under a name.
    pub(crate) fn add(&self, name: &str, functions: &[(&'static str, Run)]) -> Rc<Table> {
        let table = Table::new(0);
        for (name, run) in functions {
            table.define(name, Value::Native(Native::new(name, *run)));
        }
        self.globals.define(name, Value::Table(Rc::clone(&table)));
        table
    }

    /// From now on no script can change what is here.
    pub(crate) fn protect(&self) {
        let (globals, mut key) = (&self.globals, Value::Nil);
        while let Some((next, value)) = globals.next(&key).filter(|(next, _)| !next.is_nil()) {
            if let Value::Table(table) = value {
                table.protect();
            }
            key = next;
        }
        self.of_text.protect();
        globals.metatable().iter().for_each(|metatable| metatable.protect());
    }

    /// The name of an event in a metatable.
    pub(super) fn name_of(&self, event: Event) -> &Text {
        let [first, ..] = &self.events;
        self.events.get(event as usize).unwrap_or(first)
    }
}
