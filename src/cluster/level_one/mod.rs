//! Commands (`gather`), scripts (`script`) and `MULTI` (`exec`) over several slots at cluster level
//! 1.
//!
//! Nodes of that level know neither key locks nor ledgers, so nothing here is atomic across slots.
//! This folder will be removed when level 1 is no longer supported.

mod exec;
mod gather;
mod script;
