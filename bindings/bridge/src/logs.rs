//! Turns Coordinator's logs into events for the host.

use std::fmt::{self, Write as _};
use std::sync::{Arc, Mutex, Once};
use std::thread::{self, ThreadId};

use serde_json::{Map, Value};
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::Interest;
use tracing::{Level, Metadata, Subscriber};

use crate::events::{Events, Notice};
use crate::freezes::Freezes;
use crate::table::lock;

pub(crate) static SINKS: Mutex<Vec<Sink>> = Mutex::new(Vec::new());

pub(crate) struct Sink {
    thread: ThreadId,
    level: Level,
    events: Arc<Events>,
    freezes: Freezes,
}

/// Sends this thread's logs to `events`.
pub(crate) fn attach(events: Arc<Events>, level: Level, freezes: Freezes) {
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| {
        // Each native module has its own copy of `tracing`, so there is no other subscriber.
        tracing::subscriber::set_global_default(Forwarder).ok();
    });
    let thread = thread::current().id();
    lock(&SINKS).push(Sink { thread, level, events, freezes });
}

pub(crate) fn detach() {
    lock(&SINKS).retain(|sink| sink.thread != thread::current().id());
}

/// Records that this thread's node is running.
pub(crate) fn tick() {
    with_sink(|sink| sink.freezes.tick());
}

fn queue_for(level: Level) -> Option<Arc<Events>> {
    with_sink(|sink| (level <= sink.level).then(|| sink.events.clone()))?
}

/// Logs from helper threads, such as SQLite's, go to the oldest bridge.
fn with_sink<T>(action: impl FnOnce(&mut Sink) -> T) -> Option<T> {
    let mut sinks = lock(&SINKS);
    let own = sinks.iter().position(|sink| sink.thread == thread::current().id());
    sinks.get_mut(own.unwrap_or(0)).map(action)
}

struct Forwarder;

impl Subscriber for Forwarder {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        // Skip the database clients' logs, which can contain users' data.
        let is_ours = metadata.target().starts_with("coordinator");
        if is_ours && metadata.is_event() && *metadata.level() <= Level::DEBUG {
            Interest::sometimes()
        } else {
            Interest::never()
        }
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target().starts_with("coordinator") && queue_for(*metadata.level()).is_some()
    }

    fn event(&self, event: &tracing::Event<'_>) {
        let mut level = *event.metadata().level();
        let mut line = Line::default();
        event.record(&mut line);
        if level == Level::WARN
            && with_sink(|sink| sink.freezes.explains(&line.message)) == Some(true)
        {
            level = Level::INFO;
        }
        let Some(events) = queue_for(level) else {
            return;
        };
        let message = without_rust_advice(&line.message).to_owned() + &line.suffix;
        events.push(&Notice::Log {
            level: level.as_str().to_lowercase(),
            message,
            fields: line.fields,
        });
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }
    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

fn without_rust_advice(message: &str) -> &str {
    match message.split_once("; ") {
        Some((problem, advice)) if advice.contains("spawn_blocking") => problem,
        _ => message,
    }
}

#[derive(Default)]
struct Line {
    message: String,
    suffix: String,
    fields: Map<String, Value>,
}

impl Line {
    fn add(&mut self, field: &Field, value: Value) {
        let name = field.name();
        match &value {
            Value::String(text) if name == "message" => return text.clone_into(&mut self.message),
            Value::String(text) => write!(self.suffix, " {name}={text}").ok(),
            other => write!(self.suffix, " {name}={other}").ok(),
        };
        self.fields.insert(name.to_owned(), value);
    }
}

impl Visit for Line {
    fn record_str(&mut self, field: &Field, value: &str) {
        write!(self.suffix, " {}={value:?}", field.name()).ok();
        self.fields.insert(field.name().to_owned(), value.into());
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.add(field, value.into());
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.add(field, format!("{value:?}").into());
    }
}
