//! Captures the warnings that a node and its backend log, so that tests can check them.
#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::missing_panics_doc,
    reason = "a failed helper is a failed test"
)]

use std::fmt::{Debug, Write as _};
use std::sync::{Once, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::timeout;
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

/// The warnings of this process since the first `Warnings` was created, including those of other tests.
#[derive(Debug)]
pub struct Warnings(watch::Receiver<Vec<String>>);

impl Warnings {
    /// Starts capturing, unless another test of this process already has.
    pub fn listen() -> Self {
        static ONCE: Once = Once::new();
        static RECEIVED: std::sync::Mutex<Option<watch::Receiver<Vec<String>>>> =
            std::sync::Mutex::new(None);
        let received = || RECEIVED.lock().unwrap_or_else(PoisonError::into_inner);
        ONCE.call_once(|| {
            let (send, receiver) = watch::channel(Vec::new());
            *received() = Some(receiver);
            tracing::subscriber::set_global_default(Listener(send)).expect("nobody else listens");
        });
        let receiver = received().clone();
        Self(receiver.expect("it was made"))
    }

    /// Waits for a warning that contains all of these texts, and returns it.
    pub async fn until(&mut self, output: &[&str], within: Duration) -> String {
        let texts = self.0.clone();
        let is_it = |text: &&String| output.iter().all(|part| text.contains(part));
        let received = self
            .0
            .wait_for(|texts| texts.iter().any(|text| is_it(&text)));
        let Ok(received) = timeout(within, received).await else {
            panic!("nothing says {output:?}, but: {:?}", *texts.borrow());
        };
        let texts = received.expect("it is kept");
        texts.iter().find(is_it).cloned().unwrap_or_default()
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
        write!(self.0, "{field}={value:?} ").expect("a text grows");
    }
}
