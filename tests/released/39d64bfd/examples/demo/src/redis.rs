//! Runs the demo in a temporary Redis namespace.
//!
//! | module | purpose |
//! |---|---|
//! | `projection` | the application code, as you would write it |
//! | `stored_data` | the keys that it writes to |
//! | `namespace` | the namespace of those keys |

mod namespace;
mod projection;
mod stored_data;

pub(crate) use namespace::Namespace;
pub(crate) use projection::Projector;
