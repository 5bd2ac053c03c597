//! Takes messages out of `fred`'s buffer before it can overflow.
//!
//! `fred` parses a whole burst without yielding, and broadcasts it to a channel that drops the oldest
//! messages. A reader task would fall behind, and a larger channel is preallocated for each of
//! `fred`'s kinds of event. The reader therefore runs in its own waker, as part of each send.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Wake, Waker};

use coordinator_backend_kit::Mutex;
use fred::types::Message;
use futures_util::future::BoxFuture;
use tokio::sync::broadcast::{self, error::RecvError};
use tokio::sync::mpsc;
use tokio::task::coop::unconstrained;

/// `None` stands for messages that were lost.
pub(super) type Messages = mpsc::UnboundedReceiver<Option<Message>>;

/// Moves messages to a new queue, until either side is closed.
pub(super) fn drain(mut buffer: broadcast::Receiver<Message>) -> Messages {
    let (queue, messages) = mpsc::unbounded_channel();
    let read = async move {
        loop {
            let message = tokio::select! {
                biased;
                () = queue.closed() => return,
                received = buffer.recv() => match received {
                    Err(RecvError::Closed) => return,
                    received => received.ok(),
                },
            };
            drop(queue.send(message));
        }
    };
    let reader = InlineTask {
        future: Mutex::new(Some(Box::pin(unconstrained(read)))),
        wakes: AtomicUsize::new(0),
    };
    Arc::new(reader).wake();
    messages
}

/// A future that is polled by the thread that wakes it.
struct InlineTask {
    future: Mutex<Option<BoxFuture<'static, ()>>>,
    /// The wakeups that no poll has covered yet. The caller that increments this from zero does the polling.
    wakes: AtomicUsize,
}

impl Wake for InlineTask {
    fn wake(self: Arc<Self>) {
        if self.wakes.fetch_add(1, Ordering::SeqCst) > 0 {
            return;
        }
        let waker = Waker::from(self.clone());
        let mut covered = 1;
        while covered > 0 {
            let context = &mut Context::from_waker(&waker);
            self.future.lock().take_if(|future| future.as_mut().poll(context).is_ready());
            covered = self.wakes.fetch_sub(covered, Ordering::SeqCst) - covered;
        }
    }
}
