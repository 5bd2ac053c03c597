//! Per-key FIFO queues of lock waiters.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use coordinator_core::rules::HAND_OVER;
use coordinator_core::{Claim, ClaimId, FencingToken, Holder, Instance, Key, MemberId, Moment};
use tokio::sync::Notify;

/// Bounds on how long a free lease is reserved for one waiter (its *turn*). If the waiter doesn't
/// claim the lease in time, the next waiter is woken (P2).
const MIN_TURN: Duration = Duration::from_millis(250);
const MAX_TURN: Duration = Duration::from_secs(1);

/// Identifies a claim across processes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct ClaimKey {
    instance: Instance,
    id: ClaimId,
}

/// The reservation of a free lease for one waiter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Turn {
    owner: MemberId,
    /// The claim that the lease is reserved for. The same process may have other claims further
    /// back in the queue. `None` after a handoff, when any claim from the member is accepted.
    claim: Option<ClaimKey>,
    /// When the reservation opens to other claims from the same process. This handles a process
    /// that has replaced its original claim.
    shared_from: Moment,
    /// Whether `shared_from` has passed and any replacement claim has been woken.
    shared: bool,
    /// The last ticket in the queue when the turn began. Only claims queued after that point count
    /// as replacements for the original claim.
    last_ticket: Ticket,
    until: Moment,
    /// The waiter that was woken for this turn. The turn ends if the waiter is canceled before it
    /// runs.
    ticket: Option<Ticket>,
}

impl Turn {
    /// Returns whether this claim may acquire the lease now.
    pub(crate) fn admits(&self, claim: &Claim, now: Moment) -> bool {
        if self.owner != claim.owner {
            return false;
        }
        let Some(reserved_for) = self.claim else {
            return true;
        };
        let is_shared = now >= self.shared_from;
        reserved_for.instance == claim.instance && (reserved_for.id == claim.id || is_shared)
    }

    /// Describes the waiter as if it held the lease.
    pub(crate) fn as_holder(&self, token: FencingToken, now: Moment) -> Holder {
        let instance = self.instance().unwrap_or(Instance::from_bytes([0; 16]));
        Holder::new(self.owner.clone(), instance, token).free_in(self.until.since(now))
    }

    /// Returns when the queue must next be polled for this reservation.
    fn next_change(&self) -> Moment {
        if self.shared { self.until } else { self.shared_from }
    }

    /// Returns the process the lease is reserved for, or `None` if any of the member's processes
    /// may claim it.
    fn instance(&self) -> Option<Instance> {
        self.claim.map(|claim| claim.instance)
    }
}

/// Identifies a waiter. Later waiters have higher tickets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ticket(u64);

#[derive(Debug, Default)]
pub(crate) struct WaitQueues {
    by_key: BTreeMap<Key, WaitQueue>,
    tickets: u64,
}

#[derive(Debug, Default)]
struct WaitQueue {
    waiting: VecDeque<Waiter>,
    turn: Option<Turn>,
    /// Wakes the queue task early.
    recheck: Arc<Notify>,
    /// Whether a background task is running for this queue.
    has_task: bool,
    /// If the queue task is dropped, this wakes one waiter to restart it.
    task_lost: Arc<Notify>,
}

#[derive(Debug)]
struct Waiter {
    ticket: Ticket,
    owner: MemberId,
    claim: ClaimKey,
    turn_length: Duration,
    woken: Arc<Notify>,
}

/// A queued claim's ticket and wakeup signals.
#[derive(Debug)]
pub(crate) struct Enqueued {
    pub(crate) ticket: Ticket,
    /// Notified when it is this claim's turn.
    pub(crate) woken: Arc<Notify>,
    /// Notified if the queue task is dropped. See [`WaitQueues::claim_task`].
    pub(crate) task_lost: Arc<Notify>,
}

/// When a queue's task must poll again.
#[derive(Debug)]
pub(crate) struct NextPoll {
    pub(crate) deadline: Moment,
    /// Notified if the task must poll before the deadline.
    pub(crate) recheck: Arc<Notify>,
}

impl WaitQueues {
    /// Returns the key's current reservation, if any.
    pub(crate) fn turn(&self, key: &Key, now: Moment) -> Option<&Turn> {
        let turn = self.by_key.get(key)?.turn.as_ref()?;
        (turn.until > now).then_some(turn)
    }

