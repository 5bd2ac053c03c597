//! Shrinks a failing schedule to the faults that are needed for the failure.

use std::io;
use std::time::{Duration, Instant};

use super::invariants::Invariant;
use super::observer::Violation;
use super::run::{Plan, run_with};

/// The smallest failing schedule found within the time limit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shrunk {
    /// The indexes of the remaining faults.
    pub keep: Vec<usize>,
    /// The violation caused by the remaining faults.
    pub violation: Violation,
    /// The number of runs needed to shrink the schedule.
    pub runs: usize,
}

/// Removes faults as long as the same invariant is still violated. Starts with half the schedule,
/// then tries smaller chunks, down to single faults.
///
/// # Errors
/// Fails if a Tokio runtime cannot be created.
pub fn shrink(plan: &Plan, violation: &Violation, limit: Duration) -> io::Result<Shrunk> {
    shrink_with(plan, violation, limit, Vec::new)
}

/// Like [`shrink`], with additional invariants.
///
/// # Errors
/// Fails if a Tokio runtime cannot be created.
pub fn shrink_with(
    plan: &Plan,
    violation: &Violation,
    limit: Duration,
    more: impl Fn() -> Vec<Box<dyn Invariant>>,
) -> io::Result<Shrunk> {
    let all = plan.schedule().iter().map(|fault| fault.number).collect();
    let fails = |keep: &[usize]| {
        let plan = Plan { keep: Some(keep.to_vec()), ..plan.clone() };
        let found = run_with(&plan, more())?.violation;
        Ok(found.filter(|found| found.invariant == violation.invariant))
    };
    let mut shrinker = Shrinker { began: Instant::now(), limit, runs: 0, fails };
    let (keep, found) = shrinker.shrink(all)?;
    Ok(Shrunk { keep, violation: found.unwrap_or_else(|| violation.clone()), runs: shrinker.runs })
}

struct Shrinker<F> {
    began: Instant,
    limit: Duration,
    runs: usize,
    fails: F,
}

impl<F> Shrinker<F>
where
    F: Fn(&[usize]) -> io::Result<Option<Violation>>,
{
    /// Applies delta debugging. Returns the remaining faults and the violation they cause.
    fn shrink(&mut self, mut keep: Vec<usize>) -> io::Result<(Vec<usize>, Option<Violation>)> {
        let mut found = None;
        let mut parts = 2;
        while keep.len() > 1 && self.began.elapsed() < self.limit {
            let Some((less, violation)) = self.leave_out(&keep, parts)? else {
                if parts >= keep.len() {
                    break;
                }
                parts = (parts * 2).min(keep.len());
                continue;
            };
            keep = less;
            found = Some(violation);
            parts = (parts - 1).max(2);
        }
        Ok((keep, found))
    }

    /// Removes the first chunk that isn't needed to reproduce the violation, if any.
    fn leave_out(
        &mut self,
        keep: &[usize],
        parts: usize,
    ) -> io::Result<Option<(Vec<usize>, Violation)>> {
        let size = keep.len().div_ceil(parts);
        for from in (0..keep.len()).step_by(size) {
            if self.began.elapsed() >= self.limit {
                return Ok(None);
            }
            let to = (from + size).min(keep.len());
            let less = [&keep[..from], &keep[to..]].concat();
            self.runs += 1;
            if let Some(violation) = (self.fails)(&less)? {
                return Ok(Some((less, violation)));
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn violation() -> Violation {
        Violation { invariant: "ONE-LEADER", what: "two".into(), at: Duration::from_secs(1) }
    }

    #[test]
    fn only_the_necessary_faults_remain() {
        let needed = [3, 17, 21];
        let mut shrinker = Shrinker {
            began: Instant::now(),
            limit: Duration::MAX,
            runs: 0,
            fails: |keep: &[usize]| {
                let all = needed.iter().all(|number| keep.contains(number));
                Ok(all.then(violation))
            },
        };
        let (keep, found) = shrinker.shrink((0..40).collect()).unwrap();
        assert_eq!((keep, found), (needed.to_vec(), Some(violation())));
        assert!(shrinker.runs < 200, "{}", shrinker.runs);
    }

    #[test]
    fn a_zero_time_limit_keeps_every_fault() {
        let mut shrinker = Shrinker {
            began: Instant::now(),
            limit: Duration::ZERO,
            runs: 0,
            fails: |_: &[usize]| Ok(Some(violation())),
        };
        let (keep, _) = shrinker.shrink(vec![1, 2, 3]).unwrap();
        assert_eq!(keep, [1, 2, 3]);
    }
}
