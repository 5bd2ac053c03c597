//! Finds members whose release can't follow a change of `max_ttl`, or check the lossless promise.

use coordinator_core::{Profile, Snapshot};

/// The first release that follows a raised `max_ttl`.
const FIRST_VERSION: [u64; 3] = [0, 1, 3];
/// That release advertises at least this format.
const FIRST_FORMAT: u16 = 2;

/// Returns the names of the live members that are known to run an earlier release.
pub(super) fn older_members(snapshot: &Snapshot) -> Vec<String> {
    snapshot
        .live()
        .filter(|member| is_older(&member.profile))
        .map(|member| member.id.to_string())
        .collect()
}

fn is_older(profile: &Profile) -> bool {
    profile.format < FIRST_FORMAT
        || command_version(profile).is_some_and(|version| version < FIRST_VERSION)
}

/// Parses the version that `exec` and `cron` publish. In any other member, the `version` metadata
/// belongs to the application.
fn command_version(profile: &Profile) -> Option<[u64; 3]> {
    let (command, version) = profile.metadata.get("version")?.split_once(' ')?;
    if !matches!(command, "exec" | "cron") {
        return None;
    }
    let mut numbers = version.split(['.', '-', '+']).map(|part| part.parse().ok());
    Some([numbers.next()??, numbers.next()??, numbers.next()??])
}
