//! Tests `coordinator cron`.

mod files;
mod fixture;
mod load;
mod on_call;
mod reloads;
