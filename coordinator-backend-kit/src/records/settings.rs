//! Reads and changes the settings of a namespace, which are part of its identity record.

use coordinator_core::{QuarantineCause, QuarantineStatus, StoreChange, StoreStatus};

use super::identity::Identity;
use super::namespace::{IfEmpty, Namespace, StoredIdentity};
use crate::max_ttl::check_raise;
use crate::store_error::{StoreError, needs_no_promise};

pub(super) async fn status(namespace: &Namespace) -> Result<StoreStatus, StoreError> {
    let StoredIdentity { identity, value, .. } =
        namespace.load_identity(IfEmpty::Quarantine).await?;
    let now = namespace.now().await?;
    // If the clock was set back, the next request shortens the quarantine (R3).
    let left = identity.quarantine(now).map(|left| left.min(identity.quarantine_length));
    let mut status = StoreStatus::new(identity.max_ttl);
    status.quarantine = left.map(|left| QuarantineStatus::new(Identity::cause(&value), left));
    Ok(status)
}

/// Returns `None` if this version doesn't know the change.
pub(super) async fn change(
    namespace: &Namespace,
    change: StoreChange,
) -> Result<Option<()>, StoreError> {
    loop {
        let StoredIdentity { identity, mut value, revision } =
            namespace.load_identity(IfEmpty::Quarantine).await?;
        match change {
            StoreChange::RaiseMaxTtl(wanted) => {
                check_raise(wanted, identity.max_ttl, namespace.configured_max_ttl)?;
                identity.set_max_ttl(&mut value, wanted);
            }
            StoreChange::Restored => {
                value = namespace.successor(identity, QuarantineCause::Restored).await?;
            }
            StoreChange::Lossless(true) => return Err(needs_no_promise()),
            StoreChange::Lossless(false) => return Ok(Some(())),
            _ => return Ok(None),
        }
        if namespace.swap_identity(Some(revision), &value).await? {
            // If this fails, the next request picks up the change.
            namespace.identity(IfEmpty::Quarantine).await.ok();
            return Ok(Some(()));
        }
    }
}
