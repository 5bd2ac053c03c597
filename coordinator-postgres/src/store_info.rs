//! Reports the backend's identity and guarantees.

use std::time::Duration;

use coordinator_backend_kit::StoreInfo;
use coordinator_core::{DEFAULT_TTL, Guarantee, Guarantees, StoreId};

use crate::connections::Connections;
use crate::guarantees;

impl StoreInfo for Connections {
    fn id(&self) -> StoreId {
        self.store.clone()
    }

    fn guarantees(&self) -> Guarantees {
        let settings = self.facts().settings;
        let guarantees = settings.as_ref().map_or_else(Guarantees::unknown, guarantees::of);
        sees_dead_holders(guarantees, self)
    }

    fn max_ttl(&self) -> Duration {
        self.data_check.max_ttl()
    }
}

fn sees_dead_holders(guarantees: Guarantees, connections: &Connections) -> Guarantees {
    let guarantee = Guarantee::SeesDeadHolders;
    if connections.waits_for_ttl() {
        let remedy =
            "use `Takeover::Evidence`, with a schema that was not created with `leases=row`";
        return guarantees.missing(
            guarantee,
            "takeovers wait for a dead holder's TTL to expire",
            remedy,
        );
    }
    if connections.facts().settings.is_some_and(|settings| !settings.counts_terminations) {
        let found = "Postgres 14 can't tell a terminated session from a crash";
        return guarantees.missing(guarantee, found, "upgrade to Postgres 15 or later");
    }
    // P18
    if !connections.reports.covers_ttl(DEFAULT_TTL) {
        let found = "unresponsive connections time out sooner than the default TTL of 10 s";
        let remedy = "on Linux, set `connect_timeout` to at least your longest TTL; on other systems, use \
         a TTL of at most 4 s";
        return guarantees.missing(guarantee, found, remedy);
    }
    if connections.direct_sessions().is_some() {
        return guarantees.given(guarantee, "the path to the server is direct");
    }
    let remedy = "connect to the server directly, or set `direct=true` if the proxy only translates \
     addresses and never closes connections itself";
    guarantees.missing(
        guarantee,
        "the connection goes through a pooler, proxy or address translation",
        remedy,
    )
}
