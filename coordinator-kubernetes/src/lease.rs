//! Converts between Leases and the kit's entries.
//!
//! A revision is the whole Lease except for its value, so an update preserves other programs'
//! fields without reading them again. It includes the UID, without which the API server would
//! re-create a deleted Lease instead of reporting a conflict.

use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine as _};
use coordinator_backend_kit::Mutex;
use coordinator_backend_kit::clockless::{Entry, LeaseHolder, Revision};
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;

const VALUE: &str = "coordinator/value";
/// The `spec` that the value was written with. client-go keeps annotations when it takes over.
const STAMP: &str = "coordinator/stamp";
/// Identifies the backend that wrote the value.
const WRITER: &str = "coordinator/writer";

/// Marks a value that isn't plain text, such as an assignment.
const BINARY: &str = "base64:";

/// client-go's usual duration, for a holder that doesn't state one.
const DEFAULT_SECONDS: u32 = 15;

pub(crate) fn to_entry(mut lease: Lease) -> serde_json::Result<Entry> {
    let value =
        lease.metadata.annotations.as_mut().and_then(|annotations| annotations.remove(VALUE));
    lease.metadata.managed_fields = None;
    let revision = Revision(serde_json::to_vec(&lease)?.into());
    let is_foreign = value.is_none() || !is_stamped(&lease);
    let mut entry = Entry::new(revision, value.map_or_default(decode).into());
    entry.foreign_holder = is_foreign.then(|| holder(lease.spec.unwrap_or_default()));
    Ok(entry)
}

pub(crate) fn from_revision(revision: &Revision) -> serde_json::Result<Lease> {
    serde_json::from_slice(&revision.0)
}

/// Fills in Leases so that client-go respects their holders.
///
/// client-go restarts its timer when `spec` changes, but compares times in whole seconds. Two
/// writes therefore look alike only if they are less than a second apart, which the duration covers.
pub(crate) struct Writer {
    id: String,
    last_write: Mutex<LastWrite>,
}

struct LastWrite {
    renew_time: Timestamp,
    computed_at: Instant,
}

impl Writer {
    pub(crate) fn new() -> Self {
        Self {
            id: format!("{:016x}", RandomState::new().hash_one(std::process::id())),
            last_write: Mutex::new(LastWrite {
                renew_time: Timestamp::now(),
                computed_at: Instant::now(),
            }),
        }
    }

    pub(crate) fn write(&self, lease: &mut Lease, value: &[u8], holder: Option<LeaseHolder>) {
        let now = MicroTime(self.renew_time(Timestamp::now(), Instant::now()));
        // A restarted holder's clock may repeat a `renewTime`, so that also counts as a transition.
        let is_ours = is_stamped(lease) && annotation(lease, WRITER) == Some(&self.id);
        let spec = lease.spec.get_or_insert_default();
        let ttl = holder.as_ref().map_or(Duration::ZERO, |holder| holder.ttl);
        let name = holder.map(|holder| holder.name);
        let is_renewal = is_ours && name == spec.holder_identity;
        if name.is_some() && !is_renewal {
            let next = spec.lease_transitions.and_then(|count| count.checked_add(1));
            spec.lease_transitions = Some(next.unwrap_or(0));
            spec.acquire_time = Some(now.clone());
        }

        let seconds = ttl.as_nanos().div_ceil(1_000_000_000) + 1;
        spec.lease_duration_seconds = Some(seconds.try_into().unwrap_or(i32::MAX));
        spec.holder_identity = name;
        spec.renew_time = Some(now);
        lease.metadata.annotations.get_or_insert_default().extend([
            (STAMP.to_owned(), stamp(spec)),
            (WRITER.to_owned(), self.id.clone()),
            (VALUE.to_owned(), encode(value)),
        ]);
    }

    /// Follows the wall clock, but keeps advancing if that clock is set back.
    fn renew_time(&self, wall: Timestamp, now: Instant) -> Timestamp {
        let mut last_write = self.last_write.lock();
        let elapsed = now.saturating_duration_since(last_write.computed_at);
        let advanced = last_write.renew_time.checked_add(elapsed);
        let renew_time = advanced.unwrap_or(wall).max(wall);
        *last_write = LastWrite { renew_time, computed_at: now.max(last_write.computed_at) };
        renew_time
    }
}

