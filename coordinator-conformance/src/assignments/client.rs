//! An assignment store client that turns every error into a check failure.

use std::sync::Arc;

use coordinator_core::{
    AssignmentError, AssignmentStore, Bytes, Epoch, FencingToken, Incarnation, Keyspace, MemberId,
    PlannerFence, StoredDocument, Swap, Swapped,
};

use crate::fixture::Planning;
use crate::lab::Lab;
use crate::members::client::{Fleet, Membership};
use crate::report::{Stop, Verdict, require_eq, violation};

pub(crate) type Plans = Lab<Planning>;

/// A planner's connection to the assignment and membership stores.
pub(crate) struct Planner<'a> {
    pub(crate) lab: &'a Plans,
    pub(crate) store: Arc<dyn AssignmentStore>,
    pub(crate) fleet: Fleet<'a, Planning>,
    pub(crate) keyspace: Keyspace,
    pub(crate) token: FencingToken,
}

impl Plans {
    /// Creates a planner on a new connection.
    pub(crate) async fn planner(&self) -> Result<Planner<'_>, Stop> {
        Ok(self.planner_on(&*self.connect().await?))
    }

    pub(crate) fn planner_on(&self, parts: &Planning) -> Planner<'_> {
        Planner {
            lab: self,
            store: Arc::clone(&parts.assignments),
            fleet: Fleet { lab: self, store: Arc::clone(&parts.members), group: "fleet".into() },
            keyspace: "orders".into(),
            token: FencingToken::new(10),
        }
    }
}

impl Planner<'_> {
    /// Describes a request for a failure message.
    fn describe(&self, method: &str) -> String {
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

    /// Like `request`, but also marks the given incarnations as ended.
    pub(crate) fn request_ending(
        &self,
        expected: Option<Epoch>,
        memberships: &[&Membership],
    ) -> Swap {
        let mut swap = self.request(expected, "members ended");
        swap.ended = names(memberships);
        swap
    }

    pub(crate) async fn submit(&self, swap: &Swap) -> Result<Swapped, Stop> {
        self.lab.succeeds(&self.describe("swap"), self.store.swap(swap)).await
    }

    /// Sends a swap and requires that it succeeds.
    pub(crate) async fn stored(&self, swap: &Swap, why: &str) -> Result<Epoch, Stop> {
        match self.submit(swap).await? {
            Swapped::Stored(epoch) => Ok(epoch),
            refused
            @ (Swapped::Conflict { .. } | Swapped::Fenced { .. } | Swapped::NotEnded(_)) => {
                Err(violation(format!("{} ({why}) to be `Stored`", self.describe("swap")), refused))
            }
        }
    }

    /// Replaces the document stored under `expected`.
    pub(crate) async fn put(&self, expected: Option<Epoch>, text: &str) -> Result<Epoch, Stop> {
        let swap = self.request(expected, text);
        self.stored(&swap, "the expected epoch matches").await
    }

    /// Requires that the swap returns `wanted` and leaves the document unchanged.
    pub(crate) async fn refused(&self, swap: &Swap, wanted: Swapped, why: &str) -> Verdict {
        let before = self.load().await?;
        let response = self.submit(swap).await?;
        require_eq(&format!("{} ({why})", self.describe("swap")), &response, &wanted)?;
        let after = self.load().await?;
        require_eq("the document after a failed swap", &after, &before)
    }

    pub(crate) async fn load(&self) -> Result<Option<StoredDocument>, Stop> {
        let call = self.store.load(&self.fleet.group, &self.keyspace);
        self.lab.succeeds(&self.describe("load"), call).await
    }

    pub(crate) async fn reload(
        &self,
        cached: &StoredDocument,
    ) -> Result<Option<StoredDocument>, Stop> {
        let call = self.store.reload(&self.fleet.group, &self.keyspace, cached);
        self.lab.succeeds(&self.describe("reload"), call).await
    }

    pub(crate) async fn lead(&self, token: u64) -> Result<PlannerFence, Stop> {
        let token = FencingToken::new(token);
        let call = self.store.lead(&self.fleet.group, &self.keyspace, token);
        self.lab.succeeds(&self.describe("lead"), call).await
    }

    pub(crate) async fn require_rejected(&self, swap: &Swap, what: &str) -> Verdict {
        let call = self.store.swap(swap);
        self.lab.rejected(what, call, AssignmentError::kind).await
    }
}

/// Converts memberships to entries for `Swap::ended`.
pub(crate) fn names(memberships: &[&Membership]) -> Vec<(MemberId, Incarnation)> {
    memberships.iter().map(|membership| (membership.id.clone(), membership.incarnation)).collect()
}
