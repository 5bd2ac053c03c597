//! The auto traits of the futures that this release added, although most signatures don't state
//! them. This file is only compiled.

use coordinator_node::export::GroupState;
use coordinator_node::postgres::{Batch, ClaimedBatch};
use coordinator_node::{Batches, OwnedShard, TopicConsumer};
use sqlx::{Postgres, Transaction};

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
        Batch::claim_in(any(), any::<&mut Transaction<'static, Postgres>>());
        Batches::next(any());
        ClaimedBatch::save_in(any(), any::<&mut Transaction<'static, Postgres>>());
        GroupState::plan_import(any(), any());
        OwnedShard::consume::<String>(any(), any());
        TopicConsumer::<String>::next(any());
        TopicConsumer::<String>::save(any());
    }
}

pub fn futures_are_sync() {
    sync! {
        Batches::next(any());
        GroupState::plan_import(any(), any());
        TopicConsumer::<String>::next(any());
        TopicConsumer::<String>::save(any());
    }
}
