//! Checks document contents and isolation.

use coordinator_core::{
    Bytes, Epoch, ErrorKind, FencingToken, MAX_DOCUMENT_BYTES, MAX_NAME_BYTES, StoredDocument,
    Swapped,
};

use super::client::{Plans, names};
use crate::probe::{bytes_of_all_kinds, odd_names, poll_times};
use crate::report::{Verdict, require, require_eq, violation};

pub(super) async fn a_document_is_kept_byte_for_byte(lab: &Plans) -> Verdict {
    let planner = lab.planner().await?;
    let other = lab.planner().await?;
    let mut last_epoch = None;
    for mut document in bytes_of_all_kinds() {
        document.truncate(lab.settings().max_document_bytes);
        let mut swap = planner.request(last_epoch, "");
        swap.document = document.clone();
        let epoch = planner.stored(&swap, "the expected epoch matches").await?;
        let loaded = other.load().await?;
        let is_intact = loaded
            .as_ref()
            .is_some_and(|stored| stored.epoch == epoch && stored.document == document);
        let wanted = format!("the same {} bytes under epoch {epoch}", document.len());
        require(is_intact, wanted, loaded)?;
        last_epoch = Some(epoch);
    }
    Ok(())
}

pub(super) async fn keyspaces_and_groups_do_not_touch_each_other(lab: &Plans) -> Verdict {
    let mut planner = lab.planner().await?;
    let mut stored = Vec::new();
    let names = odd_names(MAX_NAME_BYTES);
    let as_keyspaces = names.iter().map(|name| ("fleet", name.as_str()));
    let as_groups = names.iter().map(|name| (name.as_str(), "orders"));
    let split = [("x/y", "z"), ("x", "y/z"), ("xy", "z"), ("x", "yz")];
    for (number, (group, keyspace)) in (0_u64..).zip(as_keyspaces.chain(as_groups).chain(split)) {
        planner.fleet.group = group.into();
        planner.keyspace = keyspace.into();
        // Each keyspace gets a lower token than the previous ones.
        planner.token = FencingToken::new(1_000 - number);
        require_eq("the document of a new keyspace", &planner.load().await?, &None)?;
        let text = format!("of {group} {keyspace}");
        planner.put(None, &text).await?;
        stored.push((group, keyspace, planner.token, planner.load().await?));
    }

    for (group, keyspace, token, document) in stored {
        planner.fleet.group = group.into();
        planner.keyspace = keyspace.into();
        planner.token = token;
        let loaded = planner.load().await?;
        require_eq(&format!("the document of {group} {keyspace}"), &loaded, &document)?;
        planner.put(document.map(|stored| stored.epoch), "next").await?;
    }
    Ok(())
}

pub(super) async fn lives_of_other_groups_are_unknown(lab: &Plans) -> Verdict {
    let here = lab.planner().await?;
    let mut there = lab.planner().await?;
    there.fleet.group = "another".into();
    let membership = there.fleet.join("ann", lab.long()).await?;
    there.fleet.leave(&membership).await?;
    let swap = here.request_ending(None, &[&membership]);
    let wanted = Swapped::NotEnded(names(&[&membership]));
    here.refused(&swap, wanted, "the incarnation ended in another group").await?;
    let swap = there.request_ending(None, &[&membership]);
    there.stored(&swap, "the incarnation has left").await?;
    Ok(())
}

pub(super) async fn namespaces_do_not_touch_each_other(lab: &Plans) -> Verdict {
    let here = lab.planner().await?;
    let there = lab.planner_on(&*lab.connect_elsewhere().await?);
    let first = here.put(None, "here").await?;
    here.lead(100).await?;
    require_eq("the document in another namespace", &there.load().await?, &None)?;
    there.put(None, "there").await?;
    let stored = here.load().await?.map(|stored| stored.epoch);
    require_eq("the epoch in the original namespace", &stored, &Some(first))
}

