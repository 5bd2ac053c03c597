//! The profile formats that tell other processes what a member supports (P10). Each implies
//! [`MEMBER_FORMAT`](coordinator_core::MEMBER_FORMAT).

use coordinator_core::{Backend, Member};

/// The member replies to handoff probes.
const PROBES: u16 = 3;
/// The member obeys operator controls, but has no bus on which to receive probes.
const CONTROLS: u16 = 4;
const CONTROLS_AND_PROBES: u16 = 5;

/// Returns the format that a node with this backend advertises.
pub(crate) fn advertised(backend: &Backend) -> u16 {
    match backend.bus {
        Some(_) => CONTROLS_AND_PROBES,
        None => CONTROLS,
    }
}

pub(crate) fn replies_to_probes(member: &Member) -> bool {
    matches!(member.profile.format, PROBES | CONTROLS_AND_PROBES..)
}

pub(crate) fn obeys_controls(member: &Member) -> bool {
    member.profile.format >= CONTROLS
}
