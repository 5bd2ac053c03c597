//! Moves a group so that its data is never open on both stores (Z4).

use coordinator_backend_kit::__private::Precompiled;
use coordinator_core::without_passwords;

use super::error::{StateError, listed};
use super::file::ExportFile;
use super::import::{self, Import};
use super::report::{Outcome, Step, Summary};
use super::store::{Store, timestamp};
use super::{Result, checks, reading};
use crate::runtime::group_mark::{Mark, Phase};
use crate::schedule::relocation::Relocation;

pub(super) struct Move<'a> {
    pub(super) source: Store<'a>,
    pub(super) target: Store<'a>,
    pub(super) is_forced: bool,
}

impl Move<'_> {
    pub(super) fn check(&self) -> Precompiled<'_, Result<Summary>> {
        Precompiled::new(async move {
            let id = self.id(&self.source.mark().await?)?;
            checks::ensure_unused(&self.target, &self.target.mark().await?, id).await?;
            Ok(self.read().await?.contents.summary)
        })
    }

    pub(super) fn run<'f>(&'f self, location: &'f str) -> Precompiled<'f, Result<Outcome>> {
        Precompiled::new(async move {
            let (source, target) = (&self.source, &self.target);
            let (old, found) = (source.mark().await?, target.mark().await?);
            // The numbers also match if the target is the source itself, under another URL.
            let is_own_copy =
                found.phase != Phase::Moved && (old.id, old.copy) == (found.id, found.copy);
            if old.phase == Phase::Moved && is_own_copy {
                return self.finish(found).await;
            }
            let id = self.id(&old)?;
            // Check before marking as well, so that a refusal doesn't disturb a running fleet.
            checks::ensure_idle(source).await?;
            checks::ensure_unused(target, &found, id).await?;
            let (phase, location) = (Phase::Moving, without_passwords(location));
            let mark = source
                .swap_mark(Mark {
                    revision: old.revision,
                    phase,
                    id,
                    copy: 0,
                    location,
                })
                .await?;
            let (summary, closed) = match self.copy(found, id).await {
                Ok(copied) => copied,
                Err(error) => {
                    // The target is still closed, so the fleet may go back to the source.
                    let phase = Phase::Open;
                    drop(source.swap_mark(Mark { phase, ..mark }).await);
                    return Err(error);
                }
            };
            let (phase, copy) = (Phase::Moved, closed.copy);
            source
                .swap_mark(Mark {
                    phase,
                    copy,
                    ..mark
                })
                .await?;
            import::open(target, closed).await?;
            Ok(Outcome::Copied(summary))
        })
    }

    /// Completes a move whose source is already marked as moved to this target.
    async fn finish(&self, mark: Mark) -> Result<Outcome> {
        if mark.phase != Phase::Importing {
            return Ok(Outcome::AlreadyDone);
        }
        // The target may have lost writes since it was verified.
        let id = mark.id;
        let (summary, closed) = self.copy(mark, id).await?;
        import::open(&self.target, closed).await?;
        Ok(Outcome::Copied(summary))
    }

    /// Returns the ID that all attempts to move this source share.
    fn id(&self, mark: &Mark) -> Result<u64> {
        match (mark.phase, mark.refusal(self.source.group)) {
            (Phase::Open | Phase::Moving, _) if mark.id != 0 => Ok(mark.id),
            (_, Some(why)) => Err(StateError::rejected(why)),
            (_, None) => Ok(rand::random()),
        }
    }

    /// Copies the closed source. `found` is the target's mark, and the result has its new one.
    async fn copy(&self, found: Mark, id: u64) -> Result<(Summary, Mark)> {
        let (source, target) = (&self.source, &self.target);
        checks::ensure_stopped(source).await?;
        let file = self.read().await?;
        let relocation = Relocation::Current(target.time().await?.intact_since.map(timestamp));
        let mark = import::close(target, found, id).await?;
        let import = Import {
            store: target,
            file: &file,
            mark: &mark,
            relocation,
        };
        import.run().await?;
        // The mark doesn't stop older versions, operators, or running processes that only use locks.
        let again = reading::read(source, &mut std::io::sink(), Step::Rereading).await?;
        checks::ensure_stopped(source).await?;
        if again.digest != file.contents.digest {
            return Err(source.changed());
        }
        let summary = Summary {
            is_backup: false,
            ..again.summary
        };
        Ok((summary, mark))
    }

    async fn read(&self) -> Result<ExportFile> {
        let file = reading::read_to_file(&self.source).await?;
        if let Some(risk) = risk(&file).filter(|_| !self.is_forced) {
            return Err(StateError::NeedsForce { risk });
        }
        checks::ensure_fits(&self.target, &file).await?;
        Ok(file)
    }
}

fn risk(file: &ExportFile) -> Option<String> {
    let summary = file.summary();
    if !summary.omitted.is_empty() {
        return Some(format!(
            "some checkpoints can't be moved, because the source only has a hash of their long \
             names: {}",
            listed(&summary.omitted)
        ));
    }
    let count = file.contents.entries + summary.keyspaces + summary.item_sets + summary.controls;
    (count == 0).then(|| {
        format!(
            "group `{}` has no data on the source, so its name or URL may be wrong",
            summary.group
        )
    })
}
