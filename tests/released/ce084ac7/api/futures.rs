//! The auto traits of the futures that this release added, although most signatures don't state
//! them. This file is only compiled.

use std::io::Write;

use coordinator_core::CheckpointStore;
use coordinator_node::export::GroupState;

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

/// The writer needn't be `Sync` or `'static`.
pub fn futures_are_send(output: impl Write + Send) {
    send! {
        CheckpointStore::checkpoint_keyspaces(any::<&dyn CheckpointStore>(), any());
        GroupState::check_move(any(), any());
        GroupState::export(any(), output);
        GroupState::import(any(), any());
        GroupState::mark(any());
        GroupState::move_to(any(), any(), any());
        GroupState::stored_topics(any());
        GroupState::unmark(any());
    }
}

pub fn futures_are_sync() {
    sync! {
        GroupState::check_move(any(), any());
        GroupState::export(any(), Vec::new());
        GroupState::import(any(), any());
        GroupState::move_to(any(), any(), any());
    }
}
