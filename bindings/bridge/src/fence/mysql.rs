//! On MySQL, each statement depends on the earlier ones. The backend's own code decides them, and
//! is replayed with the host's answers until it needs a new one.

use std::future::pending;
use std::slice;

use coordinator_node::LostCause;
use coordinator_node::mysql::{FenceDriver, FenceError, FenceStatement};
use futures_util::FutureExt as _;

use super::{Statement, Step, invalid, no_transaction};
use crate::error::Error;
use crate::leases::HeldLease;
use crate::protocol::{Answer, Fence, FenceAction};

/// How the check for a transaction fails.
const NO_SUCH_SAVEPOINT: &str = "1305";

pub(super) fn step(held: &HeldLease, action: &FenceAction, request: &Fence) -> Result<Step, Error> {
    // The backend would start a read-only transaction, which a pooled connection must not keep.
    if let Some(Answer::Error { code, .. }) = request.answers.last()
        && code.as_deref() == Some(NO_SUCH_SAVEPOINT)
    {
        return Err(no_transaction());
    }

    let mut replay = Replay { answers: request.answers.iter(), next: None };
    let mut position = None;
    for lease in held.parts()? {
        let fence = match action {
            FenceAction::Fence | FenceAction::Load => FenceStatement::load(&lease),
            FenceAction::Save(position) => FenceStatement::save(&lease, position.clone()),
        };
        position = match fence.run(&mut replay).now_or_never() {
            None => {
                let statements = replay.next.into_iter().collect();
                return Ok(Step::Run { statements });
            }
            Some(Ok(position)) => position,
            Some(Err(FenceError::Refused { .. })) => return Err(held.revoke(LostCause::Superseded)),
            Some(Err(FenceError::NoRow { .. })) => return Err(held.revoke(LostCause::StoreReset)),
            Some(Err(error)) => {
                let has_failed =
                    request.answers.iter().any(|answer| matches!(answer, Answer::Error { .. }));
                let is_ours = !has_failed || matches!(error, FenceError::OtherStore { .. });
                return if is_ours { Err(invalid(&error)) } else { Ok(Step::Rethrow) };
            }
        };
    }
    Ok(Step::Done { position })
}

struct Replay<'a> {
    answers: slice::Iter<'a, Answer>,
    next: Option<Statement>,
}

impl Replay<'_> {
    /// A failure is the server's error number.
    async fn answer(
        &mut self,
        statement: impl FnOnce() -> Statement,
    ) -> Result<Option<String>, String> {
        match self.answers.next() {
            Some(Answer::Value(value)) => Ok(value.clone()),
            Some(Answer::Error { code, .. }) => Err(code.clone().unwrap_or_default()),
            None => {
                self.next = Some(statement());
                pending().await
            }
        }
    }
}

impl FenceDriver for &mut Replay<'_> {
    type Error = String;

    async fn execute(&mut self, sql: &str) -> Result<(), String> {
        self.answer(|| Statement::command(sql)).await.map(drop)
    }

    async fn query(&mut self, sql: &str) -> Result<Option<String>, String> {
        self.answer(|| Statement::query(sql)).await
    }

    fn error_number(error: &String) -> Option<u16> {
        error.parse().ok()
    }
}
