//! The store: the lease, its wait queue, the process rows, and the statements that act on them.
//!
//! Each statement is atomic because it locks its target row before reading anything.

use super::scope::{Defect, Takeover};
use super::{Policy, TTL, TURN, Token};

/// A statement in a control session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Statement {
    /// Reports that the process has no liveness proof.
    Withdraw {
        version: u8,
    },
    /// Reports a lock as the liveness proof. The report's version identifies the lock.
    Prove {
        version: u8,
    },
    /// Requests the lease. `floor` is the highest token the process has held.
    Acquire {
        floor: Token,
    },
    /// Enters the queue, if the lease is held.
    Enqueue,
    Renew {
        token: Token,
    },
    /// Raises the fence, if a transaction held it when the lease was granted (F2, F3).
    Raise {
        token: Token,
    },
    Release {
        token: Token,
    },
}

/// The result of a statement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Reply {
    Done,
    Rejected,
    Granted(Grant),
    /// The lease is held, and may be free after this many units.
    Held(u8),
}

/// A grant of the lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Grant {
    pub(super) token: Token,
    pub(super) fenced: bool,
    /// Whether this attempt already held the lease. Repeating the request doesn't extend the lease.
    pub(super) again: bool,
}

/// The lease's row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Lease {
    pub(super) owner: usize,
    pub(super) token: Token,
    pub(super) left: u8,
    pub(super) released: bool,
    /// Whether the holder's liveness proof doesn't apply to this grant.
    pub(super) unproven: bool,
    /// The notified waiter, and the time left on its reservation.
    pub(super) turn: Option<(usize, u8)>,
}

/// A process's row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct ProcessRow {
    pub(super) version: u8,
    pub(super) lock: Option<u8>,
    pub(super) dead: bool,
    /// Whether the server has restarted since the row was written.
    pub(super) void: bool,
}

/// An application transaction. While it has a token, it locks the fence row `FOR SHARE`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Transaction {
    pub(super) token: Token,
    /// The time since the transaction began, or since the previous transaction committed, in units.
    pub(super) age: u8,
}

/// The store's data.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Store {
    pub(super) lease: Option<Lease>,
    pub(super) announced: Token,
    pub(super) fence: Token,
    pub(super) processes: Vec<Option<ProcessRow>>,
    pub(super) queue: Vec<usize>,
    /// Whether a release in flight has read an empty queue without holding the row lock.
    pub(super) release_saw_no_waiters: bool,
    pub(super) transactions: [Transaction; 2],
}

impl Store {
    pub(super) fn new(processes: usize) -> Self {
        Self {
            lease: None,
            announced: 0,
            fence: 0,
            processes: vec![None; processes],
            queue: Vec::new(),
            release_saw_no_waiters: false,
            transactions: [Transaction::default(); 2],
        }
    }

    /// Writes a process's row. A statement may arrive late over an abandoned session, so a lower
    /// version never overwrites a higher one.
    pub(super) fn report(
        &mut self,
        model: &Takeover,
        process: usize,
        version: u8,
        lock: Option<u8>,
    ) -> Reply {
        let row = &mut self.processes[process];
        let is_newer = row.is_none_or(|row| row.version < version);
        if is_newer || model.has(Defect::IgnoresVersions) {
            *row = Some(ProcessRow { version, lock, dead: false, void: false });
        }
        Reply::Done
    }

    /// Returns whether the lease may be granted to this process now.
    pub(super) fn is_free_for(&self, model: &Takeover, process: usize) -> bool {
        let Some(lease) = self.lease else {
            return true;
        };
        if lease.released {
            return lease.turn.is_none_or(|(notified, _)| notified == process);
        }
        let row = self.processes[lease.owner].filter(|row| !row.void);
        let is_dead = row.is_some_and(|row| row.dead) && !lease.unproven;
        lease.left == 0 || (is_dead && model.policy != Policy::WaitOut)
    }

    /// Tries the single-claim path, and falls back to the batch function (P25).
    pub(super) fn acquire(&mut self, model: &Takeover, process: usize, floor: Token) -> Reply {
        if !model.batched
            && let Some(grant) = self.acquire_single(model, process)
        {
            return Reply::Granted(grant);
        }
        self.acquire_in_batch(model, process, floor)
    }

    /// Grants the lease only if the fence can be raised too, so it never announces a token.
    fn acquire_single(&mut self, model: &Takeover, process: usize) -> Option<Grant> {
        let mut rules = *model;
        if model.has(Defect::SingleClaimIgnoresPolicy) {
            rules.policy = Policy::Evidence;
        }
        let lasts = |lease: Lease| lease.left > 0 && !lease.released;
        let is_own = self.lease.is_some_and(|it| lasts(it) && it.owner == process);
        let is_blocked = self.is_fence_held(model) && !model.has(Defect::SingleClaimSkipsFence);
        if is_own || is_blocked || !self.is_free_for(&rules, process) {
            return None;
        }
        self.fence = self.grant(process);
        Some(Grant { token: self.fence, fenced: true, again: false })
    }

