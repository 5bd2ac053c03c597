//! Checks random calls against a reference model.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinator_core::{Acquisition, Claim, FencingToken, Key, Release, Renewal};
use tokio::time::{Instant, sleep};

use super::client::{Client, Locks, with_short_ttl};
use crate::random::Random;
use crate::report::{Stop, Verdict, recent_steps, require, violation};
use crate::skip::Skip;

const STEPS: usize = 250;

/// The expected state of one key.
#[derive(Debug, Default)]
struct Lease {
    last_token: FencingToken,
    held: Option<Grant>,
    /// The most recently released claim. Cleared by the next grant.
    released: Option<Claim>,
}

#[derive(Debug, Clone)]
struct Grant {
    client: usize,
    claim: Claim,
    token: FencingToken,
    until: Instant,
}

struct Run<'a> {
    lab: &'a Locks,
    clients: Vec<Client<'a>>,
    keys: Vec<Key>,
    leases: BTreeMap<Key, Lease>,
    /// All grants issued so far, used to pick a stale token.
    grants: Vec<Grant>,
    /// The earliest time a held lease may expire, in real-time runs. Later responses are
    /// inconclusive.
    valid_until: Option<Instant>,
    random: Random,
    log: Vec<String>,
}

pub(super) async fn random_calls_match_the_model(lab: &Locks) -> Verdict {
    // A backend may space renewals by a fraction of their TTL, so a long TTL would make this check
    // slow.
    lab.with_short_max_ttl(async |lab| compare_with_model(lab).await).await
}

