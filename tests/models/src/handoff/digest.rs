//! Computes a digest of the parts of a state that affect future behavior.

use std::collections::BTreeSet;
use std::fmt::Debug;

use xxhash_rust::xxh3::xxh3_128;

use super::late::Late;
use super::node::{Node, RELATIVE, Read};
use super::{State, TTL};
use crate::clock::{UNIT, moment};
use crate::outline::{Outline, Scale, Viewpoint};

/// The number of leading entries in `RELATIVE` whose values are compared only by rank.
const RANKED: usize = 3;

impl State {
    pub(super) fn digest(&self) -> u128 {
        let facts = Outline::of(&self.facts(), RELATIVE);
        let processes = || self.nodes.iter().filter_map(|node| node.process.as_ref());
        let mut outlines = vec![&facts, self.store.outline()];
        for process in processes() {
            outlines.extend([process.runner.outline(), process.planner.outline()]);
            outlines.extend(process.in_flight.iter().map(|pending| &*pending.outline));
        }
        let late: Vec<_> = self.late.iter().map(Late::outline).collect();
        outlines.extend(&late);
        let numbers: Vec<Vec<u64>> = (0..RANKED)
            .map(|class| {
                let numbers = outlines.iter().flat_map(|outline| outline.numbers(class));
                let all: BTreeSet<u64> = numbers.chain([0]).collect();
                all.into_iter().collect()
            })
            .collect();
        let mut scales: Vec<Scale<'_>> =
            numbers.iter().map(|all| Scale::Rank { all, open: u64::MAX }).collect();
        let mut out = Vec::with_capacity(4096);
        scales.extend([Scale::Behind(0); RELATIVE.len() - RANKED]);
        self.write_outline(&scales, &facts, &mut out);
        self.write_outline(&scales, self.store.outline(), &mut out);
        for process in processes() {
            let requests = Scale::Behind(process.requests);
            scales.truncate(RANKED);
            scales.extend([requests; RELATIVE.len() - RANKED]);
            self.write_outline(&scales, process.runner.outline(), &mut out);
            self.write_outline(&scales, process.planner.outline(), &mut out);
            for pending in &process.in_flight {
                self.write_outline(&scales, &pending.outline, &mut out);
            }
        }
        for late in &late {
            self.write_outline(&scales, late, &mut out);
        }
        xxh3_128(&out)
    }

    fn write_outline(&self, scales: &[Scale<'_>], outline: &Outline, out: &mut Vec<u8>) {
        let viewpoint =
            Viewpoint { now: moment(self.now), grain: UNIT, past: u128::from(4 * TTL), scales };
        outline.write(viewpoint, out);
    }

    /// Returns the relevant state that isn't stored in the state machines.
    fn facts(&self) -> impl Debug {
        let nodes: Vec<_> = self.nodes.iter().map(|node| self.facts_of(node)).collect();
        (self.faults, self.leader, nodes)
    }

    fn facts_of(&self, node: &Node) -> impl Debug {
        let process = node.process.as_ref().map(|process| {
            let membership =
                process.membership.map(|(membership, until)| (membership, moment(until)));
            let unread = node.has_unread_document(self.store.machine());
            let stored = self.store.machine().bytes.as_ref().map(|stored| stored.epoch);
            let read = process.read == Read::Seen(stored);
            let beat_at = moment(process.beat_at);
            let in_flight = process.in_flight.len();
            (membership, beat_at, unread, read, process.runs.clone(), process.asleep, in_flight)
        });
        (process, node.cut, node.loses_reply, node.read_fails, node.away)
    }
}
