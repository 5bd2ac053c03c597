//! Support for testing invariants: a world state of three members, and synthetic events.

use std::collections::BTreeSet;
use std::time::Duration;

use coordinator_memory::Event;
use coordinator_node::core::{
    Document, Epoch, FencingToken, Incarnation, Instance, Layout, LostCause, Member, MemberId,
    MemberState, Profile, Report, Routing, Slot, Snapshot,
};

use super::{Invariant, Verdict};
use crate::bounds::Timing;
use crate::observation::{Observation, Swap};
use crate::state::{Access, HeldName, Hold, HoldId, HoldKind, Process, WorldState};

pub(crate) struct Stage {
    pub(crate) state: WorldState,
    invariant: Box<dyn Invariant>,
}

/// Returns a member's first process.
pub(crate) fn m(host: usize) -> Process {
    Process { host, generation: 1 }
}

impl Stage {
    /// Starts with three healthy members.
    pub(crate) fn new(invariant: impl Invariant + 'static) -> Self {
        let wanted = ["g/leader", "g/orders/0"].map(HeldName::from);
        let mut stage = Self {
            state: WorldState::new(Timing::default(), 3, BTreeSet::from(wanted)),
            invariant: Box::new(invariant),
        };
        for host in 0..3 {
            stage.state.hosts[host].wanted = true;
            stage.ok(Observation::Started(m(host)));
            let id = MemberId::new(format!("m{host}"));
            stage.ok(Observation::Named(m(host), "g".into(), id));
        }
        stage
    }

    pub(crate) fn at(&mut self, seconds: u64) -> &mut Self {
        self.state.now = Duration::from_secs(seconds);
        self
    }

    #[expect(
        clippy::needless_pass_by_value,
        reason = "the caller has no further use for the event"
    )]
    pub(crate) fn observe(&mut self, observation: Observation) -> Verdict {
        self.state.take(&observation);
        self.invariant.observe(&self.state, &observation)
    }

    /// Asserts that the event is not a violation.
    pub(crate) fn ok(&mut self, observation: Observation) {
        let verdict = self.observe(observation);
        assert_eq!(verdict, Ok(()), "{}", self.invariant.name());
    }

    /// Asserts that the event is a violation.
    pub(crate) fn bad(&mut self, observation: Observation) {
        let verdict = self.observe(observation);
        assert!(verdict.is_err(), "expected a violation of {}", self.invariant.name());
    }

    fn begin(&mut self, host: usize, what: &str, kind: HoldKind, token: u64) -> HoldId {
        self.state.holds.push(Hold {
            what: what.into(),
            kind,
            process: m(host),
            token,
            began: self.state.now,
            initial_trust: Duration::ZERO,
            lost: None,
            draining: None,
            stopped: None,
            stuck: None,
            claimed: false,
            kept: false,
            request: None,
        });
        self.state.holds.len() - 1
    }

    /// Adds a leadership hold whose work hasn't started yet.
    pub(crate) fn leader(&mut self, host: usize, token: u64) -> HoldId {
        self.begin(host, "g/leader", HoldKind::Lease("g/leader".into()), token)
    }

    /// Adds a shard hold whose work hasn't started yet.
    pub(crate) fn owner(&mut self, host: usize, token: u64) -> HoldId {
        self.begin(host, "g/orders/0", HoldKind::Shard { number: 0 }, token)
    }

    /// Adds an item hold whose work hasn't started yet.
    pub(crate) fn item(&mut self, host: usize, name: &str, token: u64) -> HoldId {
        self.begin(host, name, HoldKind::Item, token)
    }

    /// Makes a request and admits it. Fails if the admission is a violation.
    pub(crate) fn acquire(&mut self, host: usize, access: Access) -> Result<HoldId, String> {
        let (request, hold) = (self.state.requests.len(), self.leader(host, 1));
        self.ok(Observation::Requests(m(host), access));
        self.ok(Observation::Begins(hold));
        self.observe(Observation::Admitted(request, hold))?;
        Ok(hold)
    }

    /// Adds a hold on part of a dense keyspace, without starting its work.
    pub(crate) fn part(&mut self, host: usize, index: u16, count: u16, cut: u64) -> HoldId {
        self.begin(host, "g/mails", HoldKind::Part { cut, index, count }, cut)
    }

    /// Like `part`, but for a two-way split with an explicit token.
    pub(crate) fn part_with(&mut self, host: usize, index: u16, cut: u64, token: u64) -> HoldId {
        let count = 2;
        self.begin(host, "g/mails", HoldKind::Part { cut, index, count }, token)
    }
}

