//! Avoids downloading an assignment document that hasn't changed (S12).

use coordinator_core::{MemoryId, StoredDocument};

/// The document that was read last, and the store identity that was known before that read began.
#[derive(Default)]
pub(crate) struct DocumentCache(Option<(Option<MemoryId>, StoredDocument)>);

impl DocumentCache {
    /// Returns the copy to revalidate. There is none after the identity has changed, because a
    /// restored store may hold a different document under the same epoch.
    pub(crate) fn get(&self, identity: Option<&MemoryId>) -> Option<&StoredDocument> {
        let (read_under, stored) = self.0.as_ref()?;
        (read_under.as_ref() == identity).then_some(stored)
    }

    pub(crate) fn set(&mut self, identity: Option<MemoryId>, stored: Option<StoredDocument>) {
        self.0 = stored.map(|stored| (identity, stored));
    }
}
