//! Records who works on each resource, and checks every change of owner.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, anyhow};
use coordinator_node::{FencingToken, LeaseView, MemberId, WorkResult};
use tokio::sync::watch;

/// The member that is working on each resource.
pub(crate) type Owners = BTreeMap<String, MemberId>;

#[derive(Clone, Default)]
pub(crate) struct Ledger(watch::Sender<State>);

#[derive(Default)]
struct State {
    /// The latest holder of each resource, even if its work has stopped.
    holders: BTreeMap<String, Holder>,
    violation: Option<String>,
}

#[derive(Clone)]
struct Holder {
    member: MemberId,
    token: FencingToken,
    lease: LeaseView,
    is_working: bool,
}

impl Ledger {
    /// Works on `resources` until asked to drain. The previous holder's lease must have ended, and
    /// its token must be lower.
    pub(crate) async fn work(
        &self,
        member: MemberId,
        lease: LeaseView,
        resources: Vec<String>,
    ) -> WorkResult {
        let token = lease.token()?;
        let holder = Holder { member, token, lease: lease.clone(), is_working: true };
        self.0.send_modify(|state| {
            for resource in &resources {
                state.record(resource, &holder);
            }
        });
        let _working = Working { ledger: self, resources, token };
        lease.draining().await;
        Ok(())
    }

    pub(crate) fn owners(&self) -> Owners {
        self.0.borrow().owners()
    }

    pub(crate) async fn until(&self, condition: impl Fn(&Owners) -> bool) -> Result<Owners> {
        let mut states = self.0.subscribe();
        Ok(states.wait_for(|state| condition(&state.owners())).await?.owners())
    }

    /// Waits until exactly these members are working, on `count` resources in total.
    pub(crate) async fn until_held(&self, count: usize, members: &[&str]) -> Result<Owners> {
        let expected: BTreeSet<_> = members.iter().copied().collect();
        self.until(|owners| {
            let working: BTreeSet<_> = owners.values().map(MemberId::as_str).collect();
            owners.len() == count && working == expected
        })
        .await
    }

    /// Waits for a violation, and returns it as an error.
    pub(crate) async fn until_violated(&self) -> Result<()> {
        self.0.subscribe().wait_for(|state| state.violation.is_some()).await?;
        self.check()
    }

    pub(crate) fn check(&self) -> Result<()> {
        let violation = self.0.borrow().violation.clone();
        violation.map_or(Ok(()), |violation| Err(anyhow!(violation)))
    }
}

impl State {
    fn record(&mut self, resource: &str, new: &Holder) {
        let Some(old) = self.holders.insert(resource.to_owned(), new.clone()) else {
            return;
        };
        let problem = if old.lease.token().is_ok() {
            "the old lease is still valid"
        } else if new.token <= old.token {
            "the token did not increase"
        } else {
            return;
        };
        self.violation.get_or_insert(format!(
            "`{resource}` moved from {} (token {}) to {} (token {}), but {problem}",
            old.member, old.token, new.member, new.token
        ));
    }

    fn owners(&self) -> Owners {
        let working = self.holders.iter().filter(|(_, holder)| holder.is_working);
        working.map(|(resource, holder)| (resource.clone(), holder.member.clone())).collect()
    }
}

/// Records the end of the work, even if it is canceled.
struct Working<'a> {
    ledger: &'a Ledger,
    resources: Vec<String>,
    token: FencingToken,
}

impl Drop for Working<'_> {
    fn drop(&mut self) {
        self.ledger.0.send_modify(|state| {
            for (resource, holder) in &mut state.holders {
                if holder.token == self.token && self.resources.contains(resource) {
                    holder.is_working = false;
                }
            }
        });
    }
}
