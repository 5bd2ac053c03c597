//! Cross-crate tests, tests of the documentation, the simulation, the test servers and the soak test.

pub mod effects;
#[cfg(feature = "servers")]
pub mod servers;
pub mod sim;
#[cfg(all(unix, feature = "servers"))]
pub mod soak;

pub mod models;

/// The programs of the page on other languages.
#[cfg(doctest)]
#[doc = include_str!("../../docs/other-languages.md")]
mod other_languages {}

/// The programs of the README.
#[cfg(doctest)]
#[doc = include_str!("../../README.md")]
mod readme {}

/// The programs of the guide for authors of backends.
#[cfg(doctest)]
#[doc = include_str!("../../docs/your-own-backend.md")]
mod your_own_backend {}
