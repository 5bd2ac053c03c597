//! The store's identity record and its one lease.

use super::{Defect, Quarantine, TTL};

const SHORT_QUARANTINE: u8 = 1;

/// A point in the store's history.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct Position {
    pub(super) identity: u8,
    writes: u8,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
enum Server {
    #[default]
    Same,
    /// No request has noticed the change yet.
    Changed,
}

#[derive(Debug, Clone, Copy, Default, Hash)]
pub(super) struct Store {
    server: Server,
    position: Position,
    /// Where the previous identity's data ended.
    inherited: Position,
    is_lossless: bool,
    /// The time left in the quarantine.
    quarantine: u8,
    /// The time that would be left if the quarantine were a full one.
    full_quarantine: u8,
    lease: Lease,
}

#[derive(Debug, Clone, Copy, Default, Hash)]
struct Lease {
    token: u8,
    /// The time left on the grant, or `None` once it has been released.
    expires_in: Option<u8>,
    /// Whether the grant hasn't been renewed under the current identity.
    is_inherited: bool,
    /// The identity whose quarantine doesn't apply to this key.
    exempt_under: Option<u8>,
}

impl Store {
    pub(super) fn position(&self) -> Position {
        self.position
    }

    pub(super) fn is_lossless(&self) -> bool {
        self.is_lossless
    }

    pub(super) fn has_changed(&self) -> bool {
        self.server == Server::Changed
    }

    pub(super) fn on_another_server(mut self) -> Self {
        self.server = Server::Changed;
        self
    }

    pub(super) fn wiped(self, model: &Quarantine) -> Self {
        Self {
            is_lossless: self.is_lossless && model.has(Defect::PromiseSurvivesWipe),
            ..Self::default()
        }
    }

    pub(super) fn tick(&mut self) {
        let times = [&mut self.quarantine, &mut self.full_quarantine];
        for time in times.into_iter().chain(&mut self.lease.expires_in) {
            *time = time.saturating_sub(1);
        }
    }

    /// Gives a changed store a new identity, and starts its quarantine (I2, I10).
    pub(super) fn check_identity(
        &mut self,
        model: &Quarantine,
        identities: &mut u8,
        may_shorten: bool,
    ) {
        if std::mem::take(&mut self.server) == Server::Same {
            return;
        }
        *identities += 1;
        self.inherited = self.position;
        self.position.identity = *identities;
        self.lease.is_inherited = true;
        self.full_quarantine = TTL;
        let is_lossless = self.is_lossless || model.has(Defect::AssumesLossless);
        self.quarantine = if !(may_shorten && is_lossless) {
            TTL
        } else if model.has(Defect::ShortensRunningQuarantine) {
            SHORT_QUARANTINE
        } else {
            self.quarantine.max(SHORT_QUARANTINE)
        };
    }

    /// Restores the full quarantine unless the store provably has the write at `seen` (I10).
    pub(super) fn check_position(&mut self, model: &Quarantine, seen: Position) {
        let writes = if model.has(Defect::VetoUsesCurrentPosition) {
            self.position.writes
        } else {
            self.inherited.writes
        };
        let is_successor =
            self.inherited.identity == seen.identity || model.has(Defect::VetoIgnoresPredecessor);
        let is_intact =
            seen.identity == self.position.identity || (is_successor && writes >= seen.writes);
        if !is_intact && !model.has(Defect::NoVeto) {
            self.quarantine = self.quarantine.max(self.full_quarantine);
        }
    }

    pub(super) fn promise(&mut self, model: &Quarantine, identities: &mut u8) {
        if !model.has(Defect::PromiseIsRetroactive) {
            self.check_identity(model, identities, true);
        }
        self.is_lossless = true;
    }

    /// Returns whether the lease was granted. An older version keeps the exemption without
    /// honoring it.
    pub(super) fn acquire(&mut self, model: &Quarantine, token: u8, is_older: bool) -> bool {
        let is_exempt = self.lease.exempt_under.is_some_and(|identity| {
            identity == self.position.identity || model.has(Defect::ExemptionOutlivesIdentity)
        });
        let is_open = self.quarantine == 0 || (is_exempt && !is_older);
        let is_granted = is_open && !self.is_held();
        if is_granted {
            self.grant(token);
        }
        is_granted
    }

    /// Renews a trusted holder's lease, or restores it during a quarantine (I6).
    pub(super) fn renew(&mut self, token: u8) -> bool {
        let lease = self.lease;
        let is_same = lease.token == token && lease.expires_in.is_some();
        let may_restore = lease.token < token || (is_same && lease.is_inherited);
        let is_renewed = (is_same && self.is_held()) || (self.quarantine > 0 && may_restore);
        if is_renewed {
            self.grant(token);
        }
        is_renewed
    }

    /// Releases the lease, and exempts the key if its holder renewed under this identity (I9).
    pub(super) fn release(&mut self, model: &Quarantine, token: u8, renewed_under: Option<u8>) {
        if self.lease.token != token || !self.is_held() {
            return;
        }
        self.lease.expires_in = None;
        let identity = self.position.identity;
        if renewed_under == Some(identity)
            || (renewed_under.is_some() && model.has(Defect::IgnoresReleaseIdentity))
            || (!self.lease.is_inherited && model.has(Defect::HandsOffUnacknowledged))
        {
            self.lease.exempt_under = Some(identity);
        }
    }

    pub(super) fn write(&mut self) {
        self.position.writes += 1;
    }

    fn is_held(&self) -> bool {
        self.lease.expires_in.is_some_and(|left| left > 0)
    }

    fn grant(&mut self, token: u8) {
        self.write();
        self.lease.token = token;
        (self.lease.expires_in, self.lease.is_inherited) = (Some(TTL), false);
    }
}
