use super::{Invariant, Verdict, ensure};
use crate::observation::Observation;
use crate::state::WorldState;

/// Within a trust window, no resource has seen a higher token, so the holder's writes are never
/// rejected.
///
/// Covers K1, T5, C2; E12, E15, H8. Checked at every write to a fenced resource.
#[derive(Debug, Default)]
pub struct TrustedNotRefused;

impl Invariant for TrustedNotRefused {
    fn name(&self) -> &'static str {
        "TRUSTED-NOT-REFUSED"
    }

    fn observe(&mut self, state: &WorldState, observation: &Observation) -> Verdict {
        let Observation::Acts { hold, trusted, highest } = observation else {
            return Ok(());
        };
        let hold = &state.holds[*hold];
        ensure(!trusted || hold.token >= *highest, || {
            let (process, what, token) = (hold.process, &hold.what, hold.token);
            format!(
                "{process} trusts {what} #{token}, but the resource has already seen #{highest}"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::kit::Stage;
    use super::*;

    #[test]
    fn rejecting_a_trusted_holder_is_a_violation() {
        let mut stage = Stage::new(TrustedNotRefused);
        let hold = stage.leader(0, 5);
        stage.ok(Observation::Begins(hold));
        let acts = |trusted, highest| Observation::Acts { hold, trusted, highest };
        stage.ok(acts(true, 5));
        stage.ok(acts(false, 6));
        stage.bad(acts(true, 6));
    }
}
