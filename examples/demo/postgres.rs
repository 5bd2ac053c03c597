//! A run on Postgres, in its own schema.
//!
//! | module | purpose |
//! |---|---|
//! | `projection` | all the code that a user of the library writes to share such work |
//! | `books`, `schema` | the tables, and the schema that they are in |

mod books;
mod projection;
mod schema;

pub(crate) use projection::Projector;
pub(crate) use schema::Schema;
