//! Limits the number of scenarios that run at a time.
//!
//! A process that is descheduled while holding the file lock stalls its whole fleet. With a dozen
//! fleets on two cores, these stalls exceed the scenarios' TTLs.

use std::cell::OnceCell;
use std::sync::{Condvar, Mutex};

pub(crate) const ALL_SLOTS: usize = 2;

static FREE: Mutex<usize> = Mutex::new(ALL_SLOTS);
static FREED: Condvar = Condvar::new();

thread_local! {
    static HELD: OnceCell<Slots> = const { OnceCell::new() };
}

/// Acquires `count` slots, unless this test already holds some. They are released when the test's
/// thread exits.
pub(crate) fn take(count: usize) {
    HELD.with(|held| {
        held.get_or_init(|| {
            let free = FREED.wait_while(FREE.lock().unwrap(), |free| *free < count);
            *free.unwrap() -= count;
            Slots(count)
        });
    });
}

struct Slots(usize);

impl Drop for Slots {
    fn drop(&mut self) {
        *FREE.lock().unwrap() += self.0;
        FREED.notify_all();
    }
}
