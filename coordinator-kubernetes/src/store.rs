//! Stores each of the kit's records in a Lease.

use std::future::ready;
use std::sync::Arc;

use coordinator_backend_kit::clockless::{
    Changes, ClocklessStore, Entry, Listing, RecordName, Revision, Write,
};
use coordinator_core::{BoxError, Bytes, Guarantee, Guarantees, async_trait};
use futures_util::future::try_join_all;
use futures_util::{StreamExt as _, stream};
use http::Method;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ManagedFieldsEntry;
use kube::api::ObjectList;
use serde::de::IgnoredAny;
use serde_json::json;

use crate::api::Api;
use crate::freed;
use crate::lane::Lane;
use crate::lease::{Writer, from_revision, to_entry};
use crate::names::Names;
use crate::shared_lists::SharedLists;
use crate::watch::{Change, Watch};

/// An object's annotations may total 256 KiB. This leaves room for base64 and other annotations.
const MAX_VALUE_BYTES: usize = 184 * 1024;

pub(crate) struct LeaseStore {
    api: Arc<Api>,
    names: Arc<Names>,
    writer: Writer,
    lists: SharedLists,
}

impl LeaseStore {
    pub(crate) fn new(api: Arc<Api>, names: Arc<Names>) -> Self {
        Self { api, names, writer: Writer::new(), lists: SharedLists::default() }
    }

    fn path(&self, name: &RecordName) -> String {
        format!("{}/{}", self.api.leases(), self.names.lease(name))
    }

    fn lane(&self, name: &RecordName, method: &Method) -> &Lane {
        if !name.is_watched() {
            &self.api.lanes.checkpoints
        } else if method == Method::PUT {
            &self.api.lanes.renewals
        } else {
            &self.api.lanes.other
        }
    }

    /// Lists the watched records that also meet a label `requirement`, and watches all of them.
    async fn list_and_watch(
        &self,
        requirement: Option<&str>,
    ) -> Result<(Listing, Changes), BoxError> {
        let selectors = self.names.select_watched();
        let watches = try_join_all(
            selectors.into_iter().map(|selector| self.select_and_watch(selector, requirement)),
        );
        let (listings, streams): (Vec<_>, _) = watches.await?.into_iter().unzip();
        Ok((listings.concat(), merge(streams)))
    }

    async fn select_and_watch(
        &self,
        selector: String,
        requirement: Option<&str>,
    ) -> Result<(Listing, Changes), BoxError> {
        let list_selector = match requirement {
            Some(requirement) if selector.starts_with("labelSelector=") => {
                format!("{selector},{requirement}")
            }
            _ => selector.clone(),
        };
        let (listing, version) = select(&self.api, &self.names, &list_selector).await?;
        let watch = Watch::open(self.api.clone(), selector, version).await?;
        let changes =
            stream::try_unfold((watch, self.names.clone()), |(mut watch, names)| async move {
                let change = next_change(&mut watch, &names).await?;
                Ok(change.map(|change| (change, (watch, names))))
            });
        Ok((listing, changes.boxed()))
    }
}

#[async_trait]
impl ClocklessStore for LeaseStore {
    async fn load(&self, name: &RecordName) -> Result<Option<Entry>, BoxError> {
        let lane = self.lane(name, &Method::GET);
        let path = self.path(name);
        let lease = self.api.call(lane, Method::GET, &path, Bytes::new()).await?;
        Ok(lease.map(to_entry).transpose()?)
    }

    async fn list(&self, folder: &str) -> Result<Listing, BoxError> {
        let selectors = self.names.select_folder(folder);
        let api = self.api.clone();
        let names = self.names.clone();
        let request = Box::pin(async move {
            let lists =
                try_join_all(selectors.iter().map(|selector| select(&api, &names, selector)))
                    .await?;
            Ok(lists.into_iter().flat_map(|(listing, _)| listing).collect())
        });
        let connection = &self.api.connection;
        if connection.closer.is_closed() {
            // These requests take turns to build their clients, so a task left behind on an idle
            // runtime would block the others.
            return request.await;
        }
        self.lists.list(folder, || connection.runtime(), request).await
    }

    async fn names(&self, prefix: &str) -> Result<Option<Vec<RecordName>>, BoxError> {
        let first_page = format!("{}?{}&limit=500", self.api.leases(), self.names.select_all());
        let mut path = first_page.clone();
        let mut records = Vec::new();
        loop {
            let page: ObjectList<Lease> = self.api.get(&path).await?;
            let names = page.iter().filter_map(|lease| self.names.record(&lease.metadata));
            records.extend(names.filter(|name| name.as_str().starts_with(prefix)));
            match page.metadata.continue_.filter(|token| !token.is_empty()) {
                // The token is URL-safe base64.
                Some(token) => path = format!("{first_page}&continue={token}"),
                None => return Ok(Some(records)),
            }
        }
    }

