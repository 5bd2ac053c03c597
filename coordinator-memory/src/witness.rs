//! Lets a process notice that a lossless store has lost one of its writes (I10).

use std::sync::Arc;

use coordinator_backend_kit::Mutex;

use crate::link_state::LinkState;
use crate::process::SimProcess;
use crate::state::State;
use crate::store_data::WritePosition;

/// Remembers where the store was when it last acknowledged one of a process's writes.
#[derive(Debug)]
pub(crate) struct Witness {
    link: Arc<LinkState>,
    process: Arc<SimProcess>,
    acknowledged: Mutex<Option<WritePosition>>,
}

impl Witness {
    pub(crate) fn new(link: Arc<LinkState>, process: Arc<SimProcess>) -> Self {
        Self { link, process, acknowledged: Mutex::default() }
    }

    pub(crate) fn acknowledge(&self, position: WritePosition) {
        let mut acknowledged = self.acknowledged.lock();
        *acknowledged = acknowledged.max(Some(position));
    }

    /// Restores the full quarantine if the write is missing.
    pub(crate) fn check(&self, state: &mut State) {
        if let Some(acknowledged) = &mut *self.acknowledged.lock() {
            *acknowledged = state.check_position(*acknowledged);
        }
    }

    /// Returns whether the process would notice a failover right away.
    pub(crate) fn reaches_store(&self) -> bool {
        let faults = self.link.faults();
        let is_cut = faults.cut_requests || faults.lose_requests || faults.blocks_replies();
        self.process.pause_switch.is_running() && !is_cut
    }
}
