//! The digest of a state. Times are already relative, only the order of tokens and versions
//! matters, and the processes are interchangeable.

use std::hash::{Hash, Hasher};

use xxhash_rust::xxh3::xxh3_128;

use super::State;
use super::process::Phase;
use super::scope::Takeover;
use super::store::{Reply, Statement};

/// A hasher that collects a state's bytes, using a single byte for each enum tag and index.
struct Bytes(Vec<u8>);

impl Hasher for Bytes {
    fn write(&mut self, bytes: &[u8]) {
        self.0.extend(bytes);
    }

    fn write_isize(&mut self, tag: isize) {
        self.0.extend(tag.to_le_bytes().first());
    }

    fn write_usize(&mut self, number: usize) {
        self.0.extend(number.to_le_bytes().first());
    }

    fn finish(&self) -> u64 {
        0
    }
}

/// Replaces numbers with their ranks. Zero means "none" and is left unchanged.
fn rank(mut numbers: Vec<&mut u8>) {
    numbers.sort_unstable();
    let (mut last, mut rank) = (0, 0);
    for number in numbers {
        if *number != last {
            last = *number;
            rank += 1;
        }
        *number = rank;
    }
}

impl State {
    /// Returns the smallest digest over all permutations of the processes, which are
    /// interchangeable.
    pub(super) fn digest(&self) -> u128 {
        let orders: &[&[usize]] = match self.processes.len() {
            2 => &[&[0, 1], &[1, 0]],
            _ => &[&[0, 1, 2], &[0, 2, 1], &[1, 0, 2], &[1, 2, 0], &[2, 0, 1], &[2, 1, 0]],
        };
        let digests = orders.iter().map(|order| {
            let mut bytes = Bytes(Vec::with_capacity(256));
            self.in_order(order).hash(&mut bytes);
            xxh3_128(&bytes.0)
        });
        digests.min().unwrap_or_default()
    }

    /// Returns a copy of the state with its processes permuted.
    fn in_order(&self, order: &[usize]) -> Self {
        let mut state = self.clone();
        for (from, &to) in order.iter().enumerate() {
            state.processes[to] = self.processes[from].clone();
            state.store.processes[to] = self.store.processes[from];
        }
        if let Some(lease) = &mut state.store.lease {
            lease.owner = order[lease.owner];
            lease.turn = lease.turn.map(|(notified, left)| (order[notified], left));
        }
        for waiter in &mut state.store.queue {
            *waiter = order[*waiter];
        }
        for session in &mut state.abandoned {
            session.process = order[session.process];
        }
        state.abandoned.sort_unstable();
        state.store.transactions.sort_unstable();
        state
    }

    /// Renumbers tokens and versions, starting at one.
    pub(super) fn renumber(&mut self, model: &Takeover) {
        let last = self.store.lease.map_or(0, |lease| lease.token);
        for process in &mut self.processes {
            // Past tokens only matter to application transactions.
            if model.writes.is_none() && process.latest < last {
                process.latest = 0;
            }
        }
        rank(self.tokens());
        for process in 0..self.processes.len() {
            rank(self.versions(process));
        }
    }

    fn tokens(&mut self) -> Vec<&mut u8> {
        let store = &mut self.store;
        let mut tokens =
            vec![&mut self.elected, &mut self.committed, &mut store.announced, &mut store.fence];
        tokens.extend(store.lease.iter_mut().map(|lease| &mut lease.token));
        tokens.extend(store.transactions.iter_mut().map(|it| &mut it.token));
        for process in &mut self.processes {
            tokens.push(&mut process.latest);
            match &mut process.phase {
                Phase::Holding(term) => tokens.push(&mut term.token),
                Phase::Releasing(token) => tokens.push(token),
                Phase::Acquiring | Phase::Enqueuing | Phase::Waiting(_) => {}
            }
            if let Some(request) = &mut process.request {
                tokens.extend(token_of(&mut request.statement));
                if let Some(Reply::Granted(grant)) = &mut request.reply {
                    tokens.push(&mut grant.token);
                }
            }
        }
        let abandoned = self.abandoned.iter_mut();
        let statements = abandoned.filter_map(|session| session.statement.as_mut());
        tokens.extend(statements.filter_map(token_of));
        tokens
    }

    fn versions(&mut self, process: usize) -> Vec<&mut u8> {
        let mut versions = Vec::with_capacity(16);
        if let Some(row) = &mut self.store.processes[process] {
            versions.push(&mut row.version);
            versions.extend(&mut row.lock);
        }
        for session in &mut self.abandoned {
            if session.process == process {
                versions.extend(&mut session.lock);
                versions.extend(session.statement.as_mut().and_then(version_of));
            }
        }
        let it = &mut self.processes[process];
        versions.push(&mut it.version);
        versions.extend(&mut it.proof);
        versions.extend(&mut it.half_closed);
        let sessions = it.sessions.iter_mut().flatten();
        versions.extend(sessions.filter_map(|session| session.lock.as_mut()));
        let request = it.request.as_mut();
        versions.extend(request.and_then(|request| version_of(&mut request.statement)));
        versions
    }
}

fn token_of(statement: &mut Statement) -> Option<&mut u8> {
    match statement {
        Statement::Acquire { floor: token }
        | Statement::Renew { token }
        | Statement::Raise { token }
        | Statement::Release { token } => Some(token),
        Statement::Withdraw { .. } | Statement::Prove { .. } | Statement::Enqueue => None,
    }
}

fn version_of(statement: &mut Statement) -> Option<&mut u8> {
    match statement {
        Statement::Withdraw { version } | Statement::Prove { version } => Some(version),
        Statement::Acquire { .. }
        | Statement::Enqueue
        | Statement::Renew { .. }
        | Statement::Raise { .. }
        | Statement::Release { .. } => None,
    }
}
