//! The common fault scenarios that apply to MySQL, which has no wait queue or durable bus.
//! Connection errors are tested in `coordinator-mysql`.

#[path = "../common/on_servers/bus_cuts.rs"]
mod bus_cuts;
#[path = "../common/on_servers/cut_off.rs"]
mod cut_off;
#[path = "../common/on_servers/cuts.rs"]
mod cuts;
#[path = "../common/on_servers/demoted.rs"]
mod demoted;
#[path = "../common/on_servers/effects.rs"]
mod effects;
mod extended;
mod kit;
mod load;
#[path = "../common/on_servers/shard_cuts.rs"]
mod shard_cuts;
#[path = "../common/on_servers/shutdown.rs"]
mod shutdown;

use self::extended::common;
