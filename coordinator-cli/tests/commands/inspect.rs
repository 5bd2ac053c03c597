//! End-to-end tests of the operator commands against in-process nodes.

mod crontabs;
mod failing_leaders;
mod fixture;
mod foreign_urls;
mod items;
mod leaderless;
mod limits;
mod live;
mod live_schedules;
mod logins;
mod mistakes;
mod old_schema;
mod page;
mod pgpool;
mod placement;
mod read_only;
mod read_only_sqlite;
mod retention;
mod scene;
mod schedule_sets;
mod schedules;
mod sources;
mod store;
mod stores;
mod transfers;
mod unhealthy;
