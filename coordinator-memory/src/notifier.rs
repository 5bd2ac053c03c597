//! Notifies requests that wait for a change of a key, a group or a keyspace.

use std::collections::BTreeMap;
use std::sync::Arc;

use coordinator_core::{Group, Key, Keyspace};
use tokio::sync::Notify;

/// The object whose change a request waits for.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subject {
    Key(Key),
    Group(Group),
    Keyspace(Group, Keyspace),
}

/// The waiting requests, by what they wait for.
#[derive(Debug, Default)]
pub(crate) struct Notifier(BTreeMap<Subject, Arc<Notify>>);

impl Notifier {
    /// The `Notify` of a subject, created if needed. Entries without waiters are removed first, so
    /// that there is at most one more than there are waiters.
    pub(crate) fn get(&mut self, subject: Subject) -> Arc<Notify> {
        self.0.retain(|_, notify| Arc::strong_count(notify) > 1);
        self.0.entry(subject).or_default().clone()
    }

    pub(crate) fn notify(&self, subject: &Subject) {
        if let Some(notify) = self.0.get(subject) {
            notify.notify_waiters();
        }
    }

    pub(crate) fn notify_all(&self) {
        for notify in self.0.values() {
            notify.notify_waiters();
        }
    }
}
