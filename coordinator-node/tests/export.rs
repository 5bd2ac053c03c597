//! Exporting, importing and moving a group.

mod admission;
mod fleet;
mod imports;
mod moves;
mod replacements;
mod secrets;
mod warnings;
