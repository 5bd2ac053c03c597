//! Tests `coordinator cron`.

mod bookkeeping;
mod files;
pub(crate) mod fixture;
mod load;
mod on_call;
mod output;
mod reloads;
mod rollouts;
