//! Commands (`gather`), scripts (`script`) and `MULTI` (`exec`) over several slots at cluster level
//! 1.
//!
//! Nodes of that level know neither key locks nor ledgers, so nothing here is atomic across slots.
//! This folder goes away with the support for level 1.

mod exec;
mod gather;
mod script;
