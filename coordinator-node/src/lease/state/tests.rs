//! P17: a paused lease must never appear usable while another thread is ending it.

use std::sync::Weak;

use coordinator_core::{Key, StoreId};

use super::*;

/// Ends the lease in the middle of a clock read, simulating the driver on another thread.
struct InterruptingClock {
    state: Weak<LeaseState>,
    readings_left: Mutex<Option<u32>>,
}

impl Clock for InterruptingClock {
    fn now(&self) -> Moment {
        // Skip the constructor's read, which happens before the state exists.
        if let Some(state) = self.state.upgrade() {
            let mut left = self.readings_left.lock();
            if *left == Some(0) {
                state.lose(LostCause::Superseded);
            }
            *left = left.and_then(|left| left.checked_sub(1));
        }
        self.steady()
    }

    fn steady(&self) -> Moment {
        Moment::since_origin(Duration::ZERO)
    }

    fn wall_millis(&self) -> u64 {
        0
    }
}

fn paused_and_lost_after(readings: u32) -> Arc<LeaseState> {
    let token = FencingToken::new(1);
    let lease = Lease::new(Key::new("k"), "a".into(), token, StoreId::new("s"));
    let state = Arc::new_cyclic(|state| {
        let clock = Arc::new(WatchedClock::new(Arc::new(InterruptingClock {
            state: state.clone(),
            readings_left: Mutex::new(Some(readings)),
        })));
        let until = Moment::since_origin(Duration::from_secs(10));
        LeaseState::new(lease, clock, None, until)
    });
    state.pause();
    state
}

#[test]
fn token_fails_while_a_paused_lease_is_being_lost() {
    assert!(paused_and_lost_after(0).token().is_err());
}

#[tokio::test(start_paused = true)]
async fn paused_work_is_not_polled_while_its_lease_is_being_lost() {
    for readings in 0..4 {
        let outcome = paused_and_lost_after(readings).run(async {}).await;
        let cause = outcome.map_err(|lost| lost.cause);
        assert_eq!(cause, Err(LostCause::Superseded), "{readings} readings");
    }
}

#[tokio::test(start_paused = true)]
async fn a_pause_wakes_a_task_that_waits_for_an_unconfirmed_lease() {
    let state = paused_and_lost_after(u32::MAX);
    state.resume();
    let attempt = state.child();
    let waiter = tokio::spawn(async move { attempt.lost_or_unconfirmed().await });
    tokio::task::yield_now().await;
    assert!(!waiter.is_finished());
    state.pause();
    let woken = tokio::time::timeout(Duration::from_millis(1), waiter).await;
    assert_eq!(woken.unwrap().unwrap().cause, LostCause::Unconfirmed);
}
