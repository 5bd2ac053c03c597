//! Tracks which members answer a candidate, to explain why an election has no leader (V12).

use std::collections::BTreeSet;

use coordinator_core::MemberId;
use coordinator_core::machine::vote::Electorate;

/// How many of the silent members an explanation names.
const MAX_NAMED: usize = 5;

const FIXED_REMEDY: &str = "start the missing voters, and check that they can reach the bus and \
    join this election with the same voter list and TTL";
const SEEN_REMEDY: &str = "every member of the group counts toward the majority, so use a fixed \
    voter list, move unrelated members to another group, or check that all members can reach the \
    bus and join this election with the same settings";

/// The members that have answered this node's latest pre-votes. Every running voter answers a
/// pre-vote, even to refuse it.
pub(super) struct Turnout {
    me: MemberId,
    electorate: Electorate,
    /// The members heard from since the latest pre-vote, whose answers may still be arriving.
    current: Option<BTreeSet<MemberId>>,
    /// The members heard from between the last two pre-votes.
    previous: Option<BTreeSet<MemberId>>,
}

impl Turnout {
    pub(super) fn new(me: MemberId, electorate: Electorate) -> Self {
        Self { me, electorate, current: None, previous: None }
    }

    /// Replaces the visible members, in an election that has no fixed voters.
    pub(super) fn set_members(&mut self, members: BTreeSet<MemberId>) {
        self.electorate = Electorate::Seen(members);
    }

    /// Records that this node has sent a pre-vote.
    pub(super) fn start_round(&mut self) {
        self.previous = self.current.replace(BTreeSet::new());
    }

    pub(super) fn heard_from(&mut self, member: &MemberId) {
        if let Some(current) = &mut self.current
            && self.electorate.names().contains(member)
        {
            current.insert(member.clone());
        }
    }

    /// Forgets the answers, because there is a leader or this node has stopped campaigning.
    pub(super) fn clear(&mut self) {
        self.current = None;
        self.previous = None;
    }

    /// Explains why no candidate can win, if a whole round has had fewer than `quorum` voters.
    pub(super) fn shortfall(&self, quorum: usize) -> Option<String> {
        let previous = self.previous.as_ref()?;
        let current = self.current.as_ref()?;
        let (answered, silent): (Vec<_>, Vec<_>) = self
            .electorate
            .names()
            .iter()
            .filter(|name| **name != self.me)
            .partition(|name| previous.contains(*name) || current.contains(*name));
        let voting = answered.len() + 1;
        if voting >= quorum {
            return None;
        }

        let total = voting + silent.len();
        let verb = if voting == 1 { "is" } else { "are" };
        let remedy = match self.electorate {
            Electorate::Fixed(_) => FIXED_REMEDY,
            Electorate::Seen(_) => SEEN_REMEDY,
        };
        Some(format!(
            "only {voting} of {total} members {verb} voting, and a leader needs {quorum} votes \
             (no answer from {}); {remedy}",
            format_names(&silent)
        ))
    }
}

/// Lists the first few names, each shortened so that the health report has room for the remedy.
fn format_names(members: &[&MemberId]) -> String {
    let mut names: Vec<_> =
        members.iter().take(MAX_NAMED).map(|member| format!("`{:.64}`", member.as_str())).collect();
    if members.len() > MAX_NAMED {
        names.push(format!("and {} more", members.len() - MAX_NAMED));
    }
    names.join(", ")
}
