//! Checks the documentation against the code, and the code against its layering rules.

mod boundaries;
mod citations;
mod documents;
mod layers;
