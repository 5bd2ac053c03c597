//! Checks random calls against a reference model.

use std::collections::BTreeMap;
use std::fmt::Debug;

use coordinator_core::{Epoch, FencingToken, PlannerFence, StoredDocument, Swapped};

use super::client::{Planner, Plans};
use crate::random::Random;
use crate::report::{Verdict, recent_steps, violation};

const STEPS: usize = 200;
const KEYSPACES: [&str; 2] = ["orders", "users"];

/// The expected state of one keyspace.
#[derive(Debug, Default)]
struct KeyspaceState {
    stored: Option<StoredDocument>,
    /// All epochs issued so far, used to pick a stale epoch.
    epochs: Vec<Epoch>,
    token: FencingToken,
}

struct Run<'a> {
    planners: [Planner<'a>; 2],
    keyspaces: BTreeMap<&'static str, KeyspaceState>,
    random: Random,
    log: Vec<String>,
}

pub(super) async fn random_calls_match_the_model(lab: &Plans) -> Verdict {
    let mut run = Run {
        planners: [lab.planner().await?, lab.planner().await?],
        keyspaces: KEYSPACES.map(|name| (name, KeyspaceState::default())).into(),
        random: lab.random(),
        log: Vec::new(),
    };
    for _ in 0..STEPS {
        run.step().await?;
    }
    Ok(())
}

impl Run<'_> {
    async fn step(&mut self) -> Verdict {
        let keyspace = KEYSPACES[self.random.below(KEYSPACES.len())];
        let planner = self.random.below(self.planners.len());
        self.planners[planner].keyspace = keyspace.into();
        match self.random.below(8) {
            0..5 => self.swap(planner, keyspace).await,
            5 => self.lead(planner, keyspace).await,
            _ => self.load(planner, keyspace).await,
        }
    }

    fn mismatch(&self, wanted: &str, seen: impl Debug) -> Verdict {
        let history = recent_steps(&self.log);
        Err(violation(format!("{wanted}, after: {history}"), seen))
    }

    /// Picks a random token close to the keyspace's highest token.
    fn token(&mut self, keyspace: &str) -> FencingToken {
        let highest = self.keyspaces.get(keyspace).map_or(0, |state| state.token.get());
        FencingToken::new((highest + self.random.next() % 3).saturating_sub(1).max(1))
    }

    async fn swap(&mut self, planner: usize, keyspace: &'static str) -> Verdict {
        let token = self.token(keyspace);
        let Some(state) = self.keyspaces.get_mut(keyspace) else {
            return Ok(());
        };
        let stored = state.stored.as_ref().map(|stored| stored.epoch);
        let expected = match self.random.below(6) {
            0 => self.random.pick(&state.epochs).copied(),
            _ => stored,
        };
        self.planners[planner].token = token;
        let text = format!("document {}", self.log.len());
        let swap = self.planners[planner].request(expected, &text);
        let response = self.planners[planner].submit(&swap).await?;
        self.log.push(format!(
            "swap {keyspace} expecting {expected:?} with token {token}: {response:?}"
        ));

        let fenced = token < state.token;
        let conflict = expected != stored;
        let highest_token = state.token;
        let matches_model = match &response {
            Swapped::Stored(epoch) => {
                let has_increased = *epoch > stored.unwrap_or_default();
                state.stored = Some(StoredDocument { epoch: *epoch, document: swap.document });
                state.epochs.push(*epoch);
                state.token = token.max(state.token);
                !fenced && !conflict && has_increased
            }
            Swapped::Conflict { found } => conflict && *found == stored,
            Swapped::Fenced { by: reported } => fenced && *reported == highest_token,
            Swapped::NotEnded(_) => false,
        };
        if matches_model {
            return Ok(());
        }
        self.mismatch(
            &format!("a result consistent with epoch {stored:?} and token {highest_token}"),
            response,
        )
    }

    async fn lead(&mut self, planner: usize, keyspace: &'static str) -> Verdict {
        let token = self.token(keyspace);
        let response = self.planners[planner].lead(token.get()).await?;
        self.log.push(format!("lead {keyspace} with token {token}"));
        let Some(state) = self.keyspaces.get_mut(keyspace) else {
            return Ok(());
        };
        let wanted = if token < state.token {
            PlannerFence::Fenced { by: state.token }
        } else {
            state.token = token;
            PlannerFence::Led(state.stored.clone())
        };
        if response == wanted {
            return Ok(());
        }
        self.mismatch(&format!("{wanted:?}"), response)
    }

    async fn load(&mut self, planner: usize, keyspace: &'static str) -> Verdict {
        let loaded = self.planners[planner].load().await?;
        let wanted = self.keyspaces.get(keyspace).and_then(|state| state.stored.clone());
        self.log.push(format!("load {keyspace}"));
        if loaded == wanted {
            return Ok(());
        }
        self.mismatch(&format!("{wanted:?}"), loaded)
    }
}
