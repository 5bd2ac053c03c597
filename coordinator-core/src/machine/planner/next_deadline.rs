//! Tracks when a plan must be reevaluated.

use crate::time::Moment;

/// The earliest of several deadlines.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct NextDeadline(pub(super) Option<Moment>);

impl NextDeadline {
    pub(super) fn at(&mut self, moment: Moment) {
        self.0 = Some(self.0.map_or(moment, |earlier| earlier.min(moment)));
    }

    pub(super) fn at_any(&mut self, moment: Option<Moment>) {
        if let Some(moment) = moment {
            self.at(moment);
        }
    }
}
