//! Checks random calls against a reference model.

use std::collections::BTreeMap;
use std::fmt::Debug;

use coordinator_core::{Load, Position, Save, ShardId};

use super::client::{Checkpoints, Worker, load_fenced, save_fenced};
use crate::random::Random;
use crate::report::{Verdict, recent_steps, violation};

const STEPS: usize = 300;

/// The expected state of one shard.
#[derive(Debug, Default)]
struct Shard {
    claim: Option<Claim>,
    position: Option<String>,
}

#[derive(Debug, Clone, Copy)]
struct Claim {
    /// The highest token that has claimed the shard.
    fence: u64,
    /// The number of that token's last save.
    last_save: Option<u64>,
}

struct Run<'a> {
    worker: Worker<'a>,
    shards: BTreeMap<ShardId, Shard>,
    random: Random,
    log: Vec<String>,
}

pub(super) async fn random_calls_match_the_model(lab: &Checkpoints) -> Verdict {
    let mut run = Run {
        worker: lab.worker().await?,
        shards: BTreeMap::new(),
        random: lab.random(),
        log: Vec::new(),
    };
    for _ in 0..STEPS {
        run.worker.shard = ShardId::new(if run.random.below(2) == 0 { 1 } else { 2 });
        if run.random.below(4) == 0 {
            run.load().await?;
        } else {
            run.save().await?;
        }
    }
    Ok(())
}

impl Run<'_> {
    fn mismatch(&self, wanted: impl Debug, seen: impl Debug) -> Verdict {
        let history = recent_steps(&self.log);
        Err(violation(format!("{wanted:?}, after: {history}"), seen))
    }

    /// Picks a random token close to the shard's highest token.
    fn token(&mut self) -> u64 {
        let shard = self.shards.entry(self.worker.shard).or_default();
        let highest = shard.claim.map_or(1, |claim| claim.fence);
        let jump = [0, 0, 0, 0, 1, 2][self.random.below(6)];
        (highest + jump).saturating_sub(self.random.next() % 2).max(1)
    }

    async fn load(&mut self) -> Verdict {
        let token = self.token();
        let response = self.worker.load(token).await?;
        self.log.push(format!("load shard {} with token {token}", self.worker.shard));
        let shard = self.shards.entry(self.worker.shard).or_default();
        let wanted = match shard.claim {
            Some(Claim { fence, .. }) if token < fence => load_fenced(fence),
            claim => {
                if claim.is_none_or(|claim| token > claim.fence) {
                    shard.claim = Some(Claim { fence: token, last_save: None });
                }
                Load::Loaded(shard.position.as_deref().map(Position::new))
            }
        };
        if response == wanted {
            return Ok(());
        }
        self.mismatch(wanted, response)
    }

    async fn save(&mut self) -> Verdict {
        let token = self.token();
        let number = 1 + self.random.next() % 6;
        // Use only two positions, so that a repeated save number sometimes has the same position
        // and sometimes a different one.
        let position = format!("page {}", self.random.below(2));
        let response = self.worker.save(token, number, &position).await?;
        self.log.push(format!(
            "save #{number} to shard {} with token {token}: {position}",
            self.worker.shard
        ));
        let shard = self.shards.entry(self.worker.shard).or_default();
        let wanted = shard.save(token, number, &position);
        if response == wanted {
            return Ok(());
        }
        self.mismatch(wanted, response)
    }
}

impl Shard {
    fn save(&mut self, token: u64, number: u64, position: &str) -> Save {
        let Some(Claim { fence, last_save }) = self.claim else {
            return save_fenced(None);
        };
        if token < fence {
            return save_fenced(Some(fence));
        }
        if token == fence
            && let Some(last_save) = last_save
        {
            let is_retry = number == last_save && self.position.as_deref() == Some(position);
            if number <= last_save && !is_retry {
                return Save::Superseded;
            }
        }
        self.claim = Some(Claim { fence: token, last_save: Some(number) });
        self.position = Some(position.to_owned());
        Save::Saved
    }
}