    /// Queues a claim, or returns `None` if it can acquire the lease now. `held_until` is when the
    /// current lease expires, if there is one.
    pub(crate) fn enqueue(
        &mut self,
        claim: &Claim,
        held_until: Option<Moment>,
        now: Moment,
    ) -> Option<Enqueued> {
        let queue = self.by_key.entry(claim.key.clone()).or_default();
        queue.expire_turn(now);
        let is_next = match &queue.turn {
            Some(turn) => turn.admits(claim, now),
            None => queue.waiting.is_empty(),
        };
        if held_until.is_none() && is_next {
            self.remove_if_idle(&claim.key);
            return None;
        }

        self.tickets += 1;
        let ticket = Ticket(self.tickets);
        let woken = Arc::new(Notify::new());
        queue.waiting.push_back(Waiter {
            ticket,
            owner: claim.owner.clone(),
            claim: ClaimKey { instance: claim.instance, id: claim.id },
            turn_length: (claim.ttl / 4).clamp(MIN_TURN, MAX_TURN),
            woken: woken.clone(),
        });
        Some(Enqueued { ticket, woken, task_lost: queue.task_lost.clone() })
    }

    /// Records that the queue task was dropped, possibly with waiters remaining.
    pub(crate) fn report_lost_task(&mut self, key: &Key) {
        if let Some(queue) = self.by_key.get_mut(key) {
            queue.has_task = false;
            queue.task_lost.notify_one();
        }
        self.remove_if_idle(key);
    }

    /// Returns `true` if the queue has no task, in which case the caller must start one.
    pub(crate) fn claim_task(&mut self, key: &Key) -> bool {
        let Some(queue) = self.by_key.get_mut(key) else {
            return false;
        };
        let had_task = std::mem::replace(&mut queue.has_task, true);
        !had_task
    }

    /// Removes a canceled waiter, ending its turn if it had one.
    pub(crate) fn leave(&mut self, key: &Key, ticket: Ticket) {
        let Some(queue) = self.by_key.get_mut(key) else {
            return;
        };
        queue.waiting.retain(|waiter| waiter.ticket != ticket);
        queue.turn.take_if(|turn| turn.ticket == Some(ticket));
        queue.recheck.notify_one();
    }

    /// Ends the current turn after the lease is granted.
    pub(crate) fn granted(&mut self, key: &Key) {
        if let Some(queue) = self.by_key.get_mut(key) {
            queue.turn = None;
            queue.recheck.notify_one();
        }
        self.remove_if_idle(key);
    }

    /// Reserves a released lease for `next` if given, and for the first waiter otherwise.
    pub(crate) fn released(&mut self, key: &Key, next: Option<&MemberId>, now: Moment) {
        if let Some(next) = next {
            self.by_key.entry(key.clone()).or_default().hand_over(next, now);
        } else if let Some(queue) = self.by_key.get_mut(key) {
            queue.start_next_turn(now);
            queue.recheck.notify_one();
        }
    }

    /// Reserves a free lease for the first waiter, unless the lease is already reserved.
    pub(crate) fn start_next_turn(&mut self, key: &Key, now: Moment) {
        if let Some(queue) = self.by_key.get_mut(key) {
            queue.start_next_turn(now);
        }
    }

    /// Wakes the waiter whose turn it is. Returns `None` if the queue is empty and its task should
    /// exit.
    pub(crate) fn poll(
        &mut self,
        key: &Key,
        held_until: Option<Moment>,
        now: Moment,
    ) -> Option<NextPoll> {
        let queue = self.by_key.get_mut(key)?;
        queue.expire_turn(now);
        if held_until.is_none() {
            queue.start_next_turn(now);
            queue.share_turn(now);
        }
        if queue.waiting.is_empty() {
            queue.has_task = false;
            self.remove_if_idle(key);
            return None;
        }
        let turn_changes_at = queue.turn.as_ref().map(Turn::next_change);
        // There are waiters, so the lease is either held or reserved.
        let deadline = held_until.or(turn_changes_at).unwrap_or(now);
        Some(NextPoll { deadline, recheck: queue.recheck.clone() })
    }

    /// Wakes all queue tasks after the clock or the leases change.
    pub(crate) fn recheck_all(&mut self) {
        for queue in self.by_key.values_mut() {
            queue.recheck.notify_one();
        }
    }

