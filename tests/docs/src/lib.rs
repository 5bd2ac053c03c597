//! Compiles the programs in the README and the manual as doctests. The tests in `tests/` check links, rule
//! citations and module layering.

pub mod tree;

/// The programs of the page on other languages.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/other-languages.md")]
mod other_languages {}

/// The programs of the README.
#[cfg(doctest)]
#[doc = include_str!("../../../README.md")]
mod readme {}

/// The programs of the guide for authors of backends.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/your-own-backend.md")]
mod your_own_backend {}
