//! Replaces the listener behind a pooler. One task reads everything that the process is waiting
//! for, and wakes the waiters of whatever has changed (P31).

mod watches;

use std::sync::{Arc, Weak};

use coordinator_backend_kit::__private::Closer;
use coordinator_backend_kit::{Mutex, NotificationWaiter};
use futures_util::future::OptionFuture;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::task::AbortOnDropHandle;
use tracing::debug;
use uuid::Uuid;

pub(crate) use self::watches::Subject;
use self::watches::{Reading, Watches};
use super::Connections;
use crate::polling::SHORTEST_DELAY;
use crate::query::{Param, ReadColumn as _, column};
use crate::store_error::StoreError;

/// The number of subjects per statement, which keeps a poll from delaying renewals.
const MAX_BATCH: usize = 500;

/// Returns a [`Reading`] for each subject that exists. An ID matches a row in only one of the
/// tables. Unlike `wait_for_lease`, this takes no locks and writes nothing.
const POLL: &str = "with polled as (\
        select * from unnest($1, $2, $3) with ordinality as a (id, instance, attempt, place)) \
    select a.place, g.members, g.reports, 0::int, false \
        from polled as a join {schema}.member_group as g on g.id = a.id \
    union all select a.place, d.epoch, 0, 0, false \
        from polled as a join {schema}.assignment as d on d.id = a.id \
    union all select a.place, r.token, (r.released or r.expires_at <= clock_timestamp())::int, \
            (select count(*)::int from (select from {schema}.lease_waiter as o \
                where o.id = a.id and o.since < w.since and o.called_at is null \
                    and o.until > now() limit 100) as ahead), \
            (w.called_at is not null or case when r.released \
                then r.next is null or r.released_at + interval '1 second' <= clock_timestamp() \
                else r.expires_at <= clock_timestamp() end) is true \
        from polled as a join {schema}.row_lease as r on r.id = a.id \
        left join {schema}.lease_waiter as w \
            on (w.id, w.instance, w.attempt) = (a.id, a.instance, a.attempt)";

/// Polls the subjects that have waiters. It sends nothing while there are none.
pub(crate) struct Poller {
    shared: Arc<Shared>,
    _task: AbortOnDropHandle<()>,
}

#[derive(Default)]
struct Shared {
    watches: Mutex<Watches>,
    waiter_added: Notify,
}

impl Poller {
    pub(super) fn start(connections: Weak<Connections>, closer: &Closer) -> Self {
        let shared = Arc::<Shared>::default();
        let task = closer.while_open({
            let shared = shared.clone();
            move || run(shared.clone(), connections.clone())
        });
        Self { shared, _task: AbortOnDropHandle::new(tokio::spawn(task)) }
    }

    /// Returns a waiter for changes to `subject` from now on. It may be woken spuriously.
    pub(crate) fn watch(&self, subject: Subject) -> NotificationWaiter {
        let waiter = self.shared.watches.lock().add(subject, Instant::now());
        self.shared.waiter_added.notify_one();
        waiter
    }

    /// Records the number of live members, all of which poll after a change to the group.
    pub(crate) fn set_group_size(&self, group: Uuid, members: usize) {
        self.shared.watches.lock().set_group_size(group, members, Instant::now());
    }
}

async fn run(shared: Arc<Shared>, connections: Weak<Connections>) {
    loop {
        let next_poll = shared.watches.lock().next_poll();
        tokio::select! {
            // No new subject is due any sooner, and more of them may follow.
            () = shared.waiter_added.notified() => sleep(SHORTEST_DELAY).await,
            Some(()) = OptionFuture::from(next_poll.map(sleep_until)) => {}
        }
        let due = shared.watches.lock().due(Instant::now());
        for subjects in due.chunks(MAX_BATCH) {
            let Some(connections) = connections.upgrade() else {
                return;
            };
            let readings = read(&connections, subjects).await;
            let mut watches = shared.watches.lock();
            match readings {
                Ok(readings) => watches.polled(subjects, &readings, Instant::now()),
                Err(error) => {
                    debug!(%error, "cannot poll for changes");
                    watches.failed(subjects, Instant::now());
                }
            }
        }
    }
}

/// Returns one reading per subject, in order.
async fn read(connections: &Connections, subjects: &[Subject]) -> Result<Vec<Reading>, StoreError> {
    let parameters: [&dyn Param; _] = [
        &column(subjects, |subject| subject.id()),
        &column(subjects, |subject| subject.claim().instance),
        &column(subjects, |subject| subject.claim().attempt),
    ];
    let mut readings = vec![Reading::default(); subjects.len()];
    for row in connections.call(POLL, &parameters).await? {
        let place: i64 = row.read(0)?;
        let reading = Reading {
            version: (row.read(1)?, row.read(2)?),
            waiters_ahead: row.read::<i32>(3)?.unsigned_abs(),
            is_turn: row.read(4)?,
        };
        let slot = usize::try_from(place - 1)
            .ok()
            .and_then(|index| readings.get_mut(index))
            .ok_or_else(|| StoreError::unreadable(&place.to_string()))?;
        *slot = reading;
    }
    Ok(readings)
}
