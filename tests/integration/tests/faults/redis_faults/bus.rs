//! Bus scenarios (B).

mod disconnects;
mod large;
mod many_topics;
mod permissions;
mod publishers;
mod streams;
