//! Assignment documents. Each keyspace has one, which is updated by compare-and-swap.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use coordinator_backend_kit::{AssignmentRequests, Refusal, StoreError};
use coordinator_core::{
    Document, Epoch, FencingToken, Group, Keyspace, MemberLife, PlannerFence, StoredDocument, Swap,
    Swapped,
};

use crate::members::{incarnation_id, member_keys};
use crate::names::Tag;
use crate::netstring::netstrings;
use crate::notifier::NotificationTopic;
use crate::reply::{Value, or_empty, part};
use crate::requests::Requests;
use crate::script::{Script, script};
use crate::verdict::{Verdict, quarantined};

static LOAD: Script = script!(Unchecked, "assignment_load").reads().takes_over();
static EPOCH: Script = script!(Unchecked, "assignment_epoch").reads();
static LIST: Script = script!(Unchecked, "assignment_list").reads();
static LEAD: Script = script!(Unchecked, "assignment_lead").takes_over();
static SWAP: Script = script!(ChecksIdentity, "assignment_swap").takes_over();

/// Returns the key of the hash that stores a keyspace's assignment.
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
        let keys = [assignment_key(&tag, keyspace.as_str()), tag.key("named", "")];
        self.connections.uses_assignments.store(true, Ordering::Relaxed);
        self.connections.run(script, &tag, &keys, args).await
    }
}

impl AssignmentRequests for Requests {
    async fn load(
        &self,
        group: &Group,
        keyspace: &Keyspace,
    ) -> Result<Option<StoredDocument>, StoreError> {
        let reply = self.run_on_assignment(&LOAD, group, keyspace, Vec::new()).await?;
        parse_document(reply.list()?)
    }

    async fn reload(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        cached: &StoredDocument,
    ) -> Result<Option<StoredDocument>, StoreError> {
        let args = vec![cached.epoch.to_string().into()];
        let reply = self.run_on_assignment(&LOAD, group, keyspace, args).await?;
        let stored = parse_document(reply.list()?)?;
        Ok(stored.map(|stored| if stored.epoch == cached.epoch { cached.clone() } else { stored }))
    }

    async fn lead(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        token: FencingToken,
    ) -> Result<PlannerFence, StoreError> {
        let args = vec![token.to_string().into(), keyspace.as_str().to_owned().into()];
        let reply = self.run_on_assignment(&LEAD, group, keyspace, args).await?;
        match Verdict::parse(&reply)? {
            (Verdict::Leading, parts) => Ok(PlannerFence::Led(parse_document(parts)?)),
            (Verdict::Fenced, parts) => Ok(PlannerFence::Fenced { by: part(parts, 0)?.token()? }),
            (other, _) => Err(other.unexpected()),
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
            netstrings(referenced_members(&swap.document).iter().map(incarnation_id)),
            netstrings(swap.ended.iter().map(incarnation_id)),
        ];
        let reply = self.connections.run(&SWAP, &tag, &keys, args).await?;
        match Verdict::parse(&reply)? {
            (Verdict::Stored, parts) => Ok(Swapped::Stored(Epoch::new(part(parts, 0)?.number()?))),
            (Verdict::Conflict, parts) => {
                Ok(Swapped::Conflict { found: part(parts, 0)?.maybe_number()?.map(Epoch::new) })
            }
            (Verdict::Fenced, parts) => Ok(Swapped::Fenced { by: part(parts, 0)?.token()? }),
            (Verdict::NotEnded, parts) => {
                // The store may have lost these members' tombstones, so invalidate the cached group
                // (G7).
                self.connections.known_members.forget(&swap.group);
                Ok(Swapped::NotEnded(not_ended(part(parts, 0)?, swap)?))
            }
            (Verdict::Quarantined, parts) => Err(quarantined(parts)),
            (Verdict::NumbersExhausted, _) => Err(StoreError::rejected(Refusal::NumbersExhausted)),
            (other, _) => Err(other.unexpected()),
        }
    }

    /// Subscribes before reading, so that a change right after the read isn't missed.
    async fn changed(
        &self,
        group: &Group,
        keyspace: &Keyspace,
        known: Option<Epoch>,
    ) -> Result<(), StoreError> {
        let topic = NotificationTopic::assignment(&self.tag(group), keyspace);
        let mut waiter = self.connections.notifier.listen(topic).await?;
        let reply = self.run_on_assignment(&EPOCH, group, keyspace, Vec::new()).await?;
        if reply.maybe_number()?.map(Epoch::new) == known {
            waiter.notified().await;
        }
        Ok(())
    }

    async fn keyspaces(&self, group: &Group) -> Result<Option<BTreeSet<Keyspace>>, StoreError> {
        let tag = self.tag(group);
        let keys = [tag.key("named", "")];
        let reply = self.connections.run(&LIST, &tag, &keys, Vec::new()).await?;
        Ok(Some(reply.texts()?.into_iter().map(Keyspace::from).collect()))
    }
}

/// Returns the incarnations a document references, whose tombstones must be kept (G7). Returns an
/// empty list if the document format is unknown.
fn referenced_members(document: &Bytes) -> Vec<MemberLife> {
    Document::decode(Epoch::new(0), document).map_or_default(|decoded| decoded.members)
}

/// Parses an `{epoch, document}` reply.
fn parse_document(parts: &[Value]) -> Result<Option<StoredDocument>, StoreError> {
    let Some(epoch) = part(parts, 0)?.maybe_number()? else {
        return Ok(None);
    };
    Ok(Some(StoredDocument {
        epoch: Epoch::new(epoch),
        document: part(parts, 1)?.bytes()?.clone(),
    }))
}

/// Maps the script's 1-based indexes to members of `swap.ended`.
fn not_ended(positions: &Value, swap: &Swap) -> Result<Vec<MemberLife>, StoreError> {
    let mut not_ended = Vec::new();
    for position in positions.list()? {
        let position = usize::try_from(position.number()?).unwrap_or_default();
        let member = position.checked_sub(1).and_then(|index| swap.ended.get(index));
        not_ended.extend(member.cloned());
    }
    Ok(not_ended)
}
