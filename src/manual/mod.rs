//! The manual. It lives beside the code so that both change together.
//!
//! | to | read |
//! |---|---|
//! | write an application | [`clients`], [`commands`], [`guarantees`] |
//! | run a cluster | [`operations`], [`migrating`], [`upgrading`], [`monitoring`], [`security`], [`performance`] |
//! | look up a name | [`verbs`], [`settings`], [`metrics`], [`glossary`] |
//! | change the code | [`architecture`], [`membership`], [`protocol`], [`routing`], [`transactions`], [`decisions`], [`testing`] |

/// Declares a module for each page.
macro_rules! pages {
    ($($page:ident)*) => {$(
        #[doc = include_str!(concat!(stringify!($page), ".md"))]
        #[doc = include_str!("links.html")]
        pub mod $page {}
    )*};
}

pages! {
    clients commands guarantees
    operations migrating upgrading monitoring security performance
    verbs settings metrics glossary
    architecture membership protocol routing transactions decisions testing
}
