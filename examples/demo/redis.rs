//! A run on Redis, in its own namespace.
//!
//! | module | purpose |
//! |---|---|
//! | `projection` | all the code that a user of the library writes to share such work |
//! | `books` | the keys that it writes to |
//! | `namespace` | the namespace of those keys |

mod books;
mod namespace;
mod projection;

pub(crate) use namespace::Namespace;
pub(crate) use projection::Projector;