    fn acquire_in_batch(&mut self, model: &Takeover, process: usize, floor: Token) -> Reply {
        let own = self.lease.filter(|lease| {
            let lasts = lease.left > 0 && !lease.released;
            lasts && lease.owner == process && lease.token > floor
        });
        if let Some(Lease { token, .. }) = own {
            return Reply::Granted(Grant { token, fenced: self.fence == token, again: true });
        }
        if !self.is_free_for(model, process) {
            return Reply::Rejected;
        }
        let token = self.grant(process);
        if !model.has(Defect::NeverAnnounces) {
            self.announced = token;
        }
        Reply::Granted(Grant {
            token,
            fenced: self.raise(model, token) == Reply::Done,
            again: false,
        })
    }

    /// Writes the lease's row with the next token, and removes the process from the queue.
    fn grant(&mut self, process: usize) -> Token {
        let last = self.lease.map_or(0, |lease| lease.token);
        let token = last.max(self.announced).max(self.fence) + 1;
        self.lease = Some(Lease {
            owner: process,
            token,
            left: TTL,
            released: false,
            unproven: false,
            turn: None,
        });
        self.queue.retain(|waiter| *waiter != process);
        token
    }

    pub(super) fn enqueue(&mut self, model: &Takeover, process: usize) -> Reply {
        if self.is_free_for(model, process) && !model.has(Defect::EnqueuesBlindly) {
            return Reply::Rejected;
        }
        if !self.queue.contains(&process) {
            self.queue.push(process);
        }
        let turn = self.lease.and_then(|lease| lease.turn);
        let lease = self.lease.map_or(TTL, |lease| lease.left);
        Reply::Held(turn.map_or(lease, |(_, left)| left).max(1))
    }

    /// Returns the lease if this process still holds it under this token.
    fn held(&mut self, process: usize, token: Token) -> Option<&mut Lease> {
        let lease = self.lease.as_mut()?;
        let lasts = lease.left > 0 && !lease.released;
        (lasts && lease.owner == process && lease.token == token).then_some(lease)
    }

    pub(super) fn renew(&mut self, process: usize, token: Token) -> Reply {
        let Some(lease) = self.held(process, token) else {
            return Reply::Rejected;
        };
        lease.left = TTL;
        Reply::Done
    }

    /// Releases the lease and reserves it for the first waiter, which leaves the queue. Returns the
    /// waiters that the statement saw, or `None` if the lease wasn't held.
    pub(super) fn release(&mut self, process: usize, token: Token) -> Option<Vec<usize>> {
        let mut waiters = self.queue.clone();
        if std::mem::take(&mut self.release_saw_no_waiters) {
            waiters.clear();
        }
        self.held(process, token)?;
        let next = (!waiters.is_empty()).then(|| self.queue.remove(0));
        if let Some(lease) = &mut self.lease {
            lease.released = true;
            lease.turn = next.map(|next| (next, TURN));
        }
        Some(waiters)
    }

    /// Raises the fence. Fails instead of blocking if a transaction holds it.
    pub(super) fn raise(&mut self, model: &Takeover, token: Token) -> Reply {
        if self.is_fence_held(model) || self.fence > token {
            return Reply::Rejected;
        }
        self.fence = token;
        Reply::Done
    }

    pub(super) fn is_fence_held(&self, model: &Takeover) -> bool {
        let holds = |transaction: &Transaction| transaction.token != 0;
        !model.has(Defect::ReadsFenceUnlocked) && self.transactions.iter().any(holds)
    }

    /// Advances time by one unit.
    pub(super) fn pass(&mut self, model: &Takeover) {
        if let Some(lease) = &mut self.lease {
            lease.left = lease.left.saturating_sub(1);
            let turn = lease.turn.map(|(notified, left)| (notified, left.saturating_sub(1)));
            lease.turn =
                turn.filter(|(_, left)| *left > 0 || model.has(Defect::ReservationNeverExpires));
        }
        for transaction in &mut self.transactions {
            transaction.age = (transaction.age + 1).min(model.writes.unwrap_or(0).max(1));
        }
    }

    /// Restarts the server. A crash empties the unlogged tables.
    pub(super) fn restart(&mut self, model: &Takeover, crash: bool) {
        if crash {
            self.processes.fill(None);
            self.queue.clear();
        }
        for row in self.processes.iter_mut().flatten() {
            row.void |= !model.has(Defect::ProofOutlivesServer);
        }
        self.transactions = [Transaction::default(); 2];
    }
}
