//! The scopes to explore. Each is one model, explored exhaustively within a fault budget.

use std::fmt;

use super::{
    Counterexample, Explored, Model, clockless, explore, handoff, lease, releaser, takeover, vote,
};

/// The state limit, which no scope should reach.
const MAX_STATES: usize = 20_000_000;

/// A model paired with a fault budget.
pub struct Scope {
    /// The model's name.
    pub model: &'static str,
    /// The number of members or processes.
    pub members: usize,
    /// The fault budget, as text.
    pub faults: String,
    /// The injected defect, and the property that it is expected to violate.
    pub planted: Option<(String, &'static str)>,
    explore: Box<dyn Fn() -> Result<Explored, Counterexample> + Send>,
}

impl fmt::Debug for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, {}", self.model, self.faults)
    }
}

impl Scope {
    /// Visits every state.
    ///
    /// # Errors
    /// Returns a run that violates a property.
    pub fn explore(&self) -> Result<Explored, Counterexample> {
        (self.explore)()
    }

    fn plants<M: Model + Send + 'static>(
        (model, found_by): (&'static str, &'static str),
        planted: M,
        faults: &impl fmt::Debug,
        defect: &impl fmt::Debug,
    ) -> Self {
        Self {
            model,
            members: 3,
            faults: describe_budget(faults),
            planted: Some((format!("{defect:?}"), found_by)),
            explore: Box::new(move || explore(&planted, MAX_STATES)),
        }
    }

    fn lease(faults: lease::Faults) -> Self {
        let model = lease::Election { members: 3, faults, defect: None, backed: true };
        Self {
            model: "election by lease",
            members: 3,
            faults: describe_budget(&faults),
            planted: None,
            explore: Box::new(move || explore(&model, MAX_STATES)),
        }
    }

    fn vote(faults: vote::Faults) -> Self {
        let defect = None;
        let model = vote::Election { faults, defect };
        Self {
            model: "election by vote",
            members: 3,
            faults: describe_budget(&faults),
            planted: None,
            explore: Box::new(move || explore(&model, MAX_STATES)),
        }
    }

    fn handoff(faults: handoff::Faults) -> Self {
        let defect = None;
        let model = handoff::Handoff { faults, defect };
        Self {
            model: "shard handoff",
            members: 3,
            faults: describe_budget(&faults),
            planted: None,
            explore: Box::new(move || explore(&model, MAX_STATES)),
        }
    }

    fn releaser(faults: releaser::Faults) -> Self {
        let defect = None;
        let model = releaser::Release { faults, defect };
        Self {
            model: "release after a kill",
            members: 2,
            faults: describe_budget(&faults),
            planted: None,
            explore: Box::new(move || explore(&model, MAX_STATES)),
        }
    }

    fn clockless(model: clockless::Clockless) -> Self {
        let clockless::Clockless { workload, writes, stalls, skew, faults, .. } = model;
        let kind = if model.only_swaps_stall { "delayed swaps" } else { "stalls" };
        Self {
            model: "clockless store",
            members: model.processes.into(),
            faults: format!(
                "{workload:?}, writes: {writes}, {kind}: {stalls}, skew: {skew}, {faults:?}"
            ),
            planted: None,
            explore: Box::new(move || explore(&model, MAX_STATES)),
        }
    }

    fn takeover(model: takeover::Takeover) -> Self {
        let name = match (model.policy, model.writes) {
            (takeover::Policy::WaitOut, _) => "takeover by waiting",
            _ if model.batched => "takeover in batches",
            (_, None) => "takeover by evidence",
            (_, Some(_)) => "takeover from writers",
        };
        Self {
            model: name,
            members: model.processes,
            faults: describe_budget(&model.faults),
            planted: None,
            explore: Box::new(move || explore(&model, MAX_STATES)),
        }
    }
}

