//! The guarantees and the identity that the backend reports.

use std::time::Duration;

use coordinator_backend_kit::StoreInfo;
use coordinator_core::trust::DEFAULT_TTL;
use coordinator_core::{Guarantee, Guarantees, StoreId};

use crate::connections::Connections;
use crate::guarantees;

impl StoreInfo for Connections {
    fn id(&self) -> StoreId {
        self.store.clone()
    }

    fn guarantees(&self) -> Guarantees {
        let settings = self.facts().settings;
        let guarantees = settings
            .as_ref()
            .map_or_else(Guarantees::unknown, guarantees::of);
        sees_dead_holders(guarantees, self)
    }

    fn max_ttl(&self) -> Duration {
        self.config.max_ttl
    }
}

fn sees_dead_holders(guarantees: Guarantees, connections: &Connections) -> Guarantees {
    let wanted = Guarantee::SeesDeadHolders;
    if connections.waits_for_ttl() {
        let remedy = "choose `Takeover::Evidence`, in a schema that was not made for `Leases::Row`";
        return guarantees.missing(wanted, "the TTL of a dead holder is waited for", remedy);
    }
    if !connections.reports.covers_ttl(DEFAULT_TTL) {
        let found = "a silent server is not borne for as long as a TTL of ten seconds lasts (P18)";
        let remedy = "set `connect_timeout` to the longest TTL that you use, on Linux; elsewhere, use a TTL of up to 4 s";
        return guarantees.missing(wanted, found, remedy);
    }
    if connections.direct_sessions().is_some() {
        return guarantees.given(wanted, "the path to the server is direct");
    }
    let remedy = "connect to the server's own address; or declare the path direct, if it only translates \
        addresses and closes no connection by itself";
    guarantees.missing(wanted, "something stands between us and the server", remedy)
}
