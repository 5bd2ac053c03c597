//! A planner's client of a store of members and assignments. It treats every error as a failed check.

use std::sync::Arc;

use coordinator_core::{
    AssignmentError, AssignmentStore, Bytes, Epoch, FencingToken, Incarnation, Keyspace, MemberId,
    PlannerFence, StoredDocument, Swap, Swapped,
};

use crate::fixture::Planning;
use crate::lab::Lab;
use crate::members::client::{Fleet, Membership};
use crate::report::{Stop, Verdict, broken, require_eq};

pub(crate) type Plans = Lab<Planning>;

/// A planner's connection to the assignments and the members.
pub(crate) struct Planner<'a> {
    pub(crate) lab: &'a Plans,
    pub(crate) store: Arc<dyn AssignmentStore>,
    pub(crate) fleet: Fleet<'a, Planning>,
    pub(crate) keyspace: Keyspace,
    pub(crate) token: FencingToken,
}

impl Plans {
    /// A planner with a connection of its own, and the first token.
    pub(crate) async fn planner(&self) -> Result<Planner<'_>, Stop> {
        Ok(self.planner_on(&*self.connect().await?))
    }

    pub(crate) fn planner_on(&self, parts: &Planning) -> Planner<'_> {
        Planner {
            lab: self,
            store: Arc::clone(&parts.assignments),
            fleet: Fleet {
                lab: self,
                store: Arc::clone(&parts.members),
                group: "fleet".into(),
            },
            keyspace: "orders".into(),
            token: FencingToken::new(10),
        }
    }
}

impl Planner<'_> {
    /// Describes a request for a failure message.
    fn call(&self, method: &str) -> String {
        format!("`{method}` of {} in {}", self.keyspace, self.fleet.group)
    }

    /// Builds this planner's request to replace the document stored under `expected`.
    pub(crate) fn request(&self, expected: Option<Epoch>, document: &str) -> Swap {
        let document = Bytes::copy_from_slice(document.as_bytes());
        let group = self.fleet.group.clone();
        let mut swap = Swap::new(group, self.keyspace.clone(), self.token, document);
        swap.expected = expected;
        swap
    }

    /// Like `request`, but also declares these incarnations ended.
    pub(crate) fn request_ending(&self, expected: Option<Epoch>, lives: &[&Membership]) -> Swap {
        let mut swap = self.request(expected, "after an end");
        swap.ended = names(lives);
        swap
    }

    pub(crate) async fn ask(&self, swap: &Swap) -> Result<Swapped, Stop> {
        self.lab
            .answer(&self.call("swap"), self.store.swap(swap))
            .await
    }

    /// Sends a swap that must be stored.
    pub(crate) async fn stored(&self, swap: &Swap, why: &str) -> Result<Epoch, Stop> {
        match self.ask(swap).await? {
            Swapped::Stored(epoch) => Ok(epoch),
            refused
            @ (Swapped::Conflict { .. } | Swapped::Fenced { .. } | Swapped::NotEnded(_)) => {
                Err(broken(
                    format!("{} to be `Stored`, where {why}", self.call("swap")),
                    refused,
                ))
            }
        }
    }

    /// Replaces the document stored under `expected`.
    pub(crate) async fn put(&self, expected: Option<Epoch>, text: &str) -> Result<Epoch, Stop> {
        let swap = self.request(expected, text);
        self.stored(&swap, "the expected epoch is the stored one")
            .await
    }

    /// Requires that the swap is refused with `wanted`, and that the document is unchanged.
    pub(crate) async fn refused(&self, swap: &Swap, wanted: Swapped, why: &str) -> Verdict {
        let before = self.load().await?;
        let answer = self.ask(swap).await?;
        require_eq(
            &format!("{}, where {why}", self.call("swap")),
            &answer,
            &wanted,
        )?;
        let after = self.load().await?;
        require_eq("the document after a refused swap", &after, &before)
    }

    pub(crate) async fn load(&self) -> Result<Option<StoredDocument>, Stop> {
        let asked = self.store.load(&self.fleet.group, &self.keyspace);
        self.lab.answer(&self.call("load"), asked).await
    }

    pub(crate) async fn lead(&self, token: u64) -> Result<PlannerFence, Stop> {
        let token = FencingToken::new(token);
        let asked = self.store.lead(&self.fleet.group, &self.keyspace, token);
        self.lab.answer(&self.call("lead"), asked).await
    }

    pub(crate) async fn is_rejected(&self, swap: &Swap, what: &str) -> Verdict {
        let asked = self.store.swap(swap);
        self.lab.rejected(what, asked, AssignmentError::kind).await
    }
}

/// Converts incarnations to the form that a swap uses.
pub(crate) fn names(lives: &[&Membership]) -> Vec<(MemberId, Incarnation)> {
    lives
        .iter()
        .map(|membership| (membership.id.clone(), membership.incarnation))
        .collect()
}