    /// Preserves the remaining length of each turn when the clock is set back by `step`.
    pub(crate) fn move_turns_back(&mut self, step: Duration) {
        for turn in self.by_key.values_mut().filter_map(|queue| queue.turn.as_mut()) {
            turn.shared_from = turn.shared_from - step;
            turn.until = turn.until - step;
        }
    }

    /// Returns whether a key has waiters or a reservation.
    pub(crate) fn contains(&self, key: &Key) -> bool {
        self.by_key.contains_key(key)
    }

    /// Removes idle queues whose reservation expired without being used.
    pub(crate) fn remove_abandoned(&mut self, now: Moment) {
        self.by_key.retain(|_, queue| {
            queue.expire_turn(now);
            !queue.is_idle()
        });
    }

    /// Clears all reservations after data loss.
    pub(crate) fn clear_turns(&mut self) {
        for queue in self.by_key.values_mut() {
            queue.turn = None;
            queue.recheck.notify_one();
        }
        self.by_key.retain(|_, queue| !queue.is_idle());
    }

    fn remove_if_idle(&mut self, key: &Key) {
        if self.by_key.get(key).is_some_and(WaitQueue::is_idle) {
            self.by_key.remove(key);
        }
    }
}

impl WaitQueue {
    fn is_idle(&self) -> bool {
        !self.has_task && self.waiting.is_empty() && self.turn.is_none()
    }

    /// Clears the reservation if it has expired.
    fn expire_turn(&mut self, now: Moment) {
        self.turn.take_if(|turn| turn.until <= now);
    }

    /// Starts the first waiter's turn, unless a turn is in progress.
    fn start_next_turn(&mut self, now: Moment) {
        self.expire_turn(now);
        if self.turn.is_some() {
            return;
        }
        if let Some(first) = self.waiting.pop_front() {
            let last_ticket = self.waiting.back().map_or(first.ticket, |last| last.ticket);
            self.turn = Some(first.turn(last_ticket, now));
            first.woken.notify_one();
        }
    }

    /// Wakes the replacement claim if the original hasn't used its turn. The process's other claims
    /// keep their places in the queue.
    fn share_turn(&mut self, now: Moment) {
        let Some(turn) = &mut self.turn else {
            return;
        };
        let is_due = now >= turn.shared_from;
        let was_shared = std::mem::replace(&mut turn.shared, is_due);
        if was_shared || !is_due {
            return;
        }
        let instance = turn.instance();
        let last_ticket = turn.last_ticket;
        self.wake_first(|waiter| {
            Some(waiter.claim.instance) == instance && waiter.ticket > last_ticket
        });
    }

    /// Reserves the lease for a member, whether or not that member is waiting.
    fn hand_over(&mut self, next: &MemberId, now: Moment) {
        self.turn = Some(Turn {
            owner: next.clone(),
            claim: None,
            shared_from: now,
            shared: true,
            last_ticket: Ticket(0),
            until: now + HAND_OVER,
            ticket: None,
        });
        self.wake_first(|waiter| waiter.owner == *next);
        self.recheck.notify_one();
    }

    /// Removes and wakes the first matching waiter.
    fn wake_first(&mut self, matches: impl Fn(&Waiter) -> bool) {
        let position = self.waiting.iter().position(matches);
        if let Some(waiter) = position.and_then(|index| self.waiting.remove(index)) {
            waiter.woken.notify_one();
        }
    }
}

