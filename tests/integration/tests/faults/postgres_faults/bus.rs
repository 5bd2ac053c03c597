//! Bus scenarios (B).

mod commits;
mod schemas;