async fn compare_with_model(lab: &Locks) -> Verdict {
    let mut run = Run {
        lab,
        clients: vec![lab.client("ann").await?, lab.client("ann").await?, lab.client("bob").await?],
        keys: vec![Key::new("k"), Key::new("l")],
        leases: BTreeMap::new(),
        grants: Vec::new(),
        valid_until: None,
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
        if self.lab.settings().virtual_time {
            self.expire();
        } else {
            self.note_first_expiry();
            self.renew_old_grants().await?;
            self.note_first_expiry();
        }
        match self.random.below(12) {
            0..4 => self.new_claim().await,
            4 => self.claim_again().await,
            5..7 => match self.random.pick(&self.grants).cloned() {
                Some(grant) => self.renew(grant).await,
                None => Ok(()),
            },
            7..9 => self.release().await,
            9..11 => self.compare().await,
            _ => {
                self.pass_time().await;
                Ok(())
            }
        }
    }

    fn lease(&mut self, key: &Key) -> &mut Lease {
        self.leases.entry(key.clone()).or_default()
    }

    /// Removes expired grants. This is only called in virtual time, where expiry times are exact.
    fn expire(&mut self) {
        let now = Instant::now();
        for lease in self.leases.values_mut() {
            lease.held.take_if(|grant| grant.until <= now);
        }
    }

    /// Updates `valid_until`, allowing 1% for clock drift.
    fn note_first_expiry(&mut self) {
        self.valid_until = self
            .leases
            .values()
            .filter_map(|lease| lease.held.as_ref())
            .map(|grant| grant.until - grant.claim.ttl / 100)
            .min();
    }

    /// Renews leases that are past half their TTL, so that they don't expire during a real-time
    /// run.
    async fn renew_old_grants(&mut self) -> Verdict {
        for key in self.keys.clone() {
            if let Some(grant) = self.lease(&key).held.clone()
                && grant.until < Instant::now() + grant.claim.ttl / 2
            {
                self.renew(grant).await?;
            }
        }
        Ok(())
    }

    fn ttl(&mut self) -> Duration {
        if self.lab.settings().virtual_time {
            Duration::from_millis(501 + self.random.next() % 3_000)
        } else {
            self.lab.long()
        }
    }

    async fn pass_time(&mut self) {
        // In real time, call latency is unpredictable, so leases are never allowed to expire.
        if self.lab.settings().virtual_time {
            let duration = Duration::from_millis(self.random.next() % 1_500);
            self.log.push(format!("sleep {duration:?}"));
            sleep(duration).await;
        }
    }

    fn mismatch(&self, wanted: &str, seen: impl std::fmt::Debug) -> Verdict {
        if self.valid_until.is_some_and(|until| Instant::now() >= until) {
            return Err(Stop::Skip(Skip::TooSlow));
        }
        let history = recent_steps(&self.log);
        Err(violation(format!("{wanted}, after: {history}"), seen))
    }

    async fn new_claim(&mut self) -> Verdict {
        let client = self.random.below(self.clients.len());
        let key = self.keys[self.random.below(self.keys.len())].clone();
        let ttl = self.ttl();
        let mut claim = self.clients[client].claim(&key, ttl);
        if self.random.below(4) == 0 {
            let floor = self.lease(&key).last_token.get() + self.random.next() % 1_000;
            claim.floor = Some(FencingToken::new(floor));
        }
        self.submit(client, claim).await
    }

    async fn claim_again(&mut self) -> Verdict {
        let Some(grant) = self.random.pick(&self.grants).cloned() else {
            return Ok(());
        };
        let lease = self.leases.entry(grant.claim.key.clone()).or_default();
        let is_held = lease.held.as_ref().is_some_and(|held| held.token == grant.token);
        if is_held {
            return self.submit(grant.client, grant.claim).await;
        }
        if lease.released.as_ref() == Some(&grant.claim) {
            self.log.push(format!("retry claim {} from client {}", grant.claim.id, grant.client));
            let client = &self.clients[grant.client];
            return client.require_rejected(&grant.claim, "the claim was released").await;
        }
        // The store may forget older claims, so the result of retrying them is unspecified.
        Ok(())
    }

    async fn submit(&mut self, client: usize, claim: Claim) -> Verdict {
        let sent_at = Instant::now();
        let response = self.clients[client].acquire(&claim).await?;
        let lease = self.leases.entry(claim.key.clone()).or_default();
        let last_token = lease.last_token;
        let held = lease.held.clone();
        self.log.push(format!("{client} claims {} as {}: {response:?}", claim.key, claim.id));

        let is_retry_of = |grant: &Grant| grant.client == client && grant.claim.id == claim.id;
        match (response, held) {
            (Acquisition::Granted(token), None) => {
                let floor = last_token.max(claim.floor.unwrap_or_default());
                require(token > floor, format!("a token above {floor}"), token)?;
                let until = sent_at + claim.ttl;
                let grant = Grant { client, claim, token, until };
                lease.last_token = token;
                lease.released = None;
                lease.held = Some(grant.clone());
                self.grants.push(grant);
                Ok(())
            }
            (Acquisition::Granted(token), Some(held))
                if token == held.token && is_retry_of(&held) =>
            {
                Ok(())
            }
            (Acquisition::HeldBy(reported), Some(held))
                if reported.token == held.token && !is_retry_of(&held) =>
            {
                Ok(())
            }
            (response, held) => {
                self.mismatch(&format!("a result consistent with {held:?}"), response)
            }
        }
    }

    async fn renew(&mut self, grant: Grant) -> Verdict {
        let held = self.lease(&grant.claim.key).held.as_ref();
        let claim = if held.is_some_and(|held| held.token == grant.token) {
            grant.claim.clone()
        } else {
            with_short_ttl(&grant.claim)
        };
        let sent_at = Instant::now();
        let response = self.clients[grant.client].renew(&claim, grant.token).await?;
        self.log.push(format!("{} renews {}: {response:?}", grant.client, grant.token));
        let lease = self.leases.entry(grant.claim.key.clone()).or_default();
        let held = lease.held.as_mut().filter(|held| held.token == grant.token);
        let wanted = match held {
            Some(held) => {
                held.until = sent_at + held.claim.ttl;
                Renewal::Renewed
            }
            None => Renewal::Lost,
        };
        if response == wanted {
            return Ok(());
        }
        self.mismatch(&format!("{wanted:?} for {}", grant.token), response)
    }

    async fn release(&mut self) -> Verdict {
        let Some(grant) = self.random.pick(&self.grants).cloned() else {
            return Ok(());
        };
        let client = &self.clients[grant.client];
        let call = client.backend.release(&grant.claim, grant.token, None);
        let response = self.lab.succeeds("release", call).await?;
        self.log.push(format!("{} releases {}: {response:?}", grant.client, grant.token));
        let lease = self.leases.entry(grant.claim.key.clone()).or_default();
        let wanted = if lease.held.take_if(|held| held.token == grant.token).is_some() {
            lease.released = Some(grant.claim);
            Release::Released
        } else {
            Release::NotHeld
        };
        if response == wanted {
            return Ok(());
        }
        self.mismatch(&format!("{wanted:?} for {}", grant.token), response)
    }

    async fn compare(&mut self) -> Verdict {
        let key = self.keys[self.random.below(self.keys.len())].clone();
        let observer = self.random.below(self.clients.len());
        let reported = self.clients[observer].holder(&key).await?.map(|holder| holder.token);
        self.log.push(format!("{observer} sees {reported:?}"));
        let wanted = self.lease(&key).held.as_ref().map(|held| held.token);
        if reported == wanted {
            return Ok(());
        }
        self.mismatch(&format!("{wanted:?} as the holder of {key}"), reported)
    }
}
