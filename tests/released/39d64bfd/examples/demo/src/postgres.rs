//! Runs the demo in a temporary Postgres schema.
//!
//! | module | purpose |
//! |---|---|
//! | `projection` | the application code, as you would write it |
//! | `stored_data`, `schema` | the tables and their schema |

mod projection;
mod schema;
mod stored_data;

pub(crate) use projection::Projector;
pub(crate) use schema::Schema;