/// Returns the planted defects that take too long to find in a regular test.
fn planted() -> Vec<Scope> {
    let vote = |defect, faults, found_by| {
        let planted = vote::Election { faults, defect: Some(defect) };
        Scope::plants(("election by vote", found_by), planted, &faults, &defect)
    };
    let handoff = |defect, faults, found_by| {
        let planted = handoff::Handoff { faults, defect: Some(defect) };
        Scope::plants(("shard handoff", found_by), planted, &faults, &defect)
    };
    let shards = handoff::Faults::NONE;
    vec![
        vote(
            vote::Defect::NoAbstention,
            vote::Faults::NONE.crashes(1).cuts(1).losses(1),
            "ONE-LEADER",
        ),
        handoff(handoff::Defect::ShortTtl, shards.cuts(1), "ONE-OWNER"),
        handoff(handoff::Defect::NeverDue, shards.crashes(1), "livelock"),
    ]
}

/// Returns the scopes for Postgres lease takeover.
fn takeovers() -> Vec<Scope> {
    let two = takeover::Takeover::of(2);
    let three = takeover::Takeover::of(3);
    let none = takeover::Faults::NONE;
    let waits = two.policy(takeover::Policy::WaitOut, takeover::Closes::Any);
    let models = [
        two.faults(none.closes(2).delays(2)),
        two.faults(none.closes(1).cuts(1).delays(1).kills(1)),
        two.faults(none.closes(1).cuts(1).freezes(1).exits(1)),
        two.faults(none.double_closes(1).closes(1).restarts(1).delays(1)),
        two.faults(none.crashes(1).closes(1).freezes(1)),
        two.faults(none.resigns(1).kills(1).delays(1).freezes(1)),
        two.faults(none.silences(1).delays(1).cuts(1).closes(1)),
        two.faults(none.silences(1).freezes(1).restarts(1)),
        two.survivor().faults(none.double_closes(1).restarts(1).delays(1)),
        three.faults(none.kills(1).resigns(1).delays(1)),
        three.faults(none.kills(1).restarts(1).closes(1)),
        three.faults(none.exits(1).closes(1).freezes(1)),
        two.writes(1).faults(none.freezes(1).delays(1)),
        two.writes(4).faults(none.closes(1).delays(1)),
        two.batched().writes(1).faults(none.kills(1).delays(1)),
        waits.faults(none.double_closes(1).closes(1).delays(1).kills(1)),
    ];
    models.into_iter().map(Scope::takeover).collect()
}

/// Formats the nonzero entries of a fault budget.
fn describe_budget(faults: &impl fmt::Debug) -> String {
    let text = format!("{faults:?}");
    let fields = text.trim_start_matches("Faults { ").trim_end_matches(" }");
    let some = fields.split(", ").filter(|field| !field.ends_with(": 0"));
    some.collect::<Vec<_>>().join(", ")
}

/// Returns all scopes.
pub fn all() -> Vec<Scope> {
    let lease = lease::Faults::NONE;
    let vote = vote::Faults::NONE;
    let handoff = handoff::Faults::NONE;
    let mut all = planted();
    all.extend(takeovers());
    all.extend(clockless::large_scopes().into_iter().map(Scope::clockless));
    all.push(Scope::releaser(releaser::Faults {
        suspends: 3,
        failures: 1,
        stalls: 3,
        data_losses: 3,
    }));
    all.extend([
        Scope::handoff(handoff.sleeps(1)),
        Scope::handoff(handoff.cuts(1)),
        Scope::handoff(handoff.crashes(1)),
        Scope::handoff(handoff.data_losses(1).losses(1)),
        Scope::handoff(handoff.replacements(1).delays(1)),
        Scope::handoff(handoff.crashes(1).member_delays(1)),
        Scope::handoff(handoff.data_losses(1).delays(1)),
        Scope::vote(vote.crashes(1).losses(1).cuts(1)),
        Scope::vote(vote.crashes(1).sleeps(1)),
        Scope::vote(vote.crashes(1).delays(1)),
        Scope::vote(vote.resigns(1).delays(1)),
        Scope::vote(vote.resigns(1).copies(1)),
        Scope::vote(vote.crashes(1).jumps(1)),
        Scope::vote(vote.losses(3)),
        Scope::lease(lease.crashes(1).sleeps(1).data_losses(1)),
        Scope::lease(lease.crashes(1).losses(1).delays(1)),
        Scope::lease(lease.crashes(1).losses(1).data_losses(1)),
        Scope::lease(lease.crashes(1).losses(1).resigns(1)),
        Scope::lease(lease.losses(2).delays(1)),
        Scope::lease(lease.sleeps(1).delays(2)),
    ]);
    all
}
