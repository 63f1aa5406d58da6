//! Programs written against the crate root of earlier releases still compile and run.
//!
//! Each file compiles against the releases that its first comment names by commit. Adapt a file
//! only by an upgrade step of the changelog: the programs that embed the library need the same
//! change.

mod both;
mod only_2094779;
mod only_3a20b70;
mod only_4597a9d;
mod only_52cd4e5;
mod only_83c2581;
mod only_948f281;
mod only_cc93d0a;
