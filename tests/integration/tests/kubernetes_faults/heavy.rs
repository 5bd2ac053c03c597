//! The API server uses enough CPU to make other tests miss their TTLs.

#[path = "../faults/common/on_servers/cut_off.rs"]
mod cut_off;
#[path = "../faults/common/on_servers/cuts.rs"]
mod cuts;
mod extended;
mod kit;
#[path = "../faults/common/on_servers/shard_cuts.rs"]
mod shard_cuts;
#[path = "../faults/common/on_servers/shutdown.rs"]
mod shutdown;

use self::extended::common;
