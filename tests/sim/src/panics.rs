//! Collects task panics for the invariants instead of printing them. Deliberate ones are ignored.

use std::cell::RefCell;
use std::panic;
use std::sync::Once;

use super::worlds::ON_PURPOSE;

thread_local! {
    /// The panics of the run on this thread, or `None` outside a run.
    static SEEN: RefCell<Option<Vec<String>>> = const { RefCell::new(None) };
}

/// Starts collecting the panics of this thread. Other threads are not affected.
pub(super) fn watch() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let former = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            let ours = SEEN.with_borrow_mut(|seen| {
                let Some(seen) = seen else {
                    return false;
                };
                let message = info.to_string();
                if !message.contains(ON_PURPOSE) {
                    seen.push(message);
                }
                true
            });
            if !ours {
                former(info);
            }
        }));
    });
    SEEN.with_borrow_mut(|seen| *seen = Some(Vec::new()));
}

/// Takes one collected panic, if there is any.
pub(super) fn seen() -> Option<String> {
    SEEN.with_borrow_mut(|seen| seen.as_mut()?.pop())
}

/// Panics of this thread are printed again.
pub(super) fn stop_capturing() {
    SEEN.with_borrow_mut(|seen| *seen = None);
}
