//! Runs a shard's topic consumer for the host.
//!
//! The consumer borrows the shard's guard, and a handoff waits for that guard. It therefore lives in
//! a task that ends with the lease, even if the host never closes the stream.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use coordinator_node::__private::{consume_with_json_checkpoint, next_until};
use coordinator_node::{Bytes, Incoming, Topic, TopicConsumer};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use crate::error::Error;
use crate::leases::{Guard, HeldLease, requires};

type Next = Result<Option<Incoming<Bytes>>, Error>;

pub(crate) struct Consumer {
    held: Arc<HeldLease>,
    requests: mpsc::Sender<oneshot::Sender<Next>>,
}

impl Consumer {
    /// Starts the task, which reports any failure to subscribe in its first reply.
    pub(crate) fn start(
        held: Arc<HeldLease>,
        topic: Topic,
        save_every: Duration,
        closed: CancellationToken,
    ) -> Self {
        let (requests, received) = mpsc::channel(1);
        let serve =
            closed.run_until_cancelled_owned(serve(held.clone(), topic, save_every, received));
        tokio::spawn(held.ended.clone().run_until_cancelled_owned(serve));
        Self { held, requests }
    }

    /// Marks the previous item as handled, and returns the next item, or `None` at the end.
    pub(crate) async fn next(&self) -> Next {
        let (reply, next) = oneshot::channel();
        // If the task has ended, this drops `reply`.
        self.requests.send(reply).await.ok();
        next.await.unwrap_or_else(|_| self.held.lease().map(|_| None))
    }
}

async fn serve(
    held: Arc<HeldLease>,
    topic: Topic,
    save_every: Duration,
    mut requests: mpsc::Receiver<oneshot::Sender<Next>>,
) {
    let guard = held.guard();
    let mut consumer = match guard.as_deref() {
        Ok(Guard::Shard(shard)) => {
            let consumer = consume_with_json_checkpoint(shard, &topic).await;
            consumer.map(|it| it.save_every(save_every)).map_err(Error::from)
        }
        Ok(_) => Err(requires("a shard")),
        Err(error) => Err(error.clone()),
    };
    while let Some(reply) = requests.recv().await {
        let next = match &mut consumer {
            Ok(consumer) => advance(&held, consumer).await,
            Err(error) => Err(error.clone()),
        };
        reply.send(held.lease().and(next)).ok();
    }
}

async fn advance(held: &HeldLease, consumer: &mut TopicConsumer<'_, Bytes>) -> Next {
    // The node doesn't know when the host stops a service, and that must not skip the save.
    let stop = async { drop(held.until_drain(pending::<()>()).await) };
    Ok(Box::pin(next_until(consumer, stop)).await?)
}
