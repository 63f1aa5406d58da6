//! The manual. It lives beside the code so that both change together.
//!
//! | to | read |
//! |---|---|
//! | write an application | [`clients`], [`commands`], [`guarantees`], [`embedding`] |
//! | run a cluster | [`operations`], [`migrating`], [`upgrading`], [`monitoring`], [`security`], [`performance`] |
//! | look up a name | [`verbs`], [`settings`], [`metrics`], [`glossary`] |
//! | change the code | [`architecture`], [`membership`], [`protocol`], [`routing`], [`transactions`], [`decisions`], [`testing`] |

/// Declares a module for each page. Only rustdoc reads the pages, so an edit rebuilds nothing.
macro_rules! pages {
    ($($page:ident)*) => {$(
        #[cfg_attr(doc, doc = include_str!(concat!(stringify!($page), ".md")))]
        #[cfg_attr(doc, doc = include_str!("links.html"))]
        #[cfg_attr(not(doc), doc = "A page of the manual.")]
        pub mod $page {}
    )*};
}

/// Runs the README's Rust example as a test.
#[cfg(doctest)]
#[doc = include_str!("../../README.md")]
mod readme {}

pages! {
    clients commands guarantees embedding
    operations migrating upgrading monitoring security performance
    verbs settings metrics glossary
    architecture membership protocol routing transactions decisions testing
}
