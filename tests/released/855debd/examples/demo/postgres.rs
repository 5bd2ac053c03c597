//! A run on Postgres, in its own schema.
//!
//! | module | purpose |
//! |---|---|
//! | `projection` | all the code that a user of the library writes to share such work |
//! | `stored_data`, `schema` | the tables, and the schema that they are in |

mod projection;
mod schema;
mod stored_data;

pub(crate) use projection::Projector;
pub(crate) use schema::Schema;
