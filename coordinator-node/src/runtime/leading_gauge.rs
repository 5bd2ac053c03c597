//! Keeps `coordinator_leading` at 1 while the node holds any lease with a label. Locks share labels,
//! and so do the rows of a schedule set.

use std::collections::BTreeMap;
use std::sync::Arc;

use coordinator_backend_kit::Mutex;

use crate::telemetry;

/// The number of held leases for each label. The gauge is set under the lock, to keep updates in order.
#[derive(Clone, Default)]
pub(crate) struct LeadingGauge(Arc<Mutex<BTreeMap<String, usize>>>);

/// Counts a lease as held until it is dropped.
pub(crate) struct Leading {
    gauge: LeadingGauge,
    label: String,
}

impl LeadingGauge {
    pub(crate) fn raise(&self, label: &str) -> Leading {
        let mut counts = self.0.lock();
        *counts.entry(label.to_owned()).or_default() += 1;
        telemetry::gauge(telemetry::LEADING, 1.0, &[("key", label)]);
        Leading { gauge: self.clone(), label: label.to_owned() }
    }
}

impl Drop for Leading {
    fn drop(&mut self) {
        let mut counts = self.gauge.0.lock();
        if let Some(count @ 2..) = counts.get_mut(&self.label) {
            *count -= 1;
        } else {
            counts.remove(&self.label);
            telemetry::gauge(telemetry::LEADING, 0.0, &[("key", &self.label)]);
        }
    }
}
