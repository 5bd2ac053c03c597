//! Captures the warnings that a node and its backend log, so that tests can check them.
#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::missing_panics_doc,
    reason = "test helpers fail the test by panicking"
)]

use std::fmt::{Debug, Write as _};
use std::sync::{Once, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

/// All warnings logged in this process since capturing started, including those from other tests.
#[derive(Debug)]
pub struct Warnings(watch::Receiver<Vec<String>>);

impl Warnings {
    /// Starts capturing, unless another test in this process already has.
    pub fn listen() -> Self {
        static ONCE: Once = Once::new();
        static RECEIVED: std::sync::Mutex<Option<watch::Receiver<Vec<String>>>> =
            std::sync::Mutex::new(None);
        let received = || RECEIVED.lock().unwrap_or_else(PoisonError::into_inner);
        ONCE.call_once(|| {
            let (send, receiver) = watch::channel(Vec::new());
            *received() = Some(receiver);
            tracing::subscriber::set_global_default(Listener(send))
                .expect("no other global subscriber is set");
        });
        let receiver = received().clone();
        Self(receiver.expect("initialized above"))
    }

    /// Returns how many warnings so far contain every string in `parts`.
    pub fn count(&self, parts: &[&str]) -> usize {
        self.0.borrow().iter().filter(|text| parts.iter().all(|part| text.contains(part))).count()
    }

    /// Waits for a warning that contains every string in `parts`, and returns it.
    pub async fn until(&mut self, parts: &[&str], within: Duration) -> String {
        let texts = self.0.clone();
        let is_match = |text: &&String| parts.iter().all(|part| text.contains(part));
        let received = self.0.wait_for(|texts| texts.iter().any(|text| is_match(&text)));
        let Ok(received) = timeout(within, received).await else {
            panic!("no warning contains {parts:?}; got {:?}", *texts.borrow());
        };
        let texts = received.expect("the global subscriber is never dropped");
        texts.iter().find(is_match).cloned().unwrap_or_default()
    }
}

struct Listener(watch::Sender<Vec<String>>);

impl Subscriber for Listener {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() <= Level::WARN && metadata.target().starts_with("coordinator_")
    }

    fn event(&self, event: &Event<'_>) {
        let mut text = Text(String::new());
        event.record(&mut text);
        self.0.send_modify(|texts| texts.push(text.0));
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

struct Text(String);

impl Visit for Text {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        write!(self.0, "{field}={value:?} ").expect("writing to a String cannot fail");
    }
}
