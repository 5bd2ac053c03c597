//! Settles which server the store uses when several accept writes, as in Galera (I11).
//!
//! A process can't tell another writable server from a failover, so it takes the identity over. If
//! that displaces a process whose own server still works, that process takes the identity back and
//! *pins* it. From then on, the processes on that server renew the pin, and all others are refused
//! until the renewals stop.

use std::sync::Arc;
use std::time::Duration;

use coordinator_backend_kit::{Mutex, StoreError};
use tokio::time::{Instant, sleep};

use crate::error::{ConnectError, StoreResult};
use crate::inspection::{Inspection, KnownState, QUARANTINE_ROW};
use crate::pool::Pool;
use crate::statement::{Statement, micros};

pub(crate) const RENEWAL_INTERVAL: Duration = Duration::from_millis(500);

/// A pin lapses if it doesn't change for this long. This delays a real failover, so it must leave
/// a holder with the default TTL enough time to renew.
pub(crate) const PIN_TIMEOUT: Duration = Duration::from_secs(3);

const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Default)]
pub(crate) struct Rivalry(Mutex<State>);

/// This outlives a request, which may time out sooner than a pin.
#[derive(Default)]
struct State {
    /// The latest generation that replaced the one that this process was using.
    displaced_by: u64,
    sighting: Option<Sighting>,
}

/// When this process first saw a pin's current value. The servers' clocks aren't compared.
#[derive(Clone, Copy)]
struct Sighting {
    pin: u64,
    server: u64,
    seen_at: Instant,
    /// Whether it saw the previous value shortly before, through the same server. Behind a load
    /// balancer, the next login may lead to the pinned server instead.
    is_renewal: bool,
}

enum Verdict {
    TakeOver,
    /// New connections may lead to the other server, or its pin may lapse.
    LookAgain,
    Refuse {
        is_new_renewal: bool,
    },
}

impl Rivalry {
    /// Returns whether to replace an identity that was written through another server and read no
    /// earlier than `read_at`. If not, the caller must read it again.
    pub(crate) async fn may_take_over(
        &self,
        pool: &Pool,
        known: KnownState,
        inspection: &Inspection,
        read_at: Instant,
    ) -> StoreResult<bool> {
        let verdict = if pool.affinity.is_balanced() {
            // The pool either reaches the identity's server, or concludes that it is gone.
            Verdict::LookAgain
        } else {
            self.0.lock().judge(known, inspection, read_at)
        };
        match verdict {
            Verdict::TakeOver => Ok(true),
            Verdict::LookAgain => {
                pool.retire();
                sleep(POLL_INTERVAL).await;
                Ok(false)
            }
            Verdict::Refuse { is_new_renewal } => {
                if is_new_renewal {
                    pool.disconnect();
                }
                let address = pool.config().address();
                Err(StoreError::unavailable(ConnectError::OtherPrimary { address }))
            }
        }
    }

    /// Returns whether this identity displaced this process, so its successor must be pinned.
    pub(crate) fn was_displaced_by(&self, inspection: &Inspection) -> bool {
        inspection.is_foreign() && self.0.lock().displaced_by == inspection.generation
    }
}

impl State {
    fn judge(&mut self, known: KnownState, inspection: &Inspection, read_at: Instant) -> Verdict {
        let is_displaced =
            known.origin == inspection.actual && inspection.generation > known.generation;
        if is_displaced && self.displaced_by != inspection.generation {
            self.displaced_by = inspection.generation;
            return Verdict::LookAgain;
        }
        if inspection.pin == 0 {
            return Verdict::TakeOver;
        }

        let recent = self.sighting.filter(|sighting| read_at < sighting.seen_at + PIN_TIMEOUT);
        match self.sighting.filter(|sighting| sighting.pin == inspection.pin) {
            Some(_) if recent.is_none() => Verdict::TakeOver,
            Some(sighting) if sighting.is_renewal => Verdict::Refuse { is_new_renewal: false },
            Some(_) => Verdict::LookAgain,
            None => {
                let server = inspection.actual.server;
                let is_renewal = recent.is_some_and(|sighting| sighting.server == server);
                self.sighting = Some(Sighting {
                    pin: inspection.pin,
                    server,
                    seen_at: Instant::now(),
                    is_renewal,
                });
                if is_renewal {
                    Verdict::Refuse { is_new_renewal: true }
                } else {
                    Verdict::LookAgain
                }
            }
        }
    }
}

/// Renews the pin if it is on this server, unless another process has just done so. Behind a load
/// balancer, this also creates the pin, or every new process could take the identity over.
pub(crate) async fn renew_pin(pool: &Arc<Pool>) -> StoreResult<()> {
    // A renewal from the future is due as well, because the clock was set back.
    let update = Statement::new(format!(
        "UPDATE {{p}}_record SET announced = {{now}} WHERE id = {QUARANTINE_ROW} \
         AND (announced <> 0 OR {}) AND ABS({{now}} - announced) >= {} AND {{writable}} \
         AND generation = (SELECT i.generation FROM {{p}}_identity i WHERE {{same_server}})",
        pool.affinity.is_balanced(),
        micros(RENEWAL_INTERVAL)
    ));
    let is_renewed = pool.write(update).await?;
    if !is_renewed && pool.affinity.is_balanced() {
        // A store that has never had a quarantine lacks the row.
        let insert = Statement::new(format!(
            "INSERT IGNORE INTO {{p}}_record (id, kind, scope, name, revision, generation, announced) \
             SELECT {QUARANTINE_ROW}, 'store', '', 'quarantine', 0, i.generation, {{now}} \
             FROM {{p}}_identity i WHERE {{same_server}} AND {{writable}}"
        ));
        pool.write(insert).await?;
    }
    Ok(())
}
