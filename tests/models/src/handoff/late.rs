//! Writes that have timed out, and can still reach the store at any time.

use coordinator_core::machine::planner::PlannerAction;
use coordinator_core::{KeyspaceReport, MemberLife};

use super::State;
use super::node::{RELATIVE, StoreRequest, name};
use crate::clock::moment;
use crate::outline::Outline;

#[derive(Debug, Clone)]
pub(super) enum Late {
    Planner(StoreRequest),
    /// A join from the member with this index.
    Join(usize),
    Heartbeat {
        node: usize,
        /// The member's heartbeat count when it sent this one.
        beats: u64,
        life: MemberLife,
        report: KeyspaceReport,
    },
}

impl Late {
    /// Returns `None` for a read, which has no effect once it has timed out.
    pub(super) fn of(request: &StoreRequest) -> Option<Self> {
        let is_write = matches!(
            *request.action,
            PlannerAction::Lead { .. } | PlannerAction::Swap(_) | PlannerAction::Evict { .. }
        );
        is_write.then(|| Self::Planner(request.clone()))
    }

    /// Leaves out request numbers, because nobody is waiting for the reply.
    pub(super) fn outline(&self) -> Outline {
        match self {
            Self::Planner(request) => match &*request.action {
                PlannerAction::Lead { token, .. } => Outline::of(token, RELATIVE),
                _ => Outline::clone(&request.outline),
            },
            Self::Join(node) => Outline::of(node, RELATIVE),
            Self::Heartbeat { life, report, .. } => Outline::of(&(life, report), RELATIVE),
        }
    }
}

impl State {
    pub(super) fn delay_heartbeat(&mut self, node: usize) {
        let member = &self.nodes[node];
        if let (Some(life), Some(process)) = (member.membership(), &member.process) {
            self.late.push(Late::Heartbeat {
                node,
                beats: member.beats,
                life,
                report: process.runner.machine().current_report().clone(),
            });
        }
    }

    /// A store ignores a heartbeat once it has applied a later one (`MembershipStore` clause 4).
    pub(super) fn drop_superseded_heartbeats(&mut self) {
        self.late.retain(|late| match late {
            Late::Heartbeat { node, beats, .. } => *beats == self.nodes[*node].beats,
            Late::Planner(_) | Late::Join(_) => true,
        });
    }

    pub(super) fn arrive(&mut self, late: usize) -> Result<(), String> {
        let now = moment(self.now);
        match self.late.remove(late) {
            Late::Planner(request) => {
                self.handle(&request.action, &request.snapshot)?;
            }
            Late::Join(node) => {
                self.store.change(|store| store.join(now, &name(node)));
            }
            Late::Heartbeat { life, report, .. } => {
                self.store.change(|it| it.heartbeat(now, &life, &report));
            }
        }
        Ok(())
    }
}