impl Waiter {
    fn turn(&self, last_ticket: Ticket, now: Moment) -> Turn {
        Turn {
            owner: self.owner.clone(),
            claim: Some(self.claim),
            shared_from: now + self.turn_length / 2,
            shared: false,
            last_ticket,
            until: now + self.turn_length,
            ticket: Some(self.ticket),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::WALL_CLOCK_START;

    fn at(millis: u64) -> Moment {
        WALL_CLOCK_START + Duration::from_millis(millis)
    }

    fn claim(owner: u8) -> Claim {
        let instance = Instance::from_bytes([owner; 16]);
        let name = MemberId::new(format!("m{owner}"));
        let ttl = Duration::from_secs(2); // a turn lasts 500 ms
        Claim::new(Key::from("k"), name, instance, ClaimId::new(1), ttl)
    }

    fn wait(queues: &mut WaitQueues, owner: u8) -> Ticket {
        let enqueued = queues.enqueue(&claim(owner), Some(at(1000)), at(0));
        enqueued.expect("the lease is held").ticket
    }

    fn whose(queues: &WaitQueues, now: Moment) -> Option<String> {
        let turn = queues.turn(&Key::from("k"), now);
        turn.map(|turn| turn.owner.to_string())
    }

    fn poll(queues: &mut WaitQueues, now: Moment) {
        queues.poll(&Key::from("k"), None, now);
    }

    /// L3.
    #[test]
    fn each_release_serves_the_next_waiter() {
        let (mut queues, key) = (WaitQueues::default(), Key::from("k"));
        wait(&mut queues, 1);
        wait(&mut queues, 2);
        queues.released(&key, None, at(10));
        assert_eq!(whose(&queues, at(10)).unwrap(), "m1");
        queues.granted(&key);
        queues.released(&key, None, at(20));
        assert_eq!(whose(&queues, at(20)).unwrap(), "m2");
        queues.granted(&key);
        poll(&mut queues, at(30));
        assert!(queues.by_key.is_empty(), "an idle queue is removed");
    }

    /// L4, P2: if the woken waiter doesn't claim the lease, the next waiter gets a turn.
    #[test]
    fn an_unused_turn_goes_to_the_next_waiter() {
        let (mut queues, key) = (WaitQueues::default(), Key::from("k"));
        wait(&mut queues, 1);
        wait(&mut queues, 2);
        queues.released(&key, None, at(0));
        poll(&mut queues, at(499));
        assert_eq!(whose(&queues, at(499)).unwrap(), "m1");
        poll(&mut queues, at(500));
        assert_eq!(whose(&queues, at(500)).unwrap(), "m2");
    }

    /// P2: halfway through a turn, the process's other claims become eligible. The replacement
    /// claim is woken, but claims that were already queued are not.
    #[test]
    fn a_turn_is_shared_with_a_replacement_claim() {
        let (mut queues, key) = (WaitQueues::default(), Key::from("k"));
        let with = |id| {
            let mut claim = claim(1);
            claim.id = ClaimId::new(id);
            claim
        };
        for id in [1, 2] {
            queues.enqueue(&with(id), Some(at(1000)), at(0));
        }
        queues.released(&key, None, at(0));
        queues.enqueue(&with(3), None, at(0));
        let waiting = |queues: &WaitQueues| -> Vec<ClaimId> {
            let waiting = queues.by_key[&key].waiting.iter();
            waiting.map(|waiter| waiter.claim.id).collect()
        };
        for (moment, ids) in [(249, vec![2, 3]), (250, vec![2])] {
            poll(&mut queues, at(moment));
            let turn = queues.turn(&key, at(moment)).unwrap();
            assert_eq!(turn.admits(&with(3), at(moment)), moment >= 250);
            let ids: Vec<_> = ids.into_iter().map(ClaimId::new).collect();
            assert_eq!(waiting(&queues), ids);
        }
    }

    /// E9, E19: a canceled waiter is removed from the queue and loses its reservation.
    #[test]
    fn a_canceled_waiter_loses_its_place_and_turn() {
        let (mut queues, key) = (WaitQueues::default(), Key::from("k"));
        let first = wait(&mut queues, 1);
        let second = wait(&mut queues, 2);
        wait(&mut queues, 3);
        queues.leave(&key, second);
        queues.released(&key, None, at(0));
        queues.leave(&key, first);
        poll(&mut queues, at(1));
        assert_eq!(whose(&queues, at(1)).unwrap(), "m3");
    }

    /// P10: a handoff reserves the lease for the target member for one second.
    #[test]
    fn a_handover_bypasses_the_queue_for_a_second() {
        let (mut queues, key) = (WaitQueues::default(), Key::from("k"));
        wait(&mut queues, 1);
        queues.released(&key, Some(&MemberId::from("m9")), at(0));
        poll(&mut queues, at(999));
        assert_eq!(whose(&queues, at(999)).unwrap(), "m9");
        assert!(queues.turn(&key, at(999)).unwrap().admits(&claim(9), at(999)));
        poll(&mut queues, at(1000));
        assert_eq!(whose(&queues, at(1000)).unwrap(), "m1");
    }

    #[test]
    fn claims_for_a_free_unreserved_lease_are_not_queued() {
        let mut queues = WaitQueues::default();
        let enqueued = queues.enqueue(&claim(1), None, at(0));
        assert!(enqueued.is_none());
        assert!(queues.by_key.is_empty());
    }
}