    async fn swap(
        &self,
        name: &RecordName,
        expected: Option<&Revision>,
        write: Write,
    ) -> Result<Option<Revision>, BoxError> {
        let (method, path, mut lease) = match expected {
            Some(revision) => (Method::PUT, self.path(name), from_revision(revision)?),
            None => (Method::POST, self.api.leases(), Lease::default()),
        };
        if expected.is_some() && !self.names.is_shared(name) {
            // An empty entry turns off field tracking, which would add to every write and event.
            lease.metadata.managed_fields = Some(vec![ManagedFieldsEntry::default()]);
        }
        self.names.apply(name, &mut lease.metadata);
        if name.is_lease() && !self.names.is_shared(name) {
            freed::label(&mut lease.metadata, write.holder.is_none());
        }
        self.writer.write(&mut lease, &write.value, write.holder);
        let lane = self.lane(name, &method);
        let body = serde_json::to_vec(&lease)?;
        let stored = self.api.call(lane, method, &path, body.into()).await?;
        Ok(stored.map(to_entry).transpose()?.map(|entry| entry.revision))
    }

    async fn delete(&self, name: &RecordName, expected: &Revision) -> Result<bool, BoxError> {
        // Other electors may not be allowed to create the Lease again.
        if self.names.is_shared(name) {
            return Ok(false);
        }
        let expected = from_revision(expected)?.metadata;
        let preconditions =
            json!({ "uid": expected.uid, "resourceVersion": expected.resource_version });
        let body = json!({ "preconditions": preconditions }).to_string();
        let lane = self.lane(name, &Method::DELETE);
        let path = self.path(name);
        let deleted: Option<IgnoredAny> =
            self.api.call(lane, Method::DELETE, &path, body.into()).await?;
        Ok(deleted.is_some())
    }

    async fn watch(&self) -> Result<(Listing, Changes), BoxError> {
        self.list_and_watch(None).await
    }

    async fn first_watch(&self) -> Result<Option<(Listing, Changes)>, BoxError> {
        let requirement = freed::not_recently();
        self.list_and_watch(Some(&requirement)).await.map(Some)
    }

    fn max_value_bytes(&self) -> usize {
        MAX_VALUE_BYTES
    }

    fn guarantees(&self) -> Guarantees {
        Guarantees::unknown()
            .given(Guarantee::SurvivesCrash, "etcd flushes each write to disk")
            .given(Guarantee::SurvivesFailover, "etcd commits each write to a majority")
            .given(Guarantee::NeverEvicts, "the API server never evicts a Lease")
            .missing(
                Guarantee::SeesDeadHolders,
                "a Lease is not tied to a connection",
                "use Postgres or SQLite, or rely on a shorter TTL",
            )
    }
}

/// Returns the matching records and the list's `resourceVersion`. The request specifies no
/// version, which makes it a consistent read.
async fn select(api: &Api, names: &Names, selector: &str) -> Result<(Listing, String), BoxError> {
    let list: ObjectList<Lease> = api.get(&format!("{}?{selector}", api.leases())).await?;
    let mut listing = Listing::new();
    for lease in list.items {
        if let Some(name) = names.record(&lease.metadata) {
            listing.push((name, to_entry(lease)?));
        }
    }
    Ok((listing, list.metadata.resource_version.ok_or("a list has no resourceVersion")?))
}

async fn next_change(
    watch: &mut Watch,
    names: &Names,
) -> Result<Option<(RecordName, Option<Entry>)>, BoxError> {
    while let Some(change) = watch.next().await? {
        let (name, entry) = match change {
            Change::Written(lease) => (names.record(&lease.metadata), Some(to_entry(lease)?)),
            Change::Deleted(lease) => (names.record(&lease.metadata), None),
        };
        if let Some(name) = name {
            return Ok(Some((name, entry)));
        }
    }
    Ok(None)
}

/// Interleaves the streams until any of them ends, after which changes would be missing.
fn merge(streams: Vec<Changes>) -> Changes {
    // Mark each stream's end with a `None`, at which `scan` stops.
    let terminated =
        streams.into_iter().map(|changes| changes.map(Some).chain(stream::iter([None])));
    stream::select_all(terminated).scan((), |(), change| ready(change)).boxed()
}
