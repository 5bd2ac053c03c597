//! Leases for tests which assert that a holder keeps its lease.

use std::time::Duration;

use super::{Member, Place, Store as _, Tested};

/// A holder has 1.7 s for each renewal. A ttl of 1 s leaves 0.57 s, which a busy machine may need to restart a server.
pub(crate) const STEADY_TTL: Duration = Duration::from_secs(3);

/// How a member campaigns with that ttl.
pub(crate) const STEADY_LEAD: &str = "lead x ttl=3000";

impl Place {
    /// Makes [`STEADY_TTL`] the longest ttl, and so the quarantine.
    pub(crate) fn steady(self) -> Self {
        self.with("max_ttl_seconds", "3")
    }
}

/// Starts members that campaign for `x` with [`STEADY_TTL`]. The first leads, and the others wait in this order.
pub(crate) async fn campaigning_steadily(place: &Place, names: &[&str]) -> Tested<Vec<Member>> {
    let mut members = Vec::new();
    for (number, name) in names.iter().enumerate() {
        let mut member = Member::start(name, &place.url(), STEADY_TTL, &[STEADY_LEAD])?;
        if number == 0 {
            member.until("elected x").await?;
        } else {
            place.until_waiting(number).await?;
        }
        members.push(member);
    }
    Ok(members)
}
