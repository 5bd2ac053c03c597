//! Computes a digest of the parts of a state that affect future behavior.

use coordinator_core::machine::vote::Body;
use xxhash_rust::xxh3::xxh3_128;

use super::node::{InFlight, Node, Process, TERMS, wall};
use super::{Defect, Faults, State, WINDOW};
use crate::clock::{UNIT, moment};
use crate::outline::{Scale, Viewpoint};

/// More heartbeats than a leader remembers. It treats the replies to all older ones alike.
const HEARTBEAT_HORIZON: u64 = 2 * WINDOW as u64;

impl State {
    pub(super) fn digest(&self, defect: Option<Defect>) -> u128 {
        let processes = || self.nodes.iter().filter_map(|node| node.process.as_ref());
        let machines = processes().map(|process| process.vote.outline());
        let outlines = machines.chain(self.packets.iter().map(|it| &*it.outline));
        let mut terms = vec![self.led.0];
        for outline in outlines {
            terms.extend((0..TERMS).flat_map(|class| outline.numbers(class)));
        }
        terms.sort_unstable();
        terms.dedup();
        let open = wall(self.now, defect);
        let rank = Scale::Rank { all: &terms, open };
        let scales_for = |newest: u64| {
            let horizon = HEARTBEAT_HORIZON;
            let seq = Scale::Recent { newest, horizon };
            [rank, rank, rank, seq, seq, seq]
        };
        let mut out = Vec::with_capacity(1024);
        rank.write(self.led.0, &mut out);
        out.extend(self.led.1.to_le_bytes());
        out.extend(self.led.2.to_le_bytes());
        for node in &self.nodes {
            self.outline(node, &scales_for, &mut out);
        }
        let mut packets: Vec<u128> =
            (self.packets.iter()).map(|packet| self.packet(packet, &scales_for)).collect();
        packets.sort_unstable();
        out.extend(packets.iter().flat_map(|digest| digest.to_le_bytes()));
        let Faults { crashes, sleeps, losses, delays, copies, jumps, resigns, cuts } = self.faults;
        out.extend([crashes, sleeps, losses, delays, copies, jumps, resigns, cuts]);
        out.extend(self.cut.unwrap_or(usize::MAX).to_le_bytes());
        xxh3_128(&out)
    }

    fn outline<'a>(
        &self,
        node: &Node,
        scales_for: &impl Fn(u64) -> [Scale<'a>; 6],
        out: &mut Vec<u8>,
    ) {
        out.extend(node.starts.to_le_bytes());
        let Some(process) = &node.process else {
            return out.push(0);
        };
        let Process { vote, asleep, confirm_at, ahead, seq } = process;
        out.extend([1, u8::from(*asleep)]);
        let confirm_in = confirm_at.map_or(u32::MAX, |at| at.saturating_sub(self.now));
        out.extend(confirm_in.to_le_bytes());
        out.extend(ahead.to_le_bytes());
        vote.outline().write(self.viewpoint(&scales_for(*seq)), out);
    }

    fn packet<'a>(&self, packet: &InFlight, scales_for: &impl Fn(u64) -> [Scale<'a>; 6]) -> u128 {
        let leader = if matches!(packet.message.body, Body::HeartbeatReply { .. }) {
            packet.to
        } else {
            packet.from
        };
        let process = self.nodes[leader].process.as_ref();
        let seq = process.map_or(0, |process| process.seq);
        let mut out = vec![u8::from(packet.slow)];
        out.extend(packet.to.to_le_bytes());
        out.extend(packet.round.to_le_bytes());
        if !packet.slow {
            out.extend((self.now - packet.since).to_le_bytes());
        }
        packet.outline.write(self.viewpoint(&scales_for(seq)), &mut out);
        xxh3_128(&out)
    }

    fn viewpoint<'a>(&self, scales: &'a [Scale<'a>]) -> Viewpoint<'a> {
        Viewpoint { now: moment(self.now), grain: UNIT, past: u128::from(2 * WINDOW), scales }
    }
}
