//! A node's own waiters for permits and read locks. Only the first in each line sends requests, and
//! offers the other free slots that it finds to those behind it (Q9).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use coordinator_backend_kit::Mutex;
use coordinator_core::Key;
use tokio::sync::oneshot;

use crate::lease::HeldLease;

/// The lines by name. A line only exists while it has waiters.
#[derive(Default)]
pub(crate) struct Lines(Mutex<BTreeMap<String, Line>>);

#[derive(Default)]
struct Line {
    arrivals: u64,
    /// The waiters in arrival order. Each has a sender while it is waiting for an offer.
    waiters: BTreeMap<u64, Option<oneshot::Sender<Offer>>>,
}

/// A slot that looked free. The waiter still has to acquire it.
pub(crate) struct Offer {
    pub(crate) slot: Key,
    /// A lease that must be held until the slot has been granted (Q5).
    pub(crate) gate: Option<Arc<HeldLease>>,
}

impl Lines {
    /// Joins the end of a line. All its waiters must be able to use the same slots.
    pub(crate) fn join(&self, name: String) -> Place<'_> {
        let mut lines = self.0.lock();
        let line = lines.entry(name.clone()).or_default();
        let number = line.arrivals;
        line.arrivals += 1;
        line.waiters.insert(number, None);
        Place { lines: self, name, number, has_offered: AtomicBool::new(false) }
    }
}

/// A waiter's place, which it leaves on drop.
pub(crate) struct Place<'a> {
    lines: &'a Lines,
    name: String,
    number: u64,
    has_offered: AtomicBool,
}

impl Place<'_> {
    /// Waits for an offer, or returns `None` once this waiter is first.
    pub(crate) async fn next_offer(&self) -> Option<Offer> {
        let offer = self.with_line(|line| {
            line.waiters.range(..self.number).next()?;
            let (sender, offer) = oneshot::channel();
            line.waiters.insert(self.number, Some(sender));
            Some(offer)
        })?;
        offer.await.ok()
    }

    /// Starts a turn for the waiters that are in line now.
    pub(crate) fn turn(&self, gate: Option<Arc<HeldLease>>) -> Turn<'_> {
        Turn { place: self, end: self.with_line(|line| line.arrivals), gate }
    }

    fn with_line<T>(&self, access: impl FnOnce(&mut Line) -> T) -> T {
        let mut lines = self.lines.0.lock();
        access(lines.get_mut(&self.name).unwrap_or(&mut Line::default()))
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        let mut lines = self.lines.0.lock();
        let Some(line) = lines.get_mut(&self.name) else { return };
        line.waiters.remove(&self.number);
        match line.waiters.values_mut().next() {
            // Dropping its sender tells a waiter that it is first.
            Some(first) => *first = None,
            None => drop(lines.remove(&self.name)),
        }
    }
}

/// The first waiter's chance to serve others.
pub(crate) struct Turn<'a> {
    place: &'a Place<'a>,
    /// The number of the first waiter that arrived too late.
    end: u64,
    gate: Option<Arc<HeldLease>>,
}

impl Turn<'_> {
    /// Returns whether [`Self::offer`] has anyone to serve.
    pub(crate) fn has_others(&self) -> bool {
        !self.place.has_offered.load(Ordering::Relaxed)
            && self.place.with_line(|line| line.waiters.range(..self.end).nth(1).is_some())
    }

    /// Offers one slot to each waiter, in arrival order.
    ///
    /// A waiter only makes one round of offers. If the slot that it keeps is blocked (F3), it could
    /// otherwise give the usable ones away forever.
    pub(crate) fn offer(&self, slots: &[&Key]) {
        if !self.has_others() {
            return;
        }
        self.place.has_offered.store(!slots.is_empty(), Ordering::Relaxed);
        let senders: Vec<_> = self.place.with_line(|line| {
            let waiters = line.waiters.range_mut(..self.end);
            waiters.filter_map(|(_, sender)| sender.take()).take(slots.len()).collect()
        });
        for (sender, &slot) in senders.into_iter().zip(slots) {
            drop(sender.send(Offer { slot: slot.clone(), gate: self.gate.clone() }));
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    /// Q9.
    #[test]
    fn only_earlier_arrivals_get_offers_and_only_once_from_each_waiter() {
        let lines = Lines::default();
        let slots = ["1", "2", "3"].map(Key::new);
        let [first, early] = [(); 2].map(|()| lines.join("a".into()));
        let turn = first.turn(None);
        let late = lines.join("a".into());
        let waiting = |place| {
            let mut offer = Box::pin(Place::next_offer(place).map(|it| Some(it?.slot)));
            assert!(offer.as_mut().now_or_never().is_none());
            offer
        };
        let (early_offer, mut late_offer) = (waiting(&early), waiting(&late));
        turn.offer(&slots.each_ref());
        assert_eq!(early_offer.now_or_never(), Some(Some(slots[0].clone())));
        first.turn(None).offer(&slots.each_ref());
        assert!(late_offer.as_mut().now_or_never().is_none());

        drop(turn);
        drop(first);
        early.turn(None).offer(&[&slots[1]]);
        assert_eq!(late_offer.now_or_never(), Some(Some(slots[1].clone())));
        drop((early, late));
        assert!(lines.0.lock().is_empty());
    }
}
