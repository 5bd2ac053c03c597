//! The auto traits and lifetimes of the futures that this release added, although most signatures
//! don't state them. This file is only compiled.

use std::cell::Cell;
use std::pin::Pin;

use coordinator_conformance as conformance;
use coordinator_node::{self as node, mysql, postgres, redis};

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

type Work<E> = Pin<Box<dyn Future<Output = Result<(), E>> + Send>>;

/// Returns a future that is `Send` but not `Sync`.
fn work() -> Work<anyhow::Error> {
    any()
}

/// Returns a closure that is `Send` but not `Sync`.
fn closure<T, E>() -> impl Fn(T) -> Work<E> + Clone + Send {
    let calls = Cell::new(0);
    move |_| {
        calls.set(1);
        any()
    }
}

async fn ready() -> anyhow::Result<()> {
    Ok(())
}

pub fn futures_are_send(driver: impl mysql::FenceDriver<Error: Send>) {
    send! {
        mysql::Fence::fenced_transaction(any::<&node::Leadership>(), any(), async |_| work().await);
        conformance::proxy::Proxy::silence(any());
        mysql::FenceStatement::run(any(), driver);
        node::Election::run_typed(any(), closure::<_, anyhow::Error>());
        node::Items::run_typed(any(), |_| work());
        node::Lock::run_typed(any(), closure::<_, anyhow::Error>());
        node::Lock::try_run_typed(any(), closure::<_, anyhow::Error>());
        node::MultiLock::run_typed(any(), closure::<_, anyhow::Error>());
        node::MultiLock::try_run_typed(any(), closure::<_, anyhow::Error>());
        node::Placement::delete_checkpoint(any(), "name", "name");
        node::ScheduleControl::cancel(any());
        node::Semaphore::run_typed(any(), closure::<_, anyhow::Error>());
        node::Semaphore::try_run_typed(any(), closure::<_, anyhow::Error>());
        node::Sharding::run_dense_typed(any(), |_| work());
        node::Sharding::run_typed(any(), |_| work());
        postgres::Fence::fenced_transaction(any::<&node::Leadership>(), any(), async |_| work().await);
        redis::Probe::store_status(any(), any());
    }
}

/// These were only `Send` for other error types.
pub fn futures_with_a_boxed_error_are_send() {
    send! {
        node::Election::run_with_error(any(), closure::<_, node::BoxError>());
        node::Lock::run_with_error(any(), closure::<_, node::BoxError>());
        node::Lock::try_run_with_error(any(), closure::<_, node::BoxError>());
        node::MultiLock::run_with_error(any(), closure::<_, node::BoxError>());
        node::MultiLock::try_run_with_error(any(), closure::<_, node::BoxError>());
        node::Schedule::run_with_error(any(), closure::<_, node::BoxError>());
        node::Semaphore::run_with_error(any(), closure::<_, node::BoxError>());
        node::Semaphore::try_run_with_error(any(), closure::<_, node::BoxError>());
    }
}

pub fn futures_are_sync() {
    sync! {
        node::Election::run_typed(any(), |_| ready());
        node::Lock::run_typed(any(), |_| ready());
        node::Lock::try_run_typed(any(), |_| ready());
        node::MultiLock::run_typed(any(), |_| ready());
        node::MultiLock::try_run_typed(any(), |_| ready());
        node::Semaphore::run_typed(any(), |_| ready());
        node::Semaphore::try_run_typed(any(), |_| ready());
    }
}

/// These futures outlive everything that their calls borrow.
pub fn futures_can_be_spawned(node: &node::Node, name: &str) {
    use tokio::spawn;

    spawn(node.election(name).run_typed(|_| work()));
    macro_rules! spawn_each_method {
        ($($lock:expr),*) => {$(
            spawn($lock.run_typed(|_| work()));
            spawn($lock.try_run_typed(|_| work()));
        )*};
    }
    spawn_each_method!(node.lock(name), node.locks([name]), node.semaphore(name, 1));
    spawn(node.sharding(name).run_typed(|_| work()));
    spawn(node.sharding(name).run_dense_typed(|_| work()));
    spawn(node.items(name, [name]).run_typed(|_| work()));
}
