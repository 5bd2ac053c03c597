//! A run on Redis, in its own namespace.
//!
//! | module | purpose |
//! |---|---|
//! | `projection` | all the code that a user of the library writes to share such work |
//! | `stored_data` | the keys that it writes to |
//! | `namespace` | the namespace of those keys |

mod namespace;
mod projection;
mod stored_data;

pub(crate) use namespace::Namespace;
pub(crate) use projection::Projector;
