//! The manual. It lives beside the code so that both change together.
//!
//! | to | read |
//! |---|---|
//! | write an application | [`clients`], [`commands`], [`guarantees`] |
//! | run a cluster | [`operations`], [`migrating`], [`upgrading`], [`monitoring`], [`security`], [`performance`] |
//! | look up a name | [`settings`], [`metrics`], [`glossary`] |
//! | change the code | [`architecture`], [`protocol`], [`transactions`], [`decisions`], [`testing`] |

#[doc = include_str!("clients.md")]
pub mod clients {}

#[doc = include_str!("commands.md")]
pub mod commands {}

#[doc = include_str!("guarantees.md")]
pub mod guarantees {}

#[doc = include_str!("operations.md")]
pub mod operations {}

#[doc = include_str!("migrating.md")]
pub mod migrating {}

#[doc = include_str!("upgrading.md")]
pub mod upgrading {}

#[doc = include_str!("monitoring.md")]
pub mod monitoring {}

#[doc = include_str!("security.md")]
pub mod security {}

#[doc = include_str!("performance.md")]
pub mod performance {}

#[doc = include_str!("settings.md")]
pub mod settings {}

#[doc = include_str!("metrics.md")]
pub mod metrics {}

#[doc = include_str!("glossary.md")]
pub mod glossary {}

#[doc = include_str!("architecture.md")]
pub mod architecture {}

#[doc = include_str!("protocol.md")]
pub mod protocol {}

#[doc = include_str!("transactions.md")]
pub mod transactions {}

#[doc = include_str!("decisions.md")]
pub mod decisions {}

#[doc = include_str!("testing.md")]
pub mod testing {}
