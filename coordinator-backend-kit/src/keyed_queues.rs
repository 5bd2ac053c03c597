//! Queues a process's own callers, so that only the first one sends requests to the store.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::mutex::Mutex;

#[derive(Debug, Default)]
struct Queue {
    turn: Arc<tokio::sync::Mutex<()>>,
    callers: usize,
}

/// FIFO queues by name. A queue only exists while it has callers.
#[derive(Debug)]
pub(crate) struct KeyedQueues<K>(Mutex<BTreeMap<K, Queue>>);

impl<K> Default for KeyedQueues<K> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Ord + Clone> KeyedQueues<K> {
    /// Runs `call` once every earlier call with this name has finished or been canceled.
    pub(crate) async fn run<T>(&self, name: K, call: impl Future<Output = T>) -> T {
        let turn = {
            let mut queues = self.0.lock();
            let queue = queues.entry(name.clone()).or_default();
            queue.callers += 1;
            queue.turn.clone()
        };
        let _caller = Caller { queues: self, name };
        let _turn = turn.lock().await;
        call.await
    }
}

struct Caller<'a, K: Ord> {
    queues: &'a KeyedQueues<K>,
    name: K,
}

impl<K: Ord> Drop for Caller<'_, K> {
    fn drop(&mut self) {
        let mut queues = self.queues.0.lock();
        if let Some(queue) = queues.get_mut(&self.name)
            && queue.callers > 1
        {
            queue.callers -= 1;
        } else {
            queues.remove(&self.name);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_queue_lasts_until_its_last_caller_is_gone() {
        let queues = KeyedQueues::<String>::default();
        let runs = |name: &str| queues.run(name.into(), async {}).now_or_never().is_some();
        let mut first = Box::pin(queues.run("a".into(), pending::<()>()));
        assert!(first.as_mut().now_or_never().is_none());
        assert_eq!(["a", "a", "b"].map(runs), [false, false, true]);
        drop(first);
        assert!(queues.0.lock().is_empty());
    }
}
