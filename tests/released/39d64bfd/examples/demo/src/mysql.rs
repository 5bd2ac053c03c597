//! Runs the demo in temporary MySQL or MariaDB tables.
//!
//! | module | purpose |
//! |---|---|
//! | `projection` | the application code, as you would write it |
//! | `stored_data` | the table that it writes to |
//! | `tables` | creates and drops the tables |

mod projection;
mod stored_data;
mod tables;

pub(crate) use projection::Projector;
pub(crate) use tables::Tables;
