//! The auto traits of the futures that this release added, although most signatures don't state
//! them. This file is only compiled.

use coordinator_node::export::GroupState;
use coordinator_node::postgres::{EventTable, Probe};
use coordinator_node::{ScheduleControl, ScheduleSet};

/// Awaits each call in an async block. That is stricter than checking the future itself, because
/// the compiler must then prove `Send` for all lifetimes.
macro_rules! send {
    ($($call:expr;)*) => {
        fn send(_: impl Future + Send) {}
        $(send(async { $call.await; });)*
    };
}

macro_rules! sync {
    ($($call:expr;)*) => {
        fn sync(_: impl Future + Sync) {}
        $(sync($call);)*
    };
}

fn any<T>() -> T {
    unreachable!("this file is only compiled")
}

pub fn futures_are_send() {
    send! {
        EventTable::wait_for_rows(any(), any());
        GroupState::moved_to(any());
        GroupState::plan_move(any(), any());
        Probe::pgpool_version(any());
        ScheduleControl::is_listed(any());
        ScheduleSet::run(any(), async |_| Ok(()));
    }
}

pub fn futures_are_sync() {
    sync! {
        EventTable::wait_for_rows(any(), any());
        GroupState::plan_move(any(), any());
        Probe::pgpool_version(any());
        ScheduleControl::is_listed(any());
        ScheduleSet::run(any(), async |_| Ok(()));
    }
}

pub fn futures_are_static(set: ScheduleSet) -> impl Future + Send + 'static {
    set.run(async |_| Ok(()))
}
