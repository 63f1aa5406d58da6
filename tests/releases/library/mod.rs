//! Programs written against the crate root of earlier releases still compile and run.
//!
//! Each file compiles against the releases that it names. Do not adapt one to a change of the
//! library: that it needs a change means that an embedding program would, too.

mod both;
mod only_83c2581;
mod only_cc93d0a;