pub(crate) fn lost(hold: HoldId) -> Observation {
    Observation::Lost(hold, LostCause::Expired)
}

pub(crate) fn granted(host: usize, token: u64) -> Observation {
    Observation::Store(Event::Granted {
        key: "g/leader".into(),
        owner: MemberId::new(format!("m{host}")),
        instance: Instance::from_bytes([1; 16]),
        token: FencingToken::new(token),
        ttl: Duration::from_secs(10),
    })
}

pub(crate) fn renewed(host: usize, token: u64) -> Observation {
    Observation::Store(Event::Renewed {
        key: "g/leader".into(),
        owner: MemberId::new(format!("m{host}")),
        token: FencingToken::new(token),
        ttl: Duration::from_secs(10),
    })
}

pub(crate) fn removed(token: u64) -> Observation {
    Observation::Store(Event::LeaseRemoved {
        key: "g/leader".into(),
        token: FencingToken::new(token),
    })
}

pub(crate) fn joined(host: usize, incarnation: u64) -> Observation {
    Observation::Store(Event::Joined {
        group: "g".into(),
        id: MemberId::new(format!("m{host}")),
        incarnation: Incarnation::new(incarnation),
    })
}

pub(crate) fn beat(host: usize, incarnation: u64) -> Observation {
    Observation::Store(Event::Beat {
        group: "g".into(),
        id: MemberId::new(format!("m{host}")),
        incarnation: Incarnation::new(incarnation),
        ttl: Duration::from_secs(10),
    })
}

pub(crate) fn data_lost() -> Observation {
    Observation::Store(Event::MemoryLost {
        memory: coordinator_node::core::MemoryId::new("memory-2"),
    })
}

/// Returns a document with the given owner and grant epoch for each shard.
pub(crate) fn document(epoch: u64, owners: &[Option<(u16, u64)>]) -> Document {
    let shards = u16::try_from(owners.len()).unwrap();
    let layout = Layout::Fixed { shards };
    let mut document = Document::new(FencingToken::new(1), layout, Routing::default());
    document.epoch = Epoch::new(epoch);
    let incarnation = |host| (MemberId::new(format!("m{host}")), Incarnation::new(1));
    document.members = (0..3).map(incarnation).collect();
    document.slots = owners
        .iter()
        .map(|owner| match owner {
            None => Slot::Free { reserved: None },
            Some((member, token)) => Slot::Owned { member: *member, token: Epoch::new(*token) },
        })
        .collect();
    document
}

/// Returns a member as the store reports it.
pub(crate) fn member(host: usize, is_live: bool) -> Member {
    let id = MemberId::new(format!("m{host}"));
    let ttl = Duration::from_secs(10);
    let mut member = Member::new(id, Incarnation::new(1), Instance::from_bytes([1; 16]), ttl);
    member.state = if is_live {
        MemberState::Live { expires_in: ttl, evicted: false }
    } else {
        MemberState::Due
    };
    member.profile = Profile::new();
    member.report = Report::new();
    member
}

/// Returns a swap from `previous` to `next` in which only the members in `live` are alive.
pub(crate) fn swapped(previous: Option<Document>, next: Document, live: &[usize]) -> Observation {
    Observation::Swapped(Box::new(Swap {
        group: "g".into(),
        keyspace: "orders".into(),
        previous,
        next,
        ended: Vec::new(),
        members: Snapshot {
            members: (0..3).map(|host| member(host, live.contains(&host))).collect(),
            ..Snapshot::default()
        },
        erased: Vec::new(),
    }))
}
