//! Maps records to Lease names, labels and selectors. These are stored, so they must not change.

use std::collections::BTreeMap;

use coordinator_backend_kit::clockless::RecordName;
use coordinator_core::Key;
use kube::api::ObjectMeta;
use xxhash_rust::xxh3::xxh3_128;

const PREFIX_LABEL: &str = "coordinator/prefix";
const FOLDER_LABEL: &str = "coordinator/folder";
const WATCHED_LABEL: &str = "coordinator/watched";
const RECORD_ANNOTATION: &str = "coordinator/record";

const MAX_READABLE_BYTES: usize = 100;

pub(crate) struct Names {
    prefix: String,
    shared: BTreeMap<RecordName, String>,
}

impl Names {
    pub(crate) fn new(prefix: &str, shared: &[(Key, String)]) -> Self {
        let shared = shared.iter().map(|(key, lease)| (RecordName::of_lease(key), lease.clone()));
        Self { prefix: prefix.to_owned(), shared: shared.collect() }
    }

    pub(crate) fn is_shared(&self, record: &RecordName) -> bool {
        self.shared.contains_key(record)
    }

    pub(crate) fn lease(&self, record: &RecordName) -> String {
        let prefix = &self.prefix;
        match self.shared.get(record) {
            Some(lease) => lease.clone(),
            None if *record == RecordName::identity() => format!("{prefix}-identity"),
            None => {
                format!("{prefix}-{}-{}", readable(record), hash(&format!("{prefix}/{record}")))
            }
        }
    }

    /// Returns the record that a Lease holds. Ignores renamed copies.
    pub(crate) fn record(&self, metadata: &ObjectMeta) -> Option<RecordName> {
        let lease = metadata.name.as_ref()?;
        if let Some((record, _)) = self.shared.iter().find(|(_, name)| *name == lease) {
            return Some(record.clone());
        }
        let record = metadata.annotations.as_ref()?.get(RECORD_ANNOTATION)?.clone().into();
        (self.lease(&record) == *lease).then_some(record)
    }

    /// Names and labels a Lease. A shared one gets no labels, so that only its own watch reports it
    /// and deleting the store by label leaves it alone.
    pub(crate) fn apply(&self, record: &RecordName, metadata: &mut ObjectMeta) {
        metadata.name = Some(self.lease(record));
        if self.is_shared(record) {
            return;
        }
        metadata.labels.get_or_insert_default().extend([
            (PREFIX_LABEL.to_owned(), self.prefix.clone()),
            (FOLDER_LABEL.to_owned(), hash(record.folder())),
            (WATCHED_LABEL.to_owned(), record.is_watched().to_string()),
        ]);
        let annotations = metadata.annotations.get_or_insert_default();
        annotations.insert(RECORD_ANNOTATION.to_owned(), record.to_string());
    }

    /// Returns the query strings that together select a folder's Leases.
    pub(crate) fn select_folder(&self, folder: &str) -> Vec<String> {
        self.select(FOLDER_LABEL, &hash(folder), |record| record.folder() == folder)
    }

    /// Returns the query strings that together select the watched Leases.
    pub(crate) fn select_watched(&self) -> Vec<String> {
        self.select(WATCHED_LABEL, "true", RecordName::is_watched)
    }

    /// Returns the query string that selects all of the store's own Leases.
    pub(crate) fn select_all(&self) -> String {
        format!("labelSelector={PREFIX_LABEL}%3D{}", self.prefix)
    }

    fn select(
        &self,
        label: &str,
        value: &str,
        includes: impl Fn(&RecordName) -> bool,
    ) -> Vec<String> {
        let labeled = format!("labelSelector={PREFIX_LABEL}%3D{},{label}%3D{value}", self.prefix);
        self.shared
            .iter()
            .filter(|(record, _)| includes(record))
            .map(|(_, lease)| format!("fieldSelector=metadata.name%3D{lease}"))
            .chain([labeled])
            .collect()
    }
}

/// Undoes the kit's escaping, and joins the runs of ASCII letters and digits with hyphens.
fn readable(record: &RecordName) -> String {
    let mut pieces = record.as_str().split('_');
    let mut text = pieces.next().unwrap_or_default().to_owned();
    for (escape, rest) in pieces.filter_map(|piece| piece.split_at_checked(2)) {
        let byte = u8::from_str_radix(escape, 16).ok().filter(u8::is_ascii);
        text.push(byte.map_or('-', char::from).to_ascii_lowercase());
        text.push_str(rest);
    }
    let mut text = text
        .split(|c: char| !c.is_ascii_alphanumeric())
        .filter(|word| !word.is_empty())
        .collect::<Vec<_>>()
        .join("-");
    text.truncate(MAX_READABLE_BYTES);
    text
}

/// Returns the top 80 bits of the text's hash, in hexadecimal.
fn hash(text: &str) -> String {
    format!("{:020x}", xxh3_128(text.as_bytes()) >> 48)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lease(key: &str) -> String {
        Names::new("app", &[]).lease(&RecordName::of_lease(&key.into()))
    }

    #[test]
    fn names_are_readable_and_stable() {
        assert_eq!(lease("Shop/lock/é_1"), "app-lease-shop-lock-1-768dc61d598e479bced3");
    }

    #[test]
    fn keys_that_read_alike_get_different_names() {
        assert_ne!(lease("a/b"), lease("A.b"));
    }

    #[test]
    fn a_copy_under_another_name_is_ignored() {
        let (names, mut metadata) = (Names::new("app", &[]), ObjectMeta::default());
        names.apply(&RecordName::identity(), &mut metadata);
        assert_eq!(names.record(&metadata), Some(RecordName::identity()));
        metadata.name = Some("backup".to_owned());
        assert_eq!(names.record(&metadata), None);
    }
}
