//! B: the bus.

mod cuts;
mod large;
mod publishers;
mod rights;
mod streams;
