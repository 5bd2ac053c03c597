//! Voting protocol mutants.

use super::{Mutant, expression, text};

const CAMPAIGN: &str = "coordinator-core/src/machine/vote/campaign.rs";
const LEADER: &str = "coordinator-core/src/machine/vote/leader.rs";
const VOTE: &str = "coordinator-core/src/machine/vote.rs";
const VOTER: &str = "coordinator-core/src/machine/vote/voter.rs";
const WIRE: &str = "coordinator-core/src/machine/vote/wire.rs";
const LIVE: &str = "coordinator-node/src/election/vote/live.rs";
const LOCKS: &str = "coordinator-node/src/election/vote/locks.rs";

pub(super) const MUTANTS: &[Mutant] = &[
    Mutant {
        name: "promise-broken-by-a-higher-term",
        world: "votes",
        rules: &["V1"],
        description: "A voter follows any member with a higher term, despite its promise.",
        caught_by: &["ONE-LEADER"],
        edits: &[
            expression(
                VOTER,
                "promise.to != leader_id",
                "promise.to != leader_id && promise.to.term >= leader_id.term",
            ),
            expression(
                VOTER,
                "fresh && self.is_free(at)",
                "fresh && (self.is_free(at) || (candidate.term > self.term && !self.abstains(at)))",
            ),
        ],
    },
    Mutant {
        name: "trust-renews-itself",
        world: "votes",
        rules: &["V2"],
        description: "A leader extends its trust window without a quorum acking a heartbeat.",
        caught_by: &["ONE-LEADER"],
        edits: &[text(
            LEADER,
            "let from_seq = state.seq + 1;",
            "if MUTANT && state.trusted_until.is_some_and(|until| at.now < until) { \
                 let term = state.term; \
                 self.actions.push(Action::Confirmed { request, term }); \
                 return self.beat(at); \
             } \
             let from_seq = state.seq + 1;",
        )],
    },
    Mutant {
        name: "votes-are-trust",
        world: "votes",
        rules: &["V2"],
        description: "An elected candidate leads before a quorum has promised to follow it.",
        caught_by: &["ONE-LEADER", "TOKENS-RISE"],
        edits: &[text(
            LOCKS,
            "self.voter.confirm().await.ok_or_else(unconfirmed)?",
            "if MUTANT { \
                 let _ = futures_util::FutureExt::now_or_never(self.voter.confirm()); \
                 match self.voter.view().borrow().status { \
                     VoterStatus::Reigning { term } => Some(term), \
                     _ => None, \
                 } \
             } else { self.voter.confirm().await }.ok_or_else(unconfirmed)?",
        )],
    },
    Mutant {
        name: "acks-add-up",
        world: "votes",
        rules: &["V2"],
        description: "Acks for different heartbeats count toward one quorum.",
        caught_by: &["ONE-LEADER"],
        edits: &[expression(
            LEADER,
            "round.acks.clone()",
            "state.rounds.values().flat_map(|round| round.acks.iter().cloned())\
             .collect::<BTreeSet<_>>()",
        )],
    },
    Mutant {
        name: "no-abstention",
        world: "votes",
        rules: &["V4"],
        description: "A voter votes, acks and campaigns immediately after starting.",
        caught_by: &["ONE-LEADER", "TOKENS-RISE"],
        edits: &[expression(VOTE, "at.steady + window", "at.steady")],
    },
    Mutant {
        name: "ack-while-abstaining",
        world: "votes",
        rules: &["V4"],
        description: "A voter that has just started acks heartbeats, although it does not vote.",
        caught_by: &["ONE-LEADER", "TOKENS-RISE"],
        edits: &[expression(VOTER, "!self.abstains(at)", "true")
            .within("!self.abstains(at) && leader_id.term >= self.term")],
    },
    Mutant {
        name: "terms-from-one",
        world: "votes",
        rules: &["V5"],
        description: "A new term is one more than the highest term seen.",
        caught_by: &["TOKENS-RISE"],
        edits: &[expression(
            CAMPAIGN,
            "next_number(Some(highest_seen), at.wall_millis, self.floor)",
            "next_number(Some(highest_seen), 0, None)",
        )],
    },
    Mutant {
        name: "release-voids-every-promise",
        world: "votes",
        rules: &["V7"],
        description: "A late release also voids promises made to other leaders.",
        caught_by: &["ONE-LEADER"],
        edits: &[expression(VOTE, "promise.to == leader_id", "true")
            .within("self.promise.take_if(|promise| promise.to == leader_id);")],
    },
    Mutant {
        name: "mixed-voter-lists",
        world: "votes",
        rules: &["V9"],
        description: "Messages are accepted from senders with a different voter list or window.",
        caught_by: &["ONE-LEADER"],
        edits: &[expression(WIRE, "digest != self.digest.to_be_bytes()", "false")],
    },
    Mutant {
        name: "live-without-the-store",
        world: "live",
        rules: &["Live"],
        description: "A leader elected by the members it can see stops renewing its lease in the store.",
        caught_by: &["ONE-LEADER", "TRUST-WITHIN-LEASE"],
        edits: &[expression(
            LIVE,
            "tokio::join!(votes, self.store.renew_with_identity(claim, token))",
            "(votes.await, Ok::<_, LockError>((Renewal::Renewed, None)))",
        )],
    },
];
