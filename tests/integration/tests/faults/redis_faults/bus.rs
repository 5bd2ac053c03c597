//! Bus scenarios (B).

mod disconnects;
mod large;
mod permissions;
mod publishers;
mod streams;
