//! Distinguishes a killed `exec` or `cron` process from one that shut down cleanly. The store
//! records both as having left, because the releaser leaves on behalf of a killed supervisor.

use coordinator_core::Profile;

/// The mark is a zone, because stores discard the metadata of a member that has left.
const ZONE: &str = "lease-releaser/killed";

#[cfg(unix)]
pub(crate) fn mark(mut profile: Profile) -> Profile {
    profile.zone = Some(ZONE.into());
    profile
}

pub(crate) fn is_marked(profile: &Profile) -> bool {
    profile.zone.as_deref() == Some(ZONE)
}