pub(super) async fn too_large_a_document_is_rejected(lab: &Plans) -> Verdict {
    let planner = lab.planner().await?;
    let first = planner.put(None, "first").await?;
    let mut swap = planner.request(Some(first), "");
    swap.document = Bytes::from(vec![0xFE; MAX_DOCUMENT_BYTES + 1]);
    planner.require_rejected(&swap, "an oversized document").await?;
    let stored = planner.load().await?.map(|stored| stored.epoch);
    require_eq("the epoch after a rejected swap", &stored, &Some(first))?;

    let limit = lab.settings().max_document_bytes;
    swap.document = Bytes::from(vec![0xFE; limit]);
    let second = planner.stored(&swap, "the document is exactly at the size limit").await?;
    let size = planner.load().await?.map(|stored| stored.document.len());
    require_eq("the document size", &size, &Some(limit))?;
    if limit == MAX_DOCUMENT_BYTES {
        return Ok(());
    }

    let mut swap = planner.request(Some(second), "");
    swap.document = Bytes::from(vec![0xFE; MAX_DOCUMENT_BYTES]);
    let expected = match lab.within("a swap", planner.store.swap(&swap)).await? {
        Ok(Swapped::Stored(_)) => MAX_DOCUMENT_BYTES,
        Err(error) if error.kind() == ErrorKind::Rejected => limit,
        other => {
            let expected = "a document above the store's limit to be stored or `Rejected`";
            return Err(violation(expected, other));
        }
    };
    let size = planner.load().await?.map(|stored| stored.document.len());
    require_eq("the document size", &size, &Some(expected))
}

pub(super) async fn hints_change_nothing(lab: &Plans) -> Verdict {
    let planner = lab.planner().await?;
    let epoch = planner.put(None, "first").await?;
    let before = planner.load().await?;
    let group = &planner.fleet.group;
    let keyspace = &planner.keyspace;
    for polls in [1, 2, 5] {
        poll_times(planner.store.changed(group, keyspace, Some(epoch)), polls).await;
        poll_times(planner.store.changed(group, keyspace, None), polls).await;
        poll_times(planner.store.load(group, keyspace), polls).await;
    }
    require_eq("the document after dropped waits", &planner.load().await?, &before)?;
    planner.put(Some(epoch), "second").await?;
    Ok(())
}

pub(super) async fn reloading_reuses_only_an_equal_epoch(lab: &Plans) -> Verdict {
    let planner = lab.planner().await?;
    let copy = |epoch, text: &'static str| StoredDocument { epoch, document: text.into() };
    let lost = copy(Epoch::new(1), "lost");
    require_eq("a reload without a document", &planner.reload(&lost).await?, &None)?;
    planner.lead(planner.token.get()).await?;
    require_eq("a reload after only `lead`", &planner.reload(&lost).await?, &None)?;

    let epoch = planner.put(None, "stored").await?;
    let stored = planner.load().await?;
    let lower = Epoch::new(epoch.get().saturating_sub(1));
    let higher = Epoch::new(epoch.get().saturating_add(1));
    for (what, cached) in [
        ("a reload with a current copy", copy(epoch, "stored")),
        ("a reload with an older copy", copy(lower, "older")),
        ("a reload with a copy that the store has lost", copy(higher, "lost")),
    ] {
        require_eq(what, &planner.reload(&cached).await?, &stored)?;
    }
    Ok(())
}

pub(super) async fn members_and_assignments_are_one_store(lab: &Plans) -> Verdict {
    let here = lab.connect().await?;
    let again = lab.connect().await?;
    let there = lab.connect_elsewhere().await?;
    let ids = [
        here.members.store(),
        here.assignments.store(),
        again.members.store(),
        again.assignments.store(),
        there.assignments.store(),
    ];
    let [first, same_namespace @ .., other_namespace] = &ids;
    let is_shared = same_namespace.iter().all(|id| id == first);
    let is_distinct = other_namespace != first;
    let wanted = "the same store ID for all traits and connections in a namespace, and a different ID in \
     another namespace";
    require(is_shared && is_distinct, wanted, ids)
}
