//! The assignment documents: one per keyspace, replaced by a compare-and-swap script.

use std::collections::BTreeSet;

use bytes::Bytes;
use coordinator_backend_kit::{AssignmentRequests, Refusal, StoreError};
use coordinator_core::{
    Document, Epoch, FencingToken, Group, Keyspace, MemberLife, PlannerFence, StoredDocument, Swap,
    Swapped,
};

use crate::members::{MEMBER_COMMON, incarnation_id, member_keys};
use crate::names::Tag;
use crate::netstring::netstrings;
use crate::notifier::NotificationTopic;
use crate::reply::{Value, or_empty, part, quarantined, verdict};
use crate::requests::Requests;
use crate::script::{Script, script};

static LOAD: Script = script!(without_identity_check, [], "assignment_load");
static EPOCH: Script = script!(without_identity_check, [], "assignment_epoch");
static LIST: Script = script!(without_identity_check, [], "assignment_list");
static LEAD: Script = script!(without_identity_check, [], "assignment_lead");
static SWAP: Script = script!(with_identity_check, [MEMBER_COMMON], "assignment_swap");

/// Key of the hash that holds a keyspace's document.
pub(crate) fn assignment_key(tag: &Tag, keyspace: &str) -> Bytes {
    tag.key("assignment", keyspace)
}

impl Requests {
    async fn run_on_assignment(
        &self,
        script: &'static Script,
        group: &Group,
        keyspace: &Keyspace,
        args: Vec<Bytes>,
    ) -> Result<Value, StoreError> {
        let tag = self.tag(group);
        let keys = [
            assignment_key(&tag, keyspace.as_str()),
            tag.key("named", ""),
        ];
        self.connections.run(script, &tag, &keys, args).await
    }
}

impl AssignmentRequests for Requests {
    async fn load(
        &self,
        group: &Group,
        keyspace: &Keyspace,
    ) -> Result<Option<StoredDocument>, StoreError> {
        let answer = self
            .run_on_assignment(&LOAD, group, keyspace, Vec::new())
            .await?;
        stored(answer.list()?)
    }

    async fn lead(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        token: FencingToken,
    ) -> Result<PlannerFence, StoreError> {
        let args = vec![
            token.to_string().into(),
            keyspace.as_str().to_owned().into(),
        ];
        let answer = self.run_on_assignment(&LEAD, group, keyspace, args).await?;
        match verdict(&answer)? {
            ("led", parts) => Ok(PlannerFence::Led(stored(parts)?)),
            ("fenced", parts) => Ok(PlannerFence::Fenced {
                by: part(parts, 0)?.token()?,
            }),
            (other, _) => Err(StoreError::unreadable(other)),
        }
    }

    async fn swap(&self, swap: &Swap) -> Result<Swapped, StoreError> {
        self.connections.check_may_grant()?;
        let tag = self.tag(&swap.group);
        let mut keys = member_keys(&tag);
        keys.push(assignment_key(&tag, swap.keyspace.as_str()));
        let args = vec![
            tag.channel(),
            swap.keyspace.as_str().to_owned().into(),
            swap.token.to_string().into(),
            or_empty(swap.expected).into(),
            or_empty(swap.floor).into(),
            swap.document.clone(),
            netstrings(named(&swap.document).iter().map(incarnation_id)),
            netstrings(swap.ended.iter().map(incarnation_id)),
        ];
        let answer = self.connections.run(&SWAP, &tag, &keys, args).await?;
        match verdict(&answer)? {
            ("stored", parts) => Ok(Swapped::Stored(Epoch::new(part(parts, 0)?.number()?))),
            ("conflict", parts) => Ok(Swapped::Conflict {
                found: part(parts, 0)?.maybe_number()?.map(Epoch::new),
            }),
            ("fenced", parts) => Ok(Swapped::Fenced {
                by: part(parts, 0)?.token()?,
            }),
            ("living", parts) => {
                // The store may have forgotten that they have ended, so read the group anew (G7).
                self.connections.known_members.forget(&swap.group);
                Ok(Swapped::NotEnded(living(part(parts, 0)?, swap)?))
            }
            ("quarantined", parts) => Err(quarantined(parts)),
            ("numbers", _) => Err(StoreError::rejected(Refusal::NumbersExhausted)),
            (other, _) => Err(StoreError::unreadable(other)),
        }
    }

    /// Subscribes to notifications first, so that no change falls between the read and the wait.
    async fn changed(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        known: Option<Epoch>,
    ) -> Result<(), StoreError> {
        let topic = NotificationTopic::assignment(&self.tag(group), keyspace);
        let mut waiter = self.connections.notifier.listen(topic).await?;
        let answer = self
            .run_on_assignment(&EPOCH, group, keyspace, Vec::new())
            .await?;
        if answer.maybe_number()?.map(Epoch::new) == known {
            waiter.notified().await;
        }
        Ok(())
    }

    async fn keyspaces(&self, group: &Group) -> Result<Option<BTreeSet<Keyspace>>, StoreError> {
        let tag = self.tag(group);
        let keys = [tag.key("named", "")];
        let answer = self.connections.run(&LIST, &tag, &keys, Vec::new()).await?;
        let names = answer.texts()?.into_iter();
        Ok(Some(names.map(Keyspace::from).collect()))
    }
}

/// The incarnations that a document names: their tombstones must stay (G7). Empty if the document
/// has an unknown format.
fn named(document: &Bytes) -> Vec<MemberLife> {
    let read = Document::decode(Epoch::new(0), document);
    read.map(|read| read.members).unwrap_or_default()
}

/// Reads an epoch and a document.
fn stored(parts: &[Value]) -> Result<Option<StoredDocument>, StoreError> {
    let Some(epoch) = part(parts, 0)?.maybe_number()? else {
        return Ok(None);
    };
    Ok(Some(StoredDocument {
        epoch: Epoch::new(epoch),
        document: part(parts, 1)?.bytes()?.clone(),
    }))
}

/// The members that the store reports as not ended, by their 1-based positions in `swap.ended`.
fn living(positions: &Value, swap: &Swap) -> Result<Vec<MemberLife>, StoreError> {
    let mut living = Vec::new();
    for position in positions.list()? {
        let position = usize::try_from(position.number()?).unwrap_or_default();
        let member = position
            .checked_sub(1)
            .and_then(|index| swap.ended.get(index));
        living.extend(member.cloned());
    }
    Ok(living)
}