fn encode(value: &[u8]) -> String {
    let is_printable = value.iter().all(|&byte| byte >= b' ' || byte == b'\n');
    match str::from_utf8(value) {
        Ok(text) if is_printable && !text.starts_with(BINARY) => text.to_owned(),
        Ok(_) | Err(_) => format!("{BINARY}{}", BASE64_STANDARD.encode(value)),
    }
}

/// Passes invalid base64 through, so that the kit reports only this record as corrupt.
fn decode(text: String) -> Vec<u8> {
    text.strip_prefix(BINARY)
        .and_then(|encoded| BASE64_STANDARD.decode(encoded).ok())
        .unwrap_or_else(|| text.into_bytes())
}

fn annotation<'a>(lease: &'a Lease, name: &str) -> Option<&'a String> {
    lease.metadata.annotations.as_ref()?.get(name)
}

fn is_stamped(lease: &Lease) -> bool {
    lease.spec.as_ref().is_some_and(|spec| annotation(lease, STAMP) == Some(&stamp(spec)))
}

fn stamp(spec: &LeaseSpec) -> String {
    format!(
        "{} {} {}",
        spec.lease_transitions.unwrap_or(0),
        spec.renew_time.as_ref().map_or(0, |MicroTime(time)| time.as_microsecond()),
        spec.holder_identity.as_deref().unwrap_or_default(),
    )
}

fn holder(spec: LeaseSpec) -> LeaseHolder {
    let name = spec.holder_identity.unwrap_or_default();
    let seconds = spec.lease_duration_seconds.map_or(DEFAULT_SECONDS, i32::unsigned_abs);
    let ttl = Duration::from_secs(if name.is_empty() { 0 } else { seconds.into() });
    LeaseHolder { name, ttl }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(writer: &Writer, lease: &mut Lease, name: &str) -> LeaseSpec {
        let (name, ttl) = (name.to_owned(), Duration::from_millis(1_200));
        writer.write(lease, b"value", Some(LeaseHolder { name, ttl }));
        lease.spec.clone().unwrap()
    }

    #[test]
    fn only_a_new_holder_or_process_is_a_transition() {
        let (writer, mut lease) = (Writer::new(), Lease::default());
        let writes = [(&writer, "a"), (&writer, "a"), (&writer, "b"), (&Writer::new(), "b")];
        let specs = writes.map(|(writer, name)| write(writer, &mut lease, name));
        assert_eq!(specs[0].acquire_time, specs[1].acquire_time);
        assert_eq!(specs.map(|it| it.lease_transitions.unwrap()), [0, 0, 1, 2]);
    }

    #[test]
    fn another_programs_change_to_the_spec_makes_the_holder_foreign() {
        let foreign_seconds = |change: fn(&mut LeaseSpec)| {
            let mut lease = Lease::default();
            write(&Writer::new(), &mut lease, "a");
            change(lease.spec.as_mut().unwrap());
            to_entry(lease).unwrap().foreign_holder.map(|it| it.ttl.as_secs())
        };
        assert_eq!(foreign_seconds(|_| {}), None);
        assert_eq!(foreign_seconds(|it| it.holder_identity = Some("b".into())), Some(3));
        assert_eq!(foreign_seconds(|it| it.lease_transitions = Some(2)), Some(3));
        assert_eq!(foreign_seconds(|it| it.renew_time = None), Some(3));
        assert_eq!(foreign_seconds(|it| it.holder_identity = None), Some(0));
    }

    #[test]
    fn the_renew_time_advances_after_the_wall_clock_is_set_back() {
        let (writer, step) = (Writer::new(), Duration::from_secs(3));
        let (wall, now) = (Timestamp::now(), Instant::now());
        let first = writer.renew_time(wall, now);
        assert_eq!(writer.renew_time(wall, now + step), first + step);
    }
}
