//! The mutants: for each rule that forbids a definite bad outcome, the code without it.
//!
//! A mutant is a set of edits, each of which names the fragment that it replaces. The fragment must
//! be found exactly once, so that a mutant cannot rot unnoticed when the code changes.

mod bus;
mod leases;
mod members;
mod shards;
mod store;
mod vote;
mod work;

/// The code without one of its rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Mutant {
    /// What it is called: words with hyphens.
    pub(crate) name: &'static str,
    /// The kind of world in which it is sought.
    pub(crate) world: &'static str,
    /// The rules that it breaks.
    pub(crate) rules: &'static [&'static str],
    /// What it does, as a sentence.
    pub(crate) does: &'static str,
    /// The invariants of which one must catch it.
    pub(crate) caught_by: &'static [&'static str],
    /// What is changed.
    pub(crate) edits: &'static [Edit],
}

/// One fragment, and what stands there while the mutant lives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Edit {
    /// The file, from the top of the project.
    pub(crate) file: &'static str,
    /// A part of the file that occurs once, and contains the fragment once.
    pub(crate) within: &'static str,
    /// The fragment.
    pub(crate) find: &'static str,
    /// What stands there instead.
    pub(crate) replace: &'static str,
    /// How the switch is put around both.
    pub(crate) kind: Kind,
}

/// What a fragment is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// An expression: the switch chooses between two values.
    Expression,
    /// A statement: the switch chooses between two blocks.
    Statement,
    /// Neither, such as a comment: the replacement always stands there, and asks for the switch
    /// itself, by the word [`SWITCH`].
    Text,
}

/// What stands for "this mutant lives" in an edit of kind [`Kind::Text`].
pub(crate) const SWITCH: &str = "MUTANT";

/// A fragment that is unique in its file, or has its surroundings given by [`Edit::within`].
const fn expression(file: &'static str, find: &'static str, replace: &'static str) -> Edit {
    Edit {
        file,
        within: "",
        find,
        replace,
        kind: Kind::Expression,
    }
}

const fn statement(file: &'static str, find: &'static str, replace: &'static str) -> Edit {
    Edit {
        kind: Kind::Statement,
        ..expression(file, find, replace)
    }
}

const fn text(file: &'static str, find: &'static str, replace: &'static str) -> Edit {
    Edit {
        kind: Kind::Text,
        ..expression(file, find, replace)
    }
}

impl Edit {
    /// The fragment is the one in these surroundings.
    const fn within(self, within: &'static str) -> Self {
        Self { within, ..self }
    }
}

/// Rules that forbid something, and yet have no mutant, each with the reason.
pub(crate) const EXCEPTIONS: &[(&str, &str)] = &[
    (
        "K2",
        "the bound protects readers that store numbers as doubles, and none is simulated",
    ),
    (
        "G3",
        "needless version changes cost traffic but break no invariant; tests of idle fleets count the traffic",
    ),
    (
        "R1",
        "an abandoned grant expires after a ttl, within the allowed time without a leader; a conformance check covers the rule",
    ),
    ("R3", "tests of clock steps on each store cover the rule"),
    ("U14", "the memory backend keeps no log of messages"),
    (
        "G6",
        "it affects only the member list, never leaders or owners, so no simulated invariant depends on it",
    ),
    (
        "G8",
        "the memory backend always returns the whole group; tests of the known member list, and of the cost of a join on real servers, cover the rule",
    ),
    (
        "S9",
        "the parts of the memory store fail together, so no planner keeps its lease while it cannot plan; the planner's own tests cover the rule",
    ),
    (
        "V3",
        "the lease above the vote machine ends with its trust window (T2) and resigns, so no work runs even if that machine still counts itself as leader",
    ),
    (
        "V6",
        "promises alone protect a leader (V1), so without pre-votes a returning member causes extra messages but ends no term",
    ),
    (
        "W4",
        "an abandoned grant expires after a ttl, within the allowed time without a leader; tests that drop a campaign at every poll cover the rule",
    ),
    (
        "W5",
        "simulated work always uses its guard, and so captures it; tests of closures that ignore their guard cover the rule",
    ),
    (
        "W6",
        "a lease that a late renewal restores expires after a ttl, within the same bound; a test of in-flight renewals covers the rule",
    ),
    (
        "W7",
        "leaders that preempt each other break no invariant; tests of priorities cover the rule",
    ),
    ("U10", "the memory backend keeps no log of messages"),
    ("U11", "the memory backend keeps no log of messages"),
    ("U12", "the memory backend keeps no log of messages"),
    ("U15", "the memory backend keeps no log of messages"),
    ("U17", "the memory backend adds a subscription at once"),
    (
        "U18",
        "the memory backend is one server, with one kind of channel",
    ),
    (
        "U19",
        "the memory backend has no numbered databases; tests on a real server publish in two",
    ),
    (
        "U20",
        "the memory backend has one way to publish; tests on real servers mix them",
    ),
    (
        "U21",
        "the memory backend has no SQL; tests on a real server read what sessions publish as streams",
    ),
    (
        "I5",
        "the memory backend knows whether it is new; tests drop the schema, or flush the server, while holders still trust their leases",
    ),
    (
        "I7",
        "the memory backend is the server itself; tests promote a replica, or restart a server, under a running client",
    ),
    ("I8", "the memory backend has no standbys"),
    ("G5", SESSIONS),
    (
        "D2",
        "the memory backend loses no wake-up; tests on a real server drop wake-ups, and check that the waiter still gets the lease",
    ),
    (
        "D3",
        "the memory backend evicts nothing; a test on a real server with an evicting policy checks the refusal",
    ),
    ("P7", SESSIONS),
    ("P12", SESSIONS),
    ("P13", SESSIONS),
    ("P14", SESSIONS),
    ("P15", SESSIONS),
    ("P16", SESSIONS),
    ("P17", SESSIONS),
    ("P18", SESSIONS),
    ("P19", SESSIONS),
    ("P20", SESSIONS),
    ("P21", SESSIONS),
    ("F2", SESSIONS),
    (
        "F3",
        "the memory backend has no transactions; a test of what a fenced transaction blocks covers the rule",
    ),
];

const SESSIONS: &str = "the memory backend has no sessions: the model of take-overs, which has its \
    own planted defects, and tests on a real server cover the rule";

/// All mutants, by subject.
pub(crate) fn all() -> Vec<Mutant> {
    [
        leases::MUTANTS,
        store::MUTANTS,
        members::MUTANTS,
        shards::MUTANTS,
        bus::MUTANTS,
        work::MUTANTS,
        vote::MUTANTS,
    ]
    .concat()
}
